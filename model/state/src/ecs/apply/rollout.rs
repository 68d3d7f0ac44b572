//! Applies the progress, rollback and completion of service deployments.
//!
//! The planner makes the decisions. This module records them, along with users' requests and the results of hooks. A
//! command for a finished service deployment changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::core::id::{DeploymentId, HookId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{
    ContinueServiceDeployment, NewDeployment, RecordHook, RollBackService, RolloutStep, StopServiceDeployment,
};
use berth_types::ecs::service::revert::reverted;
use berth_types::ecs::service::rollout::{
    HookStatus, Rollback, ServiceDeployment, ServiceDeploymentStatus, Span, Stage, StopKind, TaskFailure,
    TrafficShift,
};
use berth_types::ecs::service::settings::HookAction;
use berth_types::ecs::service::shifting::ALL;
use berth_types::ecs::service::{Deployment, DeploymentStatus, Rollout, STABLE_RUN, Service, ServiceStatus};
use berth_types::ecs::task::{ContainerStatus, Health, Task, TaskStatus};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::elbv2::TaskTargetStatus;

use super::{service, trial};
use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::ecs::view::launch::reverted_rules;
use crate::project::view::lacks_peer;

/// Applies the planner's rollout steps in order.
pub(super) fn advance(context: &mut Context<'_>, key: &ServiceKey, steps: &[RolloutStep]) {
    for step in steps {
        if let RolloutStep::Unhealthy(tasks) | RolloutStep::UnhealthyLate(tasks) = step {
            for id in tasks {
                record_unhealthy(context, *id, step);
            }
            continue;
        }
        if let RolloutStep::Trial(deployment, step) = step {
            trial::advance(context, key, *deployment, step);
            continue;
        }

        let now = context.now;
        let Ok(service) = context.service_mut(key) else { return };
        let replaced = service.primary().map(|primary| primary.id);
        apply_step(service, step, now);
        if matches!(step, RolloutStep::End { status: ServiceDeploymentStatus::Successful, .. }) {
            trial::note_completion(service);
        }
        if matches!(step, RolloutStep::RollBack { .. })
            && let Some(failed) = replaced
        {
            crate::project::apply::note_return(context.state, key, failed);
        }
    }
}

fn apply_step(service: &mut Service, step: &RolloutStep, now: Timestamp) {
    match step {
        RolloutStep::RetryAt(id, at) => {
            with_deployment(service, *id, |deployment| deployment.trouble.next_attempt_at = *at);
        }
        RolloutStep::Halt(id) => {
            with_deployment(service, *id, |deployment| {
                deployment.trouble.halted = true;
                deployment.trouble.next_attempt_at = None;
            });
        }
        RolloutStep::RollBack { to, reason } => roll_back_to(service, *to, reason, now),
        RolloutStep::Assign { deployment, groups, before } => {
            if let Some(service_revision) = service.records.revisions.get_mut(deployment) {
                Arc::make_mut(service_revision).groups.clone_from(groups);
            }
            if let Some(record) = service.records.current_mut().filter(|record| record.target == *deployment)
            {
                // If there is no previous revision to replace, the new revision gets all traffic as soon as its first
                // task starts.
                let share = if before.is_some() { 0 } else { ALL };
                record.shift = TrafficShift { before: *before, share, since: Some(now), ..record.shift };
            }
        }
        RolloutStep::Unhealthy(_)
        | RolloutStep::UnhealthyLate(_)
        | RolloutStep::Trial(..)
        | RolloutStep::ForgetFailures
        | RolloutStep::Enter(_)
        | RolloutStep::BeginHook(_)
        | RolloutStep::EndHook { .. }
        | RolloutStep::End { .. }
        | RolloutStep::Shift(_)
        | RolloutStep::Say(_) => {
            if let Some(record) = service.records.current_mut() {
                record.updated_at = now;
                apply_step_to_record(record, step, now);
            }
        }
    }
}

fn apply_step_to_record(record: &mut ServiceDeployment, step: &RolloutStep, now: Timestamp) {
    match step {
        RolloutStep::ForgetFailures => record.failures = 0,
        RolloutStep::Enter(stage) => {
            record.stage = *stage;
            record.shift.since = Some(now);
        }
        RolloutStep::Shift(share) => record.shift.share = *share,
        RolloutStep::BeginHook(run) => {
            if record.hooks.iter().all(|known| known.id != run.id) {
                record.hooks.push(run.clone());
            }
        }
        RolloutStep::EndHook { id, status, reason } => end_hook(record, *id, *status, reason),
        RolloutStep::End { status, reason } => {
            let is_reached = *status == ServiceDeploymentStatus::Successful;
            if is_reached {
                record.stage = Stage::CleanUp;
                if let Some(start) = record.phases.start {
                    Span::widen(&mut record.phases.settle, start.to.min(now), now);
                }
            }

            record.end(*status, reason, now);
        }
        RolloutStep::Say(reason) => record.status_reason.clone_from(reason),
        RolloutStep::Unhealthy(_)
        | RolloutStep::UnhealthyLate(_)
        | RolloutStep::Trial(..)
        | RolloutStep::RetryAt(..)
        | RolloutStep::Halt(_)
        | RolloutStep::Assign { .. }
        | RolloutStep::RollBack { .. } => {}
    }
}

