//! Releases that fail or stall, and how long they are kept.

use berth_state::command::Command;
use berth_state::project::view::is_abandoned;
use berth_types::core::id::ClusterName;
use berth_types::project::{self, Edit, Ending, Key, Release, Status};

use super::site::{HOUR, Site};

fn key() -> Key {
    Key { cluster: ClusterName::new("default"), name: "shop".to_owned() }
}

fn newest(site: &Site) -> i32 {
    site.state.projects.get(&key()).map_or(0, |it| it.newest_number())
}

fn begin(site: &mut Site, release: Release) {
    let release =
        Box::new(Release { number: newest(site) + 1, services: vec![("web".to_owned(), 0)], ..release });
    site.commit(Command::Project(Box::new(project::Command::Begin {
        project: key(),
        sealed_key: Vec::new(),
        release,
    })));
}

fn end(site: &mut Site, status: Status) {
    let edits = vec![Edit::End(Ending { status, at: site.now, ..Ending::default() })];
    site.commit(Command::Project(Box::new(project::Command::Edit {
        project: key(),
        release: newest(site),
        edits,
    })));
}

pub(super) fn fail(site: &mut Site) {
    for status in [Status::Succeeded, Status::Failed] {
        begin(
            site,
            Release { created_at: site.now, is_applied: status == Status::Succeeded, ..Release::default() },
        );
        end(site, status);
    }
}

pub(super) fn stall(site: &mut Site) {
    begin(site, Release { created_at: site.now.minus(HOUR), ..Release::default() });
}

pub(super) fn cancel(site: &mut Site) {
    end(site, Status::Cancelled);
}

#[test]
fn a_project_keeps_ten_releases_and_its_last_good_one_until_its_services_are_gone() {
    let mut site = Site::new();
    fail(&mut site);
    for _ in 0..20 {
        begin(&mut site, Release::default());
        end(&mut site, Status::Failed);
    }
    let (project, later) = (&site.state.projects[&key()], site.now.plus(HOUR));
    assert!(project.releases.iter().map(|it| it.number).eq([1].into_iter().chain(13..=22)));
    let without_services = Key { cluster: ClusterName::new("other"), ..key() };
    let abandoned = [(&key(), later), (&without_services, site.now), (&without_services, later)]
        .map(|(key, now)| is_abandoned(&site.state, key, project, now));
    assert_eq!(abandoned, [false, false, true]);
}
