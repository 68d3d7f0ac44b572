//! Applies agents' task reports, which update the observed state of tasks.
//!
//! A report may arrive twice, late, or after the task was purged. A report that is not newer than the stored one is
//! silently dropped, and a STOPPED task stays STOPPED.

use std::sync::Arc;

use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::TaskReport;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::image_health;
use berth_types::ecs::quota::Usage;
use berth_types::ecs::room::LEVEL;
use berth_types::ecs::task::{DesiredStatus, Health, Observed, Stop, StopCode, Task, TaskStatus};

use super::{queue, restart, rollout, room};
use crate::apply::{Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Outcome, Reply};
use crate::state::EndedResource;

pub(crate) fn report(context: &mut Context<'_>, instance: InstanceId, reports: &[TaskReport]) -> Reply {
    if context.state.instance(instance).is_none() {
        return Err(gone("container instance", instance));
    }

    let mut is_applied = false;
    let mut effect = InstanceEffect::default();
    for report in reports {
        is_applied |= observe(context, instance, report, &mut effect);
    }

    if effect.has_changed
        && let Some(known) = context.state.instance(instance).cloned()
    {
        context.instance_changed(instance, known.cluster.clone(), effect.offers_more);
        if known.placement_status() == InstanceStatus::Draining {
            // Daemon tasks stop last on a draining instance, so their services need to plan again.
            context.wake_daemons(&known.cluster);
        }
    }
    if is_applied { Ok(Outcome::Applied) } else { UNCHANGED }
}

/// The combined effect of a batch of task reports on their instance.
#[derive(Default)]
struct InstanceEffect {
    /// Whether a task's status has changed, or it has freed resources.
    has_changed: bool,
    /// Whether a task that could not be placed may fit now.
    offers_more: bool,
}

/// Applies one task's report. Returns false if the report is dropped.
fn observe(
    context: &mut Context<'_>,
    instance: InstanceId,
    report: &TaskReport,
    instance_effect: &mut InstanceEffect,
) -> bool {
    let Some(known) = context.state.task(report.task).cloned() else { return false };
    let newer = report.observed.report_version > known.observed.report_version;
    if known.instance != instance || known.is_stopped() || !newer {
        return false;
    }

    let mut task = (*known).clone();
    task.observed = merged(&known, &report.observed, context.now);
    drop_fields_above_level(&mut task.observed, context.shared.level);
    if queue::retry(context, &known, &task.observed) {
        return true;
    }

    // A job that has failed on several hosts also names its first failure.
    if known.observed.stop.is_none()
        && let Some(first) = known.scheduling.failed_starts.first()
        && let Some(stop) = &mut task.observed.stop
        && stop.code == StopCode::TaskFailedToStart
        && stop.reason != first.reason
    {
        stop.reason = format!("{} (earlier, on {}: {})", stop.reason, first.host, first.reason).into();
    }

    let definition = context.state.task_definition(&task.definition).cloned();
    task.held = match &definition {
        Some(definition) => known.held_after(&definition.facts, &task.observed),
        None => berth_types::ecs::resource::Requirements::default(),
    };
    room::note_report(context, &known, &mut task);
    task.version += 1;
    if task.is_stopped() && task.stop_reason().is_none() {
        task.observed.stop = Some(default_stop_reason(&task.observed, context.now));
    }

    update_instance_usage(context, &known, &task, instance_effect);
    // Other tasks may be waiting for a critical daemon, so they may become placeable when a daemon task starts running.
    instance_effect.offers_more |=
        task.definition.family.daemon().is_some() && task.is_running() && !known.is_running();
    if task.unhealthy_at.is_some() && rollout::is_healthy_again(&task) {
        task.unhealthy_at = None;
    }

    restart::record_exit(context, &known, &task);
    record_transition(context, &known, &task);
    record_image_health(context, &task);
    rollout::record_phases(context, &known, &task);
    crate::volume::apply::mark_as_used(context, &task);
    rollout::pin_images(context, &task, definition.as_deref());

    if task.is_stopped() {
        task.desired = DesiredStatus::Stopped;
        context.state.update_usage(&known, Usage::remove_task);
        instance_effect.offers_more |= context.state.quotas.contains_key(&task.cluster);
        context.manifest_changed(instance);
        context.ended(EndedResource::Task(task.id));
    }
    context.task_changed(&task);
    context.state.tasks.insert(task.id, Arc::new(task));
    true
}

/// Removes what the feature level does not store yet, so that older controllers reach the same state.
fn drop_fields_above_level(observed: &mut Observed, level: u32) {
    if level < image_health::LEVEL {
        observed.image_health = None;
    }
    for container in &mut observed.containers {
        if level < berth_types::ecs::diagnosis::LEVEL {
            container.evidence = None;
        }
        if level < berth_types::project::SETTINGS_LEVEL
            && let Some(evidence) = &mut container.evidence
        {
            evidence.left_volumes_unchanged = false;
        }
    }
}