fn end_hook(record: &mut ServiceDeployment, id: HookId, status: HookStatus, reason: &str) {
    let open = record.hooks.iter_mut().find(|run| run.id == id && !run.status.is_terminal());
    if let Some(run) = open {
        run.status = status;
        reason.clone_into(&mut run.reason);
    }
}

fn with_deployment(service: &mut Service, id: DeploymentId, change: impl FnOnce(&mut Deployment)) {
    let own = service.deployments.iter_mut();
    let of_sets = service.task_sets.iter_mut().map(|set| &mut set.deployment);
    if let Some(deployment) = own.chain(of_sets).find(|deployment| deployment.id == id) {
        change(deployment);
    }
}

/// Rolls back by making an earlier revision the primary deployment. Any of its tasks that are still running are
/// retained.
fn roll_back_to(service: &mut Service, to: DeploymentId, reason: &str, now: Timestamp) {
    let Some(service_revision) = service.records.revisions.get(&to).cloned() else { return };
    for deployment in &mut service.deployments {
        deployment.status = DeploymentStatus::Active;
        deployment.updated_at = now;
    }

    let known = service.deployments.iter().position(|deployment| deployment.id == to);
    let mut target = match known {
        Some(at) => service.deployments.remove(at),
        None => Deployment::new(to, service_revision.task_definition.clone(), now),
    };
    target.status = DeploymentStatus::Primary;
    target.trace = service.take_trace().or(target.trace);
    target.rollout = Rollout::InProgress;
    target.rollout_reason = reason.to_owned();
    target.updated_at = now;
    target.crashes = 0;
    target.failed_tasks = 0;
    target.last_crash_at = None;
    target.trouble.halted = false;
    target.trouble.next_attempt_at = None;
    service.deployments.insert(0, target);

    service.task_definition = service_revision.task_definition.clone();
    revert(service, &service_revision.spec);
    if service.key.name.daemon().is_some() {
        berth_types::ecs::daemon::restore(service, &service_revision);
    }
    service.generation += 1;
    service.steady = false;

    if let Some(record) = service.records.current_mut() {
        record.status = ServiceDeploymentStatus::RollbackInProgress;
        record.updated_at = now;
        record.rollback =
            Some(Rollback { reason: reason.to_owned(), started_at: now, revision: to, failures: 0 });
    }
}

fn revert(service: &mut Service, service_revision: &Wire<pb::Service>) {
    service.placement = reverted_rules(service, service_revision).into_owned();
    service.spec = reverted(&service.spec, service_revision);
}

pub(crate) fn stop(context: &mut Context<'_>, stop: &StopServiceDeployment) -> Reply {
    let now = context.now;
    let service = context.service_mut(&stop.key)?;
    let record = service.records.current_mut().filter(|record| record.id == stop.id && record.is_forward());
    let Some(record) = record else { return UNCHANGED };
    record.stop_requested = Some(stop.kind);
    record.status = match stop.kind {
        StopKind::Abort => ServiceDeploymentStatus::StopRequested,
        StopKind::RollBack => ServiceDeploymentStatus::RollbackRequested,
    };
    record.updated_at = now;
    context.changed(Change::Service(stop.key.clone()));
    APPLIED
}

pub(crate) fn continue_deployment(context: &mut Context<'_>, command: &ContinueServiceDeployment) -> Reply {
    let (status, reason) = match command.action {
        HookAction::Continue => (HookStatus::Succeeded, ""),
        HookAction::RollBack => (HookStatus::Failed, "A rollback was asked for."),
    };
    settle_hook(context, &command.key, command.id, command.hook, HookStatus::AwaitingAction, status, reason)
}

pub(crate) fn record_hook(context: &mut Context<'_>, record: &RecordHook) -> Reply {
    if !record.status.is_terminal() {
        return Err(Rejection::Malformed(format!("hook {} ended as {:?}", record.hook, record.status)));
    }
    settle_hook(
        context,
        &record.key,
        record.id,
        record.hook,
        HookStatus::InProgress,
        record.status,
        &record.reason,
    )
}

