//! Applies commands that add tasks to a cluster's queue, and that place queued tasks on instances.
//!
//! A task that is stopped while it is queued becomes STOPPED at once, because no agent has been sent it.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::error::ApiError;
use berth_types::core::id::TaskId;
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::ecs::command::{PlaceTasks, QueueTasks, QueuedPlacement};
use berth_types::ecs::limits::START_ATTEMPTS;
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::room;
use berth_types::ecs::task::{DesiredStatus, FailedStart, Observed, StopCode, Task, TaskStatus};

use super::report::update_task_counts;
use super::service;
use super::task::{add, check_queue_limit, enqueue, tasks_event};
use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::command::{Outcome, RejectedTask, Rejection, Reply};
use crate::ecs::view::placement::{obstacles, untried_hosts};

pub(crate) fn queue(context: &mut Context<'_>, queue: &QueueTasks) -> Reply {
    let cluster = &queue.cluster;
    if queue.tasks.len() > TASKS_PER_COMMAND {
        return Err(Rejection::Malformed(format!("{} tasks in one command", queue.tasks.len())));
    }
    if context.state.active_cluster(cluster).is_none() {
        return Err(ApiError::cluster_not_found().into());
    }
    let may_wait =
        |task: &Task| task.cluster == *cluster && task.service().is_none() && task.scheduling.queue.is_some();
    if let Some(task) = queue.tasks.iter().find(|task| !may_wait(task)) {
        return Err(Rejection::Malformed(format!("{} is no task that may wait in {cluster}", task.id)));
    }
    if let Some(task) =
        queue.tasks.iter().find(|task| context.state.task_definition(&task.definition).is_none())
    {
        return Err(gone("task definition", &task.definition));
    }

    let mut ids = BTreeSet::new();
    let is_new = |task: &&Task| context.state.task(task.id).is_none() && ids.insert(task.id);
    let new: Vec<&Task> = queue.tasks.iter().filter(is_new).collect();
    check_queue_limit(context.state, cluster, new.len())?;
    if new.is_empty() {
        return UNCHANGED;
    }
    for task in new {
        enqueue(context, task);
    }
    APPLIED
}

pub(crate) fn place(context: &mut Context<'_>, place: &PlaceTasks) -> Reply {
    if place.placings.len() > TASKS_PER_COMMAND {
        return Err(Rejection::Malformed(format!("{} tasks in one command", place.placings.len())));
    }

    let mut refused = Vec::new();
    for placing in &place.placings {
        let Some(task) = placed(context, placing) else { continue };
        let reasons = obstacles(context.state, &task, &[]);
        if reasons.is_empty() {
            context.state.remove_task(task.id);
            if task.scheduling.is_standby {
                end_standby(context, task);
            } else {
                add(context, &task);
            }
            continue;
        }
        let shortages = reasons.iter().filter_map(Reason::shortage).collect();
        refused.push(RejectedTask { task: task.id, instance: task.instance, shortages, reasons });
    }

    claim(context, place.claim);
    Ok(Outcome::Started { refused })
}

/// Gives a standby task its resources, volumes and address. Its observed state stays, because its agent does not report
/// that again. After a restore of the controllers from a backup, the task may even be running already.
fn end_standby(context: &mut Context<'_>, mut task: Task) {
    leave_host(context, &task);
    task.scheduling.is_standby = false;
    add(context, &task);
    if let Some(key) = task.service() {
        service::record_event(context, &key, &tasks_event(key.name.as_str(), "started", "", &[task.id]));
    }

    let last_status = task.observed.last_status.max(TaskStatus::Pending);
    if let Some(host) = context.state.instances.get_mut(&task.instance) {
        update_task_counts(Arc::make_mut(host), TaskStatus::Pending, last_status);
    }
    if let Some(stored) = context.state.tasks.get_mut(&task.id) {
        Arc::make_mut(stored).observed = Observed { last_status, ..task.observed };
    }
}

/// Returns a job to the queue if it failed before any container ran, and another host could run it. Returns whether the
/// report is dealt with. Reports that such a job is stopping are dropped, so that no client takes it for finished.
pub(super) fn retry(context: &mut Context<'_>, known: &Task, observed: &Observed) -> bool {
    let Some(stop) = observed.stop.as_ref().filter(|stop| stop.code == StopCode::TaskFailedToStart) else {
        return false;
    };
    let may_retry = context.shared.level >= room::LEVEL
        && known.deployment().is_none()
        && known.scheduling.queue.is_some()
        && known.scheduling.volumes.is_empty()
        && known.scheduling.failed_starts.len() + 1 < START_ATTEMPTS
        && known.shown_desired() == DesiredStatus::Running
        && !known.observed.has_run()
        && !observed.has_run()
        && untried_hosts(context.state, known).iter().any(|host| host.id != known.instance);

    if may_retry && observed.last_status == TaskStatus::Stopped {
        let message = format!("task {} failed to start on {}: {}", known.id, known.instance, stop.reason);
        context.record_event(&known.cluster, None, "task", known.id.to_string(), message);
        leave_host(context, known);
        context.state.remove_task(known.id);

        let mut task = Task { version: known.version + 1, ..known.clone() };
        task.scheduling.interface = None;
        let failure = FailedStart { host: known.instance, reason: Arc::clone(&stop.reason), at: context.now };
        task.scheduling.failed_starts.push(failure);
        enqueue(context, &task);
    }
    may_retry
}

/// Takes a task out of its host's counts.
fn leave_host(context: &mut Context<'_>, task: &Task) {
    let Some(host) = context.state.instances.get_mut(&task.instance).map(Arc::make_mut) else { return };
    host.held.subtract(&task.held);
    update_task_counts(host, task.observed.last_status, TaskStatus::Stopped);
    host.version += 1;
    let cluster = host.cluster.clone();
    context.manifest_changed(task.instance);
    context.instance_changed(task.instance, cluster, !task.held.is_empty());
}

/// Records that instances are reserved for a queued task.
fn claim(context: &mut Context<'_>, claim: Option<TaskId>) {
    let now = context.now;
    let Some(known) = claim.and_then(|id| context.state.tasks.get_mut(&id)) else { return };
    if !known.is_queued() {
        return;
    }
    let task = Arc::make_mut(known);
    if let Some(queue) = &mut task.scheduling.queue {
        queue.claimed_at.get_or_insert(now);
    }
    task.version += 1;
    let task = task.clone();
    context.task_changed(&task);
}

/// Returns a copy of a queued or standby task with its placement applied, or `None` if the task waits no longer.
fn placed(context: &Context<'_>, queued_placement: &QueuedPlacement) -> Option<Task> {
    let known = context.state.task(queued_placement.task).filter(|task| {
        let is_untried =
            task.scheduling.failed_starts.iter().all(|failure| failure.host != queued_placement.instance);
        (task.is_queued() && is_untried)
            || (task.is_standing_by() && task.instance == queued_placement.instance)
    })?;

    let mut task = (**known).clone();
    task.instance = queued_placement.instance;
    task.scheduling.gpu_ids.clone_from(&queued_placement.gpu_ids);
    task.scheduling.decision.clone_from(&queued_placement.decision);
    task.version += 1;
    Some(task)
}
