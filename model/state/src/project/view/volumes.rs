//! Finds the volumes that a new version may have changed. It may have migrated their data, so it is not rolled back unasked.
//!
//! There are two exceptions: the service shares its volumes between versions, or the hosts have shown that nothing was written.

use std::collections::BTreeSet;

use berth_types::core::id::{ClusterName, DeploymentId, TaskDefinitionKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::trial::Outcome;
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::{ContainerObservation, Task};
use berth_types::project::{Key, Running};

use super::running;
use crate::state::State;
use crate::volume::view::claims;

/// Returns the volumes on which a service may have started another version than `earlier`, since the given time.
pub fn touched_volumes(
    view: &State,
    service: &Service,
    earlier: Option<&Running>,
    since: Timestamp,
) -> BTreeSet<String> {
    if service.settings.shares_volumes {
        return BTreeSet::new();
    }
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
    let mut touched: BTreeSet<String> =
        definitions.into_iter().flat_map(|definition| written_volumes(view, service, definition)).collect();
    // Without a verdict, a task that wrote may have been forgotten since.
    if service.verdict().is_some_and(|verdict| matches!(verdict.outcome, Outcome::RolledBack(_))) {
        touched.retain(|volume| !is_shown_unchanged(view, &service.key.cluster, volume, since));
    }
    touched
}

/// Returns a volume that the version on trial may have changed. Its tasks have run, or are on a lost host.
pub fn touched_by_primary(view: &State, service: &Service, primary: &Deployment) -> Option<String> {
    // A task on a lost host may have started without a report.
    let may_have_run = |task: &Task| {
        let is_lost = task.is_placed() && !view.is_reachable(task);
        task.observed.has_run() || (is_lost && !task.is_stopped() && !task.scheduling.is_standby)
    };
    let mut own = view.tasks_of(&service.key).filter(|task| task.deployment() == Some(primary.id));
    if service.settings.shares_volumes || !own.any(|task| may_have_run(task)) {
        return None;
    }
    let since = release_start(view, service).unwrap_or(primary.created_at);
    let written = written_volumes(view, service, &primary.task_definition);
    written.into_iter().find(|volume| !is_shown_unchanged(view, &service.key.cluster, volume, since))
}

pub fn written_volumes(view: &State, service: &Service, definition: &TaskDefinitionKey) -> BTreeSet<String> {
    let Some(registered) = view.task_definition(definition) else { return BTreeSet::new() };
    let all = claims(view, Some(service), &registered.facts);
    all.into_iter().filter(|claim| claim.is_writable).map(|claim| claim.name).collect()
}

/// Returns whether a task definition writes to one of `volumes`, also if its service no longer exists.
pub fn writes_to(view: &State, definition: &TaskDefinitionKey, volumes: &BTreeSet<String>) -> bool {
    let Some(registered) = view.task_definition(definition) else { return false };
    let all = claims(view, None, &registered.facts);
    all.into_iter().any(|claim| claim.is_writable && volumes.contains(&claim.name))
}

/// Returns when the release began whose version of the service is on trial.
fn release_start(view: &State, service: &Service) -> Option<Timestamp> {
    let (name, number) = service.records.trial.as_ref()?.release.as_ref()?;
    let key = Key { cluster: service.key.cluster.clone(), name: name.clone() };
    Some(view.projects.get(&key)?.release(*number)?.record.as_ref()?.began_at)
}

/// Returns whether every new version that could write to a volume since the given time has exited without doing so. Those of
/// other services count too, and so do release commands: a migration makes the earlier version just as unsafe.
fn is_shown_unchanged(view: &State, cluster: &ClusterName, volume: &str, since: Timestamp) -> bool {
    let writes = |task: &Task| {
        task.scheduling
            .volumes
            .iter()
            .any(|mounted| mounted.claim.is_writable && mounted.claim.name == volume)
    };
    let mut is_shown = false;
    for task in view.tasks_in(cluster).filter(|task| writes(task) && is_new_version(view, task, since)) {
        let may_start = !task.is_stopped() && !task.scheduling.is_standby;
        if !may_start && !task.observed.has_run() {
            continue;
        }
        if task.observed.containers.is_empty() || !task.observed.containers.iter().all(left_volumes_unchanged)
        {
            return false;
        }
        is_shown = true;
    }
    is_shown
}

/// A task that only replaces one of an earlier deployment runs a version that the volume already had.
fn is_new_version(view: &State, task: &Task, since: Timestamp) -> bool {
    let service = task.service().and_then(|key| view.service(&key));
    let mut deployments = service.into_iter().flat_map(|service| &service.deployments);
    let own = deployments.find(|deployment| Some(deployment.id) == task.deployment());
    task.created_at >= since && own.is_none_or(|deployment| deployment.created_at >= since)
}

fn left_volumes_unchanged(container: &ContainerObservation) -> bool {
    container.evidence.as_ref().is_some_and(|evidence| evidence.left_volumes_unchanged)
}