fn settle_hook(
    context: &mut Context<'_>,
    key: &ServiceKey,
    id: berth_types::core::id::ServiceDeploymentId,
    hook: HookId,
    from: HookStatus,
    to: HookStatus,
    reason: &str,
) -> Reply {
    let service = context.service_mut(key)?;
    let Some(record) = service.records.current_mut().filter(|record| record.id == id) else {
        return UNCHANGED;
    };
    if !record.hooks.iter().any(|run| run.id == hook && run.status == from) {
        return UNCHANGED;
    }
    end_hook(record, hook, to, reason);
    context.changed(Change::Service(key.clone()));
    APPLIED
}

pub(crate) fn roll_back(context: &mut Context<'_>, back: &RollBackService) -> Reply {
    let now = context.now;
    let known =
        context.state.service(&back.key).and_then(|known| known.records.revisions.get(&back.revision));
    let service_revision = known.cloned().ok_or_else(|| gone("service revision", back.revision))?;
    if context.state.task_definition(&service_revision.task_definition).is_none() {
        return Err(gone("task definition", &service_revision.task_definition));
    }
    let service = service::current(context, &back.key, back.generation)?;
    if service.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active().into());
    }
    if service.deployment(back.deployment).is_some() {
        return Err(Rejection::Malformed(format!("{} has a deployment {}", back.key, back.deployment)));
    }

    service.generation += 1;
    service.steady = false;
    revert(service, &service_revision.spec);
    let new = NewDeployment {
        id: back.deployment,
        task_definition: service_revision.task_definition.clone(),
        record: Some(back.record.clone()),
    };
    service::begin_deployment(service, &new, now);
    // The user has chosen this version over the one that a failed trial would return to.
    service.records.trial = None;
    service::wake(context, &back.key)?;
    context.changed(Change::Service(back.key.clone()));
    APPLIED
}

/// Records a crash: a task that stopped without a stop request.
pub(super) fn record_crash(context: &mut Context<'_>, task: &Task) {
    if trial::note_clean_exit(context, task) {
        return;
    }
    let failure = failure_of(task, context.now);
    record_failure(context, task, run_time(task), failure);
}

/// Returns how long a task ran, or `None` unless it has both started and stopped.
pub(super) fn run_time(task: &Task) -> Option<Duration> {
    Some(task.observed.stopped_at?.since(task.observed.started_at?))
}

/// Builds the failure record of a task that stopped without a stop request.
pub(super) fn failure_of(task: &Task, at: Timestamp) -> TaskFailure {
    let reason = task.stop_reason().map_or("Task failed to start", |stop| &stop.reason).to_owned();
    TaskFailure { task: task.id, reason: with_exit_code(task, reason), last_log_lines: last_lines(task), at }
}

/// Records that a task fails its container or load balancer health checks. The failure is not recorded again until the
/// task has recovered.
fn record_unhealthy(context: &mut Context<'_>, id: TaskId, step: &RolloutStep) {
    let now = context.now;
    let Some(task) = context.state.tasks.get_mut(&id) else { return };
    let fails_own_check = task.observed.health == Health::Unhealthy;
    if task.unhealthy_at.is_some() || !(fails_own_check || task.standing == Some(TaskTargetStatus::Unhealthy))
    {
        return;
    }

    let task = Arc::make_mut(task);
    task.unhealthy_at = Some(now);
    let task = task.clone();

    let is_late = matches!(step, RolloutStep::UnhealthyLate(_));
    let ran = task.observed.started_at.map(|at| if is_late { Duration::ZERO } else { now.since(at) });
    let failure = TaskFailure {
        task: id,
        reason: format!("Task failed {} health checks", if fails_own_check { "container" } else { "ELB" }),
        last_log_lines: last_lines(&task),
        at: now,
    };
    record_failure(context, &task, ran, failure);
}

fn record_failure(context: &mut Context<'_>, task: &Task, ran: Option<Duration>, failure: TaskFailure) {
    let Some((key, id)) = task.service().zip(task.deployment()) else { return };
    let now = context.now;
    let is_excused = context.state.service(&key).is_some_and(|service| lacks_peer(context.state, service));
    let Ok(service) = context.service_mut(&key) else { return };
    service.steady = false;
    if !is_excused {
        trial::note_crash(service, task, now);
    }
    with_deployment(service, id, |deployment| {
        deployment.count_crash(task.created_at, ran, now);
        deployment.trouble.last_failure = Some(failure.clone());
    });

    // A task that failed after a stable run does not count towards the circuit breaker.
    if ran.is_some_and(|ran| ran >= STABLE_RUN) {
        return;
    }
    let Some(record) = service.records.current_mut() else { return };
    if let Some(back) = record.rollback.as_mut().filter(|back| back.revision == id) {
        back.failures = back.failures.saturating_add(1);
        record.updated_at = now;
    } else if record.is_forward() && record.target == id {
        record.failures = record.failures.saturating_add(1);
        record.failed_at = Some(now);
        record.updated_at = now;
        record.first_failure.get_or_insert(failure);
    }
}

