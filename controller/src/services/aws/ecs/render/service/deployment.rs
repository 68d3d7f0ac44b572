//! Renders the deployments of a service as API messages, and counts their tasks.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::fargate::version_number;
use berth_state::ecs::view::task_count::{self, TaskCounts};
use berth_state::servicediscovery::view::connect;
use berth_state::state::State;
use berth_types::core::arn::Scope;
use berth_types::core::id::DeploymentId;
use berth_types::ecs::service::{Deployment, DeploymentStatus, Rollout, Service};

use super::super::{count, text, time};

/// The numbers of tasks that should be running, by deployment. A task with desired status STOPPED does not count,
/// because its agent may never report that it has stopped.
#[derive(Debug, Default)]
pub(crate) struct Counts(BTreeMap<DeploymentId, TaskCounts>);

// === impl Counts ===

impl Counts {
    /// Counts the tasks of a service.
    pub(crate) fn of(service: &Service, view: &State) -> Self {
        Self(task_count::of_service(view, service))
    }

    /// Returns the counts summed over all deployments.
    pub(super) fn total(&self) -> TaskCounts {
        self.0.values().copied().sum()
    }

    /// Returns the numbers of running and pending tasks of one deployment.
    pub(crate) fn running_and_pending(&self, id: DeploymentId) -> (u32, u32) {
        let tasks = self.tasks(id);
        (tasks.running, tasks.pending)
    }

    fn tasks(&self, id: DeploymentId) -> TaskCounts {
        self.0.get(&id).copied().unwrap_or_default()
    }
}

/// Renders a service's deployments, with the primary one first.
pub(super) fn deployments(
    service: &Service,
    spec: &pb::Service,
    counts: &Counts,
    view: &State,
) -> Vec<pb::Deployment> {
    let (scope, resources) = (view.scope(), connect::resources(view, service));
    let message = |deployment: &Deployment| {
        let (tasks, launch) = (counts.tasks(deployment.id), service.launch_spec(deployment.id));
        // The desired count of a deployment that is being replaced is the number of tasks that it still has.
        let desired = match deployment.status {
            DeploymentStatus::Primary => count(service.desired_count),
            DeploymentStatus::Active => count(tasks.running + tasks.pending),
        };
        pb::Deployment {
            id: Some(deployment.id.to_string()),
            status: Some(deployment.status.as_str().to_owned()),
            task_definition: Some(scope.task_definition(&deployment.task_definition)),
            desired_count: Some(desired),
            pending_count: Some(count(tasks.pending)),
            running_count: Some(count(tasks.running)),
            failed_tasks: Some(count(deployment.failed_tasks)),
            created_at: Some(deployment.created_at.to_message()),
            updated_at: Some(deployment.updated_at.to_message()),
            capacity_provider_strategy: launch.capacity_provider_strategy.clone(),
            launch_type: launch.launch_type,
            platform_version: launch.platform_version.as_deref().map(|text| version_number(text).to_owned()),
            platform_family: launch.platform_family.clone(),
            network_configuration: spec.network_configuration.clone(),
            service_connect_configuration: connect::deployment_configuration(service, deployment.id),
            volume_configurations: service
                .records
                .revisions
                .get(&deployment.id)
                .map_or(&service.spec, |it| &it.spec)
                .volume_configurations
                .clone(),
            service_connect_resources: resources.clone(),
            rollout_state: Some(rollout(deployment.rollout).into()),
            rollout_state_reason: text(&deployment.rollout_reason),
            failed_attempts: (deployment.crashes > 0).then(|| count(deployment.crashes)),
            completed_count: deployment.trouble.completed_count.map(count),
            failed_count: deployment.trouble.failed_count.map(count),
            abandoned_count: deployment.trouble.abandoned_count.map(count),
            next_attempt_at: time(deployment.trouble.next_attempt_at),
            last_failure_reason: deployment
                .trouble
                .last_failure
                .as_ref()
                .and_then(|failure| text(&failure.reason)),
            ..pb::Deployment::default()
        }
    };
    service.deployments.iter().map(message).collect()
}

/// Renders the revisions of a service that have tasks or should have some.
pub(super) fn revisions(
    service: &Service,
    counts: &Counts,
    scope: &Scope,
) -> Vec<pb::ServiceCurrentRevisionSummary> {
    let known = service.deployments.iter().filter(|one| service.records.revisions.contains_key(&one.id));
    let summary = |deployment: &Deployment| {
        let tasks = counts.tasks(deployment.id);
        let requested = match deployment.status {
            DeploymentStatus::Primary => count(service.desired_count),
            DeploymentStatus::Active => count(tasks.running + tasks.pending),
        };
        pb::ServiceCurrentRevisionSummary {
            arn: Some(scope.service_revision(&service.key, deployment.id)),
            requested_task_count: Some(requested),
            running_task_count: Some(count(tasks.running)),
            pending_task_count: Some(count(tasks.pending)),
        }
    };
    known.map(summary).collect()
}

fn rollout(rollout: Rollout) -> pb::DeploymentRolloutState {
    match rollout {
        Rollout::InProgress => pb::DeploymentRolloutState::InProgress,
        Rollout::Completed => pb::DeploymentRolloutState::Completed,
        Rollout::Failed => pb::DeploymentRolloutState::Failed,
    }
}
