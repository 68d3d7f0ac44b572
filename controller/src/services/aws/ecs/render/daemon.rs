//! Renders managed daemons and their task definitions, revisions and deployments as API messages.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::DaemonDeploymentRollbackMonitorsStatus as Monitor;
use berth_state::ecs::view::daemon::{HostCounts, host_counts};
use berth_state::state::State;
use berth_types::core::id::{DeploymentId, TaskDefinitionKey};
use berth_types::ecs::daemon::Settings;
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::service::rollout::{ServiceDeployment, ServiceDeploymentStatus, ServiceRevision};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task_definition::{TaskDefinition, TaskDefinitionStatus};
use berth_validation::ecs::daemon::definition::{DescribeResult, as_daemon_container};
use berth_validation::ecs::daemon::deployment::status;

use super::trigger::Trigger;
use super::{count, text, time};

/// Renders a daemon task definition.
pub(crate) fn definition(describe_result: &DescribeResult<'_>, view: &State) -> pb::DaemonTaskDefinition {
    let named = |key: &TaskDefinitionKey, status: pb::DaemonTaskDefinitionStatus| pb::DaemonTaskDefinition {
        daemon_task_definition_arn: Some(view.scope().task_definition(key)),
        family: key.family.daemon().map(str::to_owned),
        revision: Some(count(key.revision)),
        status: Some(status.into()),
        ..pb::DaemonTaskDefinition::default()
    };
    let stored = match describe_result {
        DescribeResult::Stored(stored) => stored,
        DescribeResult::Deleted(key) => return named(key, pb::DaemonTaskDefinitionStatus::Deleted),
    };
    let own = stored.definition.to_owned_message();
    let pid_mode = if own.pid_mode.is_some() { pb::DaemonPidMode::Shared } else { pb::DaemonPidMode::None };
    let ipc_mode = if own.ipc_mode.is_some() { pb::DaemonIpcMode::Shared } else { pb::DaemonIpcMode::None };
    let volume = |volume: pb::Volume| pb::DaemonVolume {
        name: volume.name,
        host: volume.host,
        log_driver_volume_configuration: None,
    };
    pb::DaemonTaskDefinition {
        task_role_arn: own.task_role_arn,
        execution_role_arn: own.execution_role_arn,
        container_definitions: own.container_definitions.into_iter().map(as_daemon_container).collect(),
        volumes: own.volumes.into_iter().map(volume).collect(),
        cpu: own.cpu,
        memory: own.memory,
        registered_at: Some(stored.registered_at.to_message()),
        registered_by: text(&stored.registered_by),
        delete_requested_at: time(stored.delete_requested_at),
        pid_mode: Some(pid_mode.into()),
        ipc_mode: Some(ipc_mode.into()),
        ..named(&stored.key, definition_status(stored))
    }
}

/// Renders an entry of `ListDaemonTaskDefinitions`.
pub(crate) fn definition_summary(stored: &TaskDefinition, view: &State) -> pb::DaemonTaskDefinitionSummary {
    pb::DaemonTaskDefinitionSummary {
        arn: Some(view.scope().task_definition(&stored.key)),
        registered_at: Some(stored.registered_at.to_message()),
        registered_by: text(&stored.registered_by),
        delete_requested_at: time(stored.delete_requested_at),
        status: Some(definition_status(stored).into()),
    }
}

/// Renders a daemon without its revisions, because counting their hosts is expensive.
pub(crate) fn brief(service: &Service, view: &State) -> pb::DaemonDetail {
    let (scope, key) = (view.scope(), &service.key);
    let status = match service.status {
        ServiceStatus::Active => pb::DaemonStatus::Active,
        ServiceStatus::Draining | ServiceStatus::Inactive => pb::DaemonStatus::DeleteInProgress,
    };
    pb::DaemonDetail {
        daemon_arn: Some(scope.service(key)),
        cluster_arn: Some(scope.cluster(&key.cluster)),
        status: Some(status.into()),
        current_revisions: Vec::new(),
        deployment_arn: service.records.deployments.back().map(|last| scope.service_deployment(key, last.id)),
        created_at: Some(service.created_at.to_message()),
        updated_at: time(view.daemons().get(key).map(|daemon| daemon.updated_at)),
    }
}

