//! Queries on projects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_types::core::id::{ClusterName, DeploymentId, TaskDefinitionKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::project::limits::EMPTY_RETENTION;
use berth_types::project::{Deployed, Key, Project, Release, Running, Status};

use crate::ecs::view::readiness;
use crate::state::State;
use crate::volume::view::claims;

pub mod migration;
pub mod running;

pub use running::snapshot;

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

/// Returns the volumes on which a service may have started another version than `earlier`, since the given time. That version
/// may have migrated the data, so it is not rolled back unasked.
pub fn touched_volumes(
    view: &State,
    service: &Service,
    earlier: Option<&Running>,
    since: Timestamp,
) -> BTreeSet<String> {
    let is_other = |deployment: DeploymentId, definition: &TaskDefinitionKey| {
        let images = service.records.revisions.get(&deployment).map(|revision| &revision.images);
        earlier.is_none_or(|earlier| {
            earlier.task_definition != *definition
                || images.is_some_and(|images| running::have_moved(&earlier.images, images))
        })
    };
    let mut definitions = BTreeSet::new();
    for task in view.tasks_of(&service.key).filter(|task| task.created_at >= since || !task.is_stopped()) {
        // A task on a lost host may have started without a report.
        let may_have_run = task.observed.has_run() || !(task.is_stopped() || task.scheduling.is_standby);
        if may_have_run && task.deployment().is_some_and(|id| is_other(id, &task.definition)) {
            definitions.insert(&task.definition);
        }
    }
    // Stopped tasks are forgotten sooner than deployments, and a release command has the volumes too.
    for record in service.records.deployments.iter().filter(|record| record.created_at >= since) {
        let Some(revision) = service.records.revisions.get(&record.target) else { continue };
        let has_run = record.phases.start.is_some() || record.hooks.iter().any(|hook| hook.task.is_some());
        if has_run && is_other(revision.id, &revision.task_definition) {
            definitions.insert(&revision.task_definition);
        }
    }
    definitions.into_iter().flat_map(|definition| written_volumes(view, service, definition)).collect()
}

pub fn written_volumes(view: &State, service: &Service, definition: &TaskDefinitionKey) -> BTreeSet<String> {
    let all =
        view.task_definition(definition).into_iter().flat_map(|it| claims(view, Some(service), &it.facts));
    all.filter(|it| it.is_writable).map(|it| it.name).collect()
}

/// Returns whether a task definition writes to one of `volumes`, also if its service no longer exists.
pub fn writes_to(view: &State, definition: &TaskDefinitionKey, volumes: &BTreeSet<String>) -> bool {
    let mut all = view.task_definition(definition).into_iter().flat_map(|it| claims(view, None, &it.facts));
    all.any(|it| it.is_writable && volumes.contains(&it.name))
}
