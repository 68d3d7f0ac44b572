//! Queries on projects.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::core::id::ClusterName;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::project::limits::EMPTY_RETENTION;
use berth_types::project::{Deployed, Key, Project, Release, Status};

use crate::ecs::view::readiness;
use crate::state::State;

pub mod migration;
pub mod running;
mod volumes;

pub use running::snapshot;
pub use volumes::{touched_by_primary, touched_volumes, writes_to, written_volumes};

/// Finds a project by its name, or else by that of its service, Copilot application or Compose project.
pub fn find<'a>(view: &'a State, cluster: &ClusterName, name: &str) -> Option<(&'a Key, &'a Arc<Project>)> {
    let key = |name: String| Key { cluster: cluster.clone(), name };
    let named = ["", "service/", "copilot/"]
        .into_iter()
        .find_map(|kind| view.projects.get_key_value(&key(format!("{kind}{name}"))));
    named.or_else(|| {
        let mut all = view
            .projects
            .range(key(String::new())..)
            .take_while(|(key, _)| !name.is_empty() && key.cluster == *cluster);
        all.find(|(_, project)| project.releases.last().is_some_and(|it| it.compose_project == name))
    })
}

pub fn active<'a>(view: &'a State, key: &Key, service: &str) -> Option<&'a Service> {
    view.service(&key.service(service)).filter(|it| it.status == ServiceStatus::Active).map(AsRef::as_ref)
}

/// Returns the services whose version of this release is on trial, or has failed it.
pub fn judged_services<'a>(
    view: &'a State,
    key: &'a Key,
    release: &'a Release,
) -> impl Iterator<Item = &'a Service> {
    let is_own = |(name, number): &(String, i32)| *name == key.name && *number == release.number;
    let services = release.deployed.keys().filter_map(|name| active(view, key, name));
    services.filter(move |service| {
        service.records.trial.as_ref().is_some_and(|trial| trial.release.as_ref().is_some_and(is_own))
    })
}

/// Returns a service whose version of this release has failed its trial.
pub fn failed_service<'a>(view: &'a State, key: &'a Key, release: &'a Release) -> Option<&'a Service> {
    judged_services(view, key, release).find(|service| service.verdict().is_some())
}

/// Returns whether another service of the project is starting, or has been stopped, while this one is on trial. A version that
/// crashes then may only be missing its database. A peer that crashes itself is no excuse, or two bad versions would excuse each other.
pub fn lacks_peer(view: &State, service: &Service) -> bool {
    let Some((name, number)) = service.open_trial().and_then(|trial| trial.release.as_ref()) else {
        return false;
    };
    let key = Key { cluster: service.key.cluster.clone(), name: name.clone() };
    let release = view.projects.get(&key).and_then(|project| project.release(*number));
    let Some((release, began_at)) = release.zip(service.primary().map(|primary| primary.created_at)) else {
        return false;
    };
    let peers = release.definitions.keys().filter_map(|name| active(view, &key, name));
    peers.filter(|peer| peer.key != service.key && peer.verdict().is_none()).any(|peer| {
        let Some(primary) = peer.primary().filter(|primary| primary.crashes == 0) else { return false };
        let mut tasks = view.tasks_of(&peer.key);
        if peer.desired_count > 0 {
            return !tasks.any(|task| readiness::of(view, peer, task).is_ready());
        }
        primary.trouble.completed_count.is_none()
            && tasks.any(|task| task.stop.as_ref().is_some_and(|stop| stop.at >= began_at))
    })
}

/// Returns whether nothing is left of a project, not even a service that was deleted recently.
pub fn is_abandoned(view: &State, key: &Key, project: &Project, now: Timestamp) -> bool {
    project.releases.iter().rev().all(|release| {
        release.ending.as_ref().is_some_and(|it| now.since(it.at) >= EMPTY_RETENTION)
            && release
                .members()
                .chain(release.definitions.keys())
                .all(|name| view.service(&key.service(name)).is_none())
            && release.stacks.iter().all(|name| !view.stacks.stacks.contains_key(name))
    })
}

/// Returns the digest that the primary deployment has pinned for each container.
pub fn images(service: &Service) -> Option<&BTreeMap<String, String>> {
    Some(&service.records.revisions.get(&service.primary()?.id)?.images).filter(|it| !it.is_empty())
}

/// Returns whether a rollback may choose a release: it has succeeded, or gave way to another one while its versions worked.
pub fn is_good(view: &State, key: &Key, release: &Release) -> bool {
    let has_worked = |(name, own): (&String, &Deployed)| {
        active(view, key, name).is_some_and(|service| {
            running::intended(service).is_some_and(|deployment| deployment.id == own.id)
                || service.records.deployments.iter().any(|record| record.reached() == Some(own.id))
        })
    };
    release.has(Status::Succeeded) || (release.record.is_some() && release.deployed.iter().all(has_worked))
}