/// Renders a daemon. The target revision comes first, where Terraform expects it.
pub(crate) fn daemon(service: &Service, view: &State) -> pb::DaemonDetail {
    let scope = view.scope();
    let revisions = service.deployments.iter().map(|deployment| {
        let hosts = host_counts(service, deployment.id, view);
        let providers = hosts.iter().map(|(provider, hosts)| pb::DaemonCapacityProvider {
            arn: Some(scope.capacity_provider(provider)),
            running_count: Some(count(hosts.running)),
            without_daemon_count: Some(count(hosts.without_daemon)),
        });
        pb::DaemonRevisionDetail {
            arn: Some(scope.service_revision(&service.key, deployment.id)),
            capacity_providers: providers.collect(),
            total_running_count: total(&hosts, |hosts| hosts.running),
            total_without_daemon_count: total(&hosts, |hosts| hosts.without_daemon),
        }
    });
    pb::DaemonDetail { current_revisions: revisions.collect(), ..brief(service, view) }
}

/// Renders a daemon revision.
pub(crate) fn revision(service: &Service, revision: &ServiceRevision, view: &State) -> pb::DaemonRevision {
    let (scope, key, spec) = (view.scope(), &service.key, &revision.spec);
    let definition = view.task_definition(&revision.task_definition);
    let containers = definition.into_iter().flat_map(|found| &found.definition.container_definitions);
    let images = containers.map(|container| pb::DaemonContainerImage {
        container_name: container.name.clone(),
        image_digest: revision.images.get(container.name()).cloned(),
        image: container.image.clone(),
    });
    let propagates = spec.propagate_tags() == pb::PropagateTags::Service;
    let propagate_tags =
        if propagates { pb::DaemonPropagateTags::Daemon } else { pb::DaemonPropagateTags::None };
    pb::DaemonRevision {
        daemon_revision_arn: Some(scope.service_revision(key, revision.id)),
        cluster_arn: Some(scope.cluster(&key.cluster)),
        daemon_arn: Some(scope.service(key)),
        daemon_task_definition_arn: Some(scope.task_definition(&revision.task_definition)),
        created_at: Some(revision.created_at.to_message()),
        container_images: images.collect(),
        propagate_tags: Some(propagate_tags.into()),
        enable_ecs_managed_tags: spec.enable_ecs_managed_tags,
        enable_execute_command: spec.enable_execute_command,
        critical: view.daemons().settings(key, revision.id).map(|settings| settings.is_critical),
    }
}

/// Renders an entry of `ListDaemonDeployments`.
pub(crate) fn deployment_summary(
    service: &Service,
    deployment: &ServiceDeployment,
    view: &State,
) -> pb::DaemonDeploymentSummary {
    let (scope, key) = (view.scope(), &service.key);
    let is_stopped = deployment.status == ServiceDeploymentStatus::Stopped;
    // Daemons have no service events, so report placement failures in the status reason, to show why a deployment does
    // not finish.
    let unplaced = service.refused.as_ref().filter(|_| !deployment.status.is_terminal());
    let unplaced =
        unplaced.map(|it| format!("Unable to place a task on {}.", PlacementFailure::text(&it.groups)));
    let first_failure = deployment.first_failure.as_ref().filter(|_| deployment.rollback.is_some());
    let reason = match first_failure.filter(|it| !deployment.status_reason.contains(&it.reason)) {
        Some(failure) => Some(format!("{} First failure: {}", deployment.status_reason, failure.reason)),
        // If the circuit breaker tripped although no task failed, then no host can run the daemon's task.
        None if deployment.rollback.is_some()
            && deployment.first_failure.is_none()
            && has_tripped(deployment) =>
        {
            Some(format!(
                "{} The task is too large for every host, or needs attributes that none has.",
                deployment.status_reason
            ))
        }
        None => text(&deployment.status_reason),
    };
    pb::DaemonDeploymentSummary {
        daemon_deployment_arn: Some(scope.service_deployment(key, deployment.id)),
        daemon_arn: Some(scope.service(key)),
        cluster_arn: Some(scope.cluster(&key.cluster)),
        status: Some(status(deployment.status).into()),
        status_reason: reason.or(unplaced),
        target_daemon_revision_arn: Some(scope.service_revision(key, deployment.target)),
        created_at: Some(deployment.created_at.to_message()),
        started_at: Some(deployment.created_at.to_message()),
        stopped_at: time(deployment.finished_at.filter(|_| is_stopped)),
        finished_at: time(deployment.finished_at),
    }
}