/// Merges a report into a task's observed state, without moving the status backwards or losing known fields. Host
/// clocks may be wrong, so start and stop times are clamped between the task's creation and `now`.
fn merged(task: &Task, seen: &Observed, now: Timestamp) -> Observed {
    let known = &task.observed;
    let within = |at: Timestamp| at.max(task.created_at).min(now);
    let mut merged = seen.clone();
    merged.last_status = seen.last_status.max(known.last_status);
    merged.pull_started_at = seen.pull_started_at.or(known.pull_started_at);
    merged.pull_stopped_at = seen.pull_stopped_at.or(known.pull_stopped_at);
    merged.started_at = known.started_at.or_else(|| seen.started_at.map(within));
    merged.stopping_at = seen.stopping_at.or(known.stopping_at);
    merged.execution_stopped_at = seen.execution_stopped_at.or(known.execution_stopped_at);
    merged.address = seen.address.or(known.address);
    merged.stop = known.stop.clone().or_else(|| seen.stop.clone());
    if merged.last_status == TaskStatus::Running {
        merged.started_at.get_or_insert(now);
    }
    merged.stopped_at =
        (merged.last_status == TaskStatus::Stopped).then(|| seen.stopped_at.map_or(now, within));
    merged
}

/// Returns the default stop reason for a task whose agent reported none.
fn default_stop_reason(observed: &Observed, now: Timestamp) -> Stop {
    let (code, reason) = match observed.started_at {
        Some(_) => (StopCode::EssentialContainerExited, "Essential container in task exited"),
        None => (StopCode::TaskFailedToStart, "Task failed to start"),
    };
    Stop { code, reason: Arc::from(reason), at: now }
}

fn update_instance_usage(
    context: &mut Context<'_>,
    before: &Task,
    after: &Task,
    instance_effect: &mut InstanceEffect,
) {
    let Some(instance) = context.state.instances.get_mut(&before.instance) else { return };
    let instance = Arc::make_mut(instance);
    instance.held.subtract(&before.held);
    instance.held.add(&after.held);
    update_task_counts(instance, before.observed.last_status, after.observed.last_status);
    instance.version += 1;

    let offers_more = after.held.cpu_units < before.held.cpu_units
        || after.held.memory_mib < before.held.memory_mib
        || after.held.gpus < before.held.gpus
        || after.held.disk_mib < before.held.disk_mib
        || after.held.tcp_ports.len() < before.held.tcp_ports.len()
        || after.held.udp_ports.len() < before.held.udp_ports.len();
    instance_effect.has_changed |= offers_more || before.observed.last_status != after.observed.last_status;
    instance_effect.offers_more |= offers_more;
}

/// Updates an instance's running and pending task counts for a task's status change.
pub(super) fn update_task_counts(instance: &mut ContainerInstance, before: TaskStatus, after: TaskStatus) {
    let running = |status| u32::from(status == TaskStatus::Running);
    let pending = |status| u32::from(status < TaskStatus::Running);
    instance.running_count = instance.running_count + running(after) - running(before);
    instance.pending_count = instance.pending_count + pending(after) - pending(before);
}

fn record_image_health(context: &mut Context<'_>, task: &Task) {
    if task.observed.image_health != Some(Health::Healthy) {
        return;
    }
    let Some(key) = task.service() else { return };
    if context.state.service(&key).is_some_and(|service| !service.records.has_passed_image_check)
        && let Ok(service) = context.service_mut(&key)
    {
        service.records.has_passed_image_check = true;
        context.changed(Change::Service(key));
    }
}

fn record_transition(context: &mut Context<'_>, before: &Task, after: &Task) {
    let status = after.observed.last_status;
    if status == before.observed.last_status {
        return;
    }

    let service = after.service();
    if status == TaskStatus::Running {
        let message = format!("task {} is RUNNING on {}", after.id, after.instance);
        context.record_event(&after.cluster, service.as_ref(), "task", after.id.to_string(), message);
        rollout::record_running(context, after);
    }
    if status == TaskStatus::Stopped {
        let reason = after.stop_reason().map_or("", |stop| &stop.reason);
        let message = format!("task {} is STOPPED: {reason}", after.id);
        context.record_event(&after.cluster, service.as_ref(), "task", after.id.to_string(), message);
        if context.shared.level >= LEVEL && after.was_ended_by_host() {
            super::backoff::end_in(context, &after.cluster);
        } else if before.desired == DesiredStatus::Running && !restart::has_completed(context.state, after) {
            rollout::record_crash(context, after);
        }
    }
}
