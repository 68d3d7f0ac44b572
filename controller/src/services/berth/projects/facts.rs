//! What the plan of a release needs to know from the state, because no call of the API returns it.

use berth_release::{Desired, Facts, Progress, content};
use berth_state::ecs::view::room;
use berth_state::project::view::{active, images, migration};
use berth_state::state::State;
use berth_types::ecs::service::Service;
use berth_types::project::{Key, Release};

pub(super) fn of_services<'a>(
    view: &'a State,
    key: &'a Key,
    desired: &Desired,
) -> impl Fn(&str) -> Facts + Sync + use<'a> {
    let members: Vec<String> = content::services(desired).into_iter().map(|service| service.name).collect();
    let restores = migration::restores(view, key, members.iter().chain(&desired.content.other_services));
    move |name| {
        let facts = active(view, key, name).map(|service| Facts {
            images: images(service).cloned().unwrap_or_default(),
            is_restored_since_migration: migration::is_undone(service, &restores),
            lacks_room: lacks_room(view, service),
        });
        facts.unwrap_or_default()
    }
}

/// Returns whether a task of the service would not fit even after all deployments have ended.
pub(super) fn lacks_room(view: &State, service: &Service) -> bool {
    room::obstacle(view, service, &Default::default()).is_some()
}

pub(super) fn progress(release: &Release) -> Option<Progress> {
    let plan = release.plan.as_ref()?;
    Some(Progress {
        due: plan.due.clone(),
        forced: plan.forced.clone(),
        deployed: release.deployed.keys().cloned().collect(),
    })
}