/// Renders a daemon deployment.
pub(crate) fn deployment(
    service: &Service,
    deployment: &ServiceDeployment,
    view: &State,
) -> pb::DaemonDeployment {
    let (scope, key) = (view.scope(), &service.key);
    let summary = deployment_summary(service, deployment, view);
    let settings = view.daemons().settings(key, deployment.target);
    let rollback = deployment.rollback.as_ref().map(|rollback| {
        let providers =
            view.daemons().settings(key, rollback.revision).into_iter().flat_map(|it| &it.providers);
        pb::DaemonRollback {
            reason: text(&rollback.reason),
            started_at: Some(rollback.started_at.to_message()),
            rollback_target_daemon_revision_arn: Some(scope.service_revision(key, rollback.revision)),
            rollback_capacity_providers: providers
                .map(|provider| scope.capacity_provider(provider))
                .collect(),
        }
    });
    pb::DaemonDeployment {
        daemon_deployment_arn: summary.daemon_deployment_arn,
        cluster_arn: summary.cluster_arn,
        status: summary.status,
        status_reason: summary.status_reason,
        target_daemon_revision: Some(progress(service, deployment.target, view)),
        source_daemon_revisions: deployment.sources.iter().map(|id| progress(service, *id, view)).collect(),
        circuit_breaker: Some(circuit_breaker(service, deployment)),
        alarms: Some(alarms(deployment, settings)),
        rollback,
        deployment_configuration: settings.map(|settings| settings.configuration.to_owned_message()),
        created_at: summary.created_at,
        started_at: summary.started_at,
        stopped_at: summary.stopped_at,
        finished_at: summary.finished_at,
    }
}

fn definition_status(stored: &TaskDefinition) -> pb::DaemonTaskDefinitionStatus {
    match stored.status {
        TaskDefinitionStatus::Active => pb::DaemonTaskDefinitionStatus::Active,
        TaskDefinitionStatus::Inactive | TaskDefinitionStatus::DeleteInProgress => {
            pb::DaemonTaskDefinitionStatus::DeleteInProgress
        }
    }
}

fn total(hosts: &[(&str, HostCounts)], field: fn(&HostCounts) -> u32) -> Option<i32> {
    Some(count(hosts.iter().map(|(_, hosts)| field(hosts)).sum::<u32>()))
}

fn progress(service: &Service, revision: DeploymentId, view: &State) -> pb::DaemonDeploymentRevisionDetail {
    let hosts = host_counts(service, revision, view);
    let providers = hosts.iter().map(|(provider, hosts)| pb::DaemonDeploymentCapacityProvider {
        arn: Some(view.scope().capacity_provider(provider)),
        running_instance_count: Some(count(hosts.running)),
        without_daemon_instance_count: Some(count(hosts.without_daemon)),
        draining_instance_count: Some(count(hosts.draining)),
    });
    pb::DaemonDeploymentRevisionDetail {
        arn: Some(view.scope().service_revision(&service.key, revision)),
        capacity_providers: providers.collect(),
        total_running_instance_count: total(&hosts, |hosts| hosts.running),
        total_without_daemon_instance_count: total(&hosts, |hosts| hosts.without_daemon),
        total_draining_instance_count: total(&hosts, |hosts| hosts.draining),
    }
}

fn circuit_breaker(service: &Service, deployment: &ServiceDeployment) -> pb::DaemonCircuitBreaker {
    // While the deployment runs, the circuit breaker's threshold is computed from the current number of hosts.
    let current = service.settings.breaker.filter(|_| deployment.is_forward());
    let threshold = current.map(|it| it.threshold.of(service.desired_count)).or(deployment.threshold);
    let status = if has_tripped(deployment) { Monitor::Triggered } else { untriggered(deployment) };
    pb::DaemonCircuitBreaker {
        failure_count: Some(count(deployment.failures)),
        status: Some(status.into()),
        threshold: threshold.map(count),
    }
}

fn alarms(deployment: &ServiceDeployment, settings: Option<&Settings>) -> pb::DaemonDeploymentAlarms {
    let given = settings.and_then(|it| it.configuration.alarms.as_ref()).filter(|alarms| alarms.enable());
    let alarm_names = given.map(|alarms| alarms.alarm_names.clone()).unwrap_or_default();
    let has_fired = |name: &&String| Trigger::Alarm(name).has_failed(deployment);
    let triggered_alarm_names: Vec<String> = alarm_names.iter().filter(has_fired).cloned().collect();
    let status = match (alarm_names.is_empty(), triggered_alarm_names.is_empty()) {
        (true, _) => Monitor::Disabled,
        (false, false) => Monitor::Triggered,
        (false, true) => untriggered(deployment),
    };
    pb::DaemonDeploymentAlarms { status: Some(status.into()), alarm_names, triggered_alarm_names }
}

fn has_tripped(deployment: &ServiceDeployment) -> bool {
    Trigger::CircuitBreaker.has_failed(deployment)
}

fn untriggered(deployment: &ServiceDeployment) -> Monitor {
    if deployment.is_forward() { Monitor::Monitoring } else { Monitor::MonitoringComplete }
}
