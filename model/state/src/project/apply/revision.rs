//! Turns the deployment that a release has just begun into a return to an earlier revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::core::id::{DeploymentId, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::revert::reverted;
use berth_types::ecs::service::rollout::ServiceRevision;
use berth_types::ecs::service::{Deployment, DeploymentStatus, Rollout, Service};

use crate::apply::Context;
use crate::state::State;

pub(super) fn pin(context: &mut Context<'_>, key: &ServiceKey, images: &BTreeMap<String, String>) {
    let new = context.state.service(key).and_then(|service| just_begun(context.state, service));
    let Some(id) = new.map(|revision| revision.id) else { return };
    if let Some(revision) =
        context.service_mut(key).ok().and_then(|service| service.records.revisions.get_mut(&id))
    {
        Arc::make_mut(revision).images.clone_from(images);
    }
}

/// Keeps the tasks that already run what the release wants, as when a mistyped image has never replaced them.
pub(super) fn resume(context: &mut Context<'_>, key: &ServiceKey) {
    let now = context.now;
    let twin = context.state.service(key).and_then(|service| twin(context.state, service));
    if let Some((twin, service)) = twin.zip(context.service_mut(key).ok()) {
        replace_primary(service, twin, now);
    }
}

/// Returns the revision of the primary deployment, if nothing has been done for it yet.
fn just_begun<'a>(state: &State, service: &'a Service) -> Option<&'a ServiceRevision> {
    let primary = service.primary()?;
    let record =
        service.records.current().filter(|record| record.is_forward() && record.target == primary.id)?;
    let is_untouched = record.hooks.is_empty()
        && state.tasks_of(&service.key).all(|task| task.deployment() != Some(primary.id));
    service.records.revisions.get(&primary.id).filter(|_| is_untouched).map(AsRef::as_ref)
}

/// Returns an earlier deployment that has worked, still has tasks, and differs in nothing that they could notice.
fn twin(state: &State, service: &Service) -> Option<DeploymentId> {
    // A deployment that shifts traffic needs two sets of tasks.
    let new = just_begun(state, service).filter(|_| service.settings.shifting.is_none())?;
    let has_tasks = |id: DeploymentId| {
        state
            .tasks_of(&service.key)
            .any(|task| task.deployment() == Some(id) && task.stop.is_none() && !task.is_stopped())
    };
    let mut completed =
        service.deployments.iter().filter(|deployment| deployment.rollout == Rollout::Completed);
    let twin = completed.find(|deployment| {
        service.records.revisions.get(&deployment.id).is_some_and(|old| is_alike(old, new))
            && has_tasks(deployment.id)
    })?;
    Some(twin.id)
}

fn is_alike(old: &ServiceRevision, new: &ServiceRevision) -> bool {
    let is_fenced = |revision: &ServiceRevision| {
        revision
            .spec
            .deployment_configuration
            .as_ref()
            .is_some_and(|configuration| configuration.at_most_one())
    };
    old.task_definition == new.task_definition
        && new.images.iter().all(|(container, digest)| old.images.get(container) == Some(digest))
        && reverted(&new.spec, &old.spec) == new.spec
        && old.spec.capacity_provider_strategy == new.spec.capacity_provider_strategy
        && is_fenced(old) == is_fenced(new)
}

fn replace_primary(service: &mut Service, twin: DeploymentId, now: Timestamp) {
    let Some(at) = service.deployments.iter().position(|deployment| deployment.id == twin) else { return };
    let old = service.deployments.remove(at);
    let Some(primary) = service.deployments.first_mut() else { return };
    service.records.revisions.remove(&primary.id);
    *primary = Deployment {
        status: DeploymentStatus::Primary,
        trace: primary.trace.take(),
        created_at: old.created_at,
        ..Deployment::new(twin, old.task_definition, now)
    };
    if let Some(record) = service.records.current_mut() {
        record.target = twin;
        record.sources.retain(|source| *source != twin);
    }
    service.begin_trial(now);
}
