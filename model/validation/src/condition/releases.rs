//! The conditions of projects whose newest release has failed, or does not end.

use std::sync::Arc;
use std::time::Duration;

use berth_state::project::view::{active, failed_service};
use berth_state::state::State;
use berth_types::condition::{Kind, Resource};
use berth_types::project::{Ending, Key, Project, Release, Status};

use super::Judge;

/// How long a release runs before it is reported as stuck. This is longer than the CLI waits by default.
const STUCK_AFTER: Duration = Duration::from_mins(15);
/// How long an automatic rollback is reported.
const ROLLBACK_NOTICE: Duration = Duration::from_hours(1);

impl Judge<'_> {
    pub(super) fn releases(&mut self, region: &State) {
        for (key, project) in &region.projects {
            let newest = || stranded(project).or_else(|| project.releases.last());
            let Some(release) = project.open().next().or_else(newest) else { continue };
            let failed = release.rollback.as_ref().and_then(|it| project.release(it.after_failure_of?));
            // Some services have the new version, and others never got it.
            let is_split =
                release.ending.is_some() && !release.deployed.is_empty() && !release.pending().is_empty();
            let (kind, text) = match (&release.ending, failed.and_then(|it| it.ending.as_ref())) {
                (None, _) if self.now.since(release.created_at) >= STUCK_AFTER => {
                    (Kind::ReleaseStuck, format!("has not ended: {}", release.waiting))
                }
                (Some(Ending { status: Status::Succeeded, at, .. }), Some(failure))
                    if self.now.since(*at) < ROLLBACK_NOTICE =>
                {
                    (Kind::ReleaseFailed, format!("has rolled back a failed release: {}", failure.reason))
                }
                (Some(ending), _) if is_split => (
                    Kind::ReleaseFailed,
                    format!("has not deployed {}: {}", release.pending().join(", "), ending.reason),
                ),
                (Some(ending), _) if release.has(Status::Failed) => {
                    (Kind::ReleaseFailed, format!("has failed: {}", ending.reason))
                }
                _ => continue,
            };
            let Some(resource) = resource(region, key, release)
                .filter(|_| failed.is_some() || !has_recovered(region, key, release))
            else {
                continue;
            };
            let subject = key.to_string();
            let cause =
                format!("release {} of project {} {text}", release.number, self.qualified(region, &subject));
            let condition = self.warn(kind, region, &subject, resource, &cause);
            let judged = release.ending.as_ref().filter(|_| failed_service(region, key, release).is_some());
            if let Some(ending) = judged.filter(|ending| !ending.hint.is_empty()) {
                condition.cure.clone_from(&ending.hint);
            } else if release.has(Status::Succeeded) {
                "deploy a corrected version. This notice ends after an hour".clone_into(&mut condition.cure);
            } else if kind == Kind::ReleaseFailed && project.good().is_empty() {
                "deploy a corrected version".clone_into(&mut condition.cure);
            } else if !release.stacks.is_empty() {
                // A stack names no cluster from which the cure would get this flag.
                condition.cure =
                    condition.cure.replace("PROJECT", &format!("PROJECT --cluster {}", key.cluster));
            }
            condition.fails_if(is_split).with("PROJECT", &key.name);
        }
    }
}

/// Returns a superseded release whose remaining services were left out by all later ones, if those have succeeded.
fn stranded(project: &Project) -> Option<&Arc<Release>> {
    let newest = project.releases.last().filter(|it| it.has(Status::Succeeded))?;
    project.releases.iter().rfind(|release| {
        let later =
            || project.releases.iter().filter(|it| it.number > release.number).flat_map(|it| it.members());
        let is_left_out =
            |name: &&str| newest.definitions.contains_key(*name) && later().all(|it| it != name);
        release.has(Status::Superseded)
            && !release.deployed.is_empty()
            && release.pending().iter().any(is_left_out)
    })
}

/// Returns one of the project's resources, or `None` if the user has deleted them.
fn resource(region: &State, key: &Key, release: &Release) -> Option<Resource> {
    let stack = release.stacks.iter().find(|name| region.stacks.stacks.contains_key(name));
    let service =
        || release.members().chain(release.definitions.keys()).find_map(|name| active(region, key, name));
    stack.cloned().map(Resource::Stack).or_else(|| Some(Resource::Service(service()?.key.clone())))
}

/// Returns whether all services that an ended release was to change are steady on its deployments, or on later ones.
fn has_recovered(region: &State, key: &Key, release: &Release) -> bool {
    let is_well = |name: &str, since| {
        active(region, key, name).is_some_and(|service| {
            service.steady
                && service.verdict().is_none()
                && service
                    .primary()
                    .is_some_and(|it| it.created_at >= since && it.trouble.abandoned_count.unwrap_or(0) == 0)
        })
    };
    release.ending.is_some()
        && release.stacks.is_empty()
        && release.deployed.iter().all(|(name, own)| is_well(name, own.created_at))
        && release.pending().iter().all(|name| is_well(name, release.created_at))
}
