//! What the services of a project run.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::id::DeploymentId;
use berth_types::ecs::service::{Deployment, Rollout, Service};
use berth_types::project::{Key, Release, Running, Snapshot};

use super::active;
use crate::state::State;

/// Returns what the active ones among these services run. `choose` picks the deployment of each.
pub fn snapshot(
    view: &State,
    key: &Key,
    names: &BTreeSet<String>,
    choose: fn(&Service) -> Option<&Deployment>,
) -> Snapshot {
    let mut snapshot = Snapshot::new();
    for name in names {
        let Some(service) = active(view, key, name) else { continue };
        let Some(deployment) = choose(service) else { continue };
        let revision = service.records.revisions.get(&deployment.id);
        let running = Running {
            deployment: deployment.id,
            task_definition: deployment.task_definition.clone(),
            images: revision.map(|revision| revision.images.clone()).unwrap_or_default(),
            desired_count: service.desired_count,
            domains: BTreeSet::new(),
            has_completed: has_completed(deployment),
            has_failed: has_failed(service, deployment),
        };
        snapshot.insert(name.clone(), running);
    }
    for domain in view.gateways().domains().filter(|domain| domain.service.cluster == key.cluster) {
        if let Some(running) = snapshot.get_mut(domain.service.name.as_str()) {
            running.domains.insert(domain.name.clone());
        }
    }
    snapshot
}

/// Returns the last deployment that has worked and is not replaced yet, or else the primary one.
pub fn proven(service: &Service) -> Option<&Deployment> {
    let is_returned_to = |deployment: &Deployment| {
        let rollback = service.records.current().and_then(|record| record.rollback.as_ref());
        rollback.is_some_and(|rollback| rollback.revision == deployment.id)
    };
    let has_worked = |deployment: &&Deployment| {
        deployment.rollout == Rollout::Completed
            || is_returned_to(deployment)
            || service.records.deployments.iter().any(|record| record.reached() == Some(deployment.id))
    };
    let mut unfailed = service.deployments.iter().filter(|deployment| !has_failed(service, deployment));
    unfailed.find(has_worked).or_else(|| service.primary())
}

/// Returns the deployment that the service runs or is about to run. One that has failed counts only if nothing else runs.
pub fn intended(service: &Service) -> Option<&Deployment> {
    service.primary().filter(|primary| !has_failed(service, primary)).or_else(|| proven(service))
}

pub fn has_completed(deployment: &Deployment) -> bool {
    deployment.trouble.completed_count > Some(0)
}

/// Returns whether a container has different digests in the two maps.
pub fn have_moved(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> bool {
    before.iter().any(|(container, digest)| after.get(container).is_some_and(|other| other != digest))
}

/// Returns what a release has left. One that is still open, or from before such records, knows only what it was to deploy.
pub fn left_by(release: &Release) -> Snapshot {
    if let Some(record) = release.record.as_ref().filter(|_| release.ending.is_some()) {
        return record.left.clone();
    }
    let assumed = release.definitions.iter().map(|(name, definition)| {
        let running = Running {
            deployment: release.deployed.get(name).map_or(DeploymentId::new(0), |deployed| deployed.id),
            task_definition: definition.clone(),
            images: release.images.get(name).cloned().unwrap_or_default(),
            desired_count: 0,
            domains: BTreeSet::new(),
            has_completed: false,
            has_failed: false,
        };
        (name.clone(), running)
    });
    assumed.collect()
}

fn has_failed(service: &Service, deployment: &Deployment) -> bool {
    let is_judged = service.verdict().is_some_and(|verdict| verdict.diagnosis.deployment == deployment.id);
    is_judged || deployment.rollout == Rollout::Failed
}