/// Appends the name and exit code of the first container with a non-zero exit code to a stop reason.
fn with_exit_code(task: &Task, reason: String) -> String {
    for container in &task.observed.containers {
        if let Some(code) = container.exit_code
            && code != 0
        {
            return format!("{reason} (container {} exited with {code})", container.name);
        }
    }
    reason
}

fn last_lines(task: &Task) -> Vec<String> {
    let with_output = task.observed.containers.iter().find(|seen| !seen.last_log_lines.is_empty());
    with_output.map(|seen| seen.last_log_lines.clone()).unwrap_or_default()
}

/// Updates the pull, start and drain timings of the latest service deployment from an agent's report on one of its
/// tasks.
pub(super) fn record_phases(context: &mut Context<'_>, before: &Task, after: &Task) {
    let was = &before.observed;
    let is = &after.observed;
    let is_news = was.last_status != is.last_status || was.pull_stopped_at != is.pull_stopped_at;
    if !is_news {
        return;
    }
    let Some((key, id)) = after.service().zip(after.deployment()) else { return };
    let now = context.now;

    // Replaced tasks may still be stopping after the service deployment has finished.
    let concerns = |record: &ServiceDeployment| {
        record.sources.contains(&id) || (record.target == id && !record.status.is_terminal())
    };
    let last = context.state.service(&key).and_then(|service| service.records.deployments.back());
    if !last.is_some_and(|record| concerns(record)) {
        return;
    }

    let Ok(service) = context.service_mut(&key) else { return };
    let Some(record) = service.records.deployments.back_mut().map(Arc::make_mut) else { return };
    let within = |at: Timestamp| at.max(record.created_at).min(now);
    let phases = &mut record.phases;
    if record.target == id && record.rollback.is_none() {
        if let Some((from, to)) = is.pull_started_at.zip(is.pull_stopped_at) {
            Span::widen(&mut phases.pull, within(from), within(to));
        }
        if let Some(to) = is.started_at {
            let from = is.pull_stopped_at.unwrap_or(after.created_at);
            Span::widen(&mut phases.start, within(from), within(to));
        }
    } else if let Some(stop) = &after.stop
        && let Some(to) = is.stopped_at
    {
        Span::widen(&mut phases.drain, within(stop.at), within(to));
    }
}

/// Pins a service revision's image tags to the digests that the revision's first task resolved.
pub(super) fn pin_images(context: &mut Context<'_>, task: &Task, definition: Option<&TaskDefinition>) {
    let seen = task.observed.containers.iter().filter(|seen| seen.last_status != ContainerStatus::Stopped);
    let known = seen.filter(|seen| seen.image_digest.starts_with("sha256:"));
    let mut digests: BTreeMap<&str, &str> =
        known.map(|seen| (seen.name.as_str(), seen.image_digest.as_str())).collect();
    if digests.is_empty() {
        return;
    }

    let Some((key, id)) = task.service().zip(task.deployment()) else { return };
    let Some(service) = context.state.service(&key) else { return };
    let Some(service_revision) = service.records.revisions.get(&id) else { return };
    let is_open = |name: &str| {
        !service_revision.images.contains_key(name)
            && definition.is_some_and(|definition| is_pinned(definition, name))
    };
    digests.retain(|name, _| is_open(name));
    if digests.is_empty() {
        return;
    }

    let digests: Vec<(String, String)> =
        digests.into_iter().map(|(name, digest)| (name.to_owned(), digest.to_owned())).collect();
    let Ok(service) = context.service_mut(&key) else { return };
    if let Some(service_revision) = service.records.revisions.get_mut(&id) {
        Arc::make_mut(service_revision).images.extend(digests);
    }
}

/// Returns whether a container's image is a tag that must resolve to the same digest for all tasks of a revision.
fn is_pinned(definition: &TaskDefinition, container: &str) -> bool {
    let containers = &definition.definition.container_definitions;
    containers.iter().find(|known| known.name() == container).is_some_and(|known| {
        known.version_consistency() != pb::VersionConsistency::Disabled && !known.image().contains('@')
    })
}

/// Records that a service's task reached RUNNING, which resets its deployment's count of failed tasks.
pub(super) fn record_running(context: &mut Context<'_>, task: &Task) {
    let Some((key, id)) = task.service().zip(task.deployment()) else { return };
    let Ok(service) = context.service_mut(&key) else { return };
    service.steady = false;
    with_deployment(service, id, |deployment| deployment.failed_tasks = 0);
}

/// Returns whether a task that failed its health checks is reported as running and healthy again.
pub(super) fn is_healthy_again(task: &Task) -> bool {
    task.observed.health == Health::Healthy && task.observed.last_status == TaskStatus::Running
}
