//! Applies commands that start and stop tasks, which set their desired state.

use std::sync::Arc;

use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, InstanceId, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::ecs::boot::Phase;
use berth_types::ecs::capacity_provider::is_custom;
use berth_types::ecs::command::{StartTasks, StopTasks, TaskNote, TaskProtection};
use berth_types::ecs::limits::{QUEUED_TASKS, TASK_NOTE_BYTES, TASKS_PER_EVENT};
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::quota::Usage;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::room::HEIR_LEVEL;
use berth_types::ecs::task::{DesiredStatus, Observed, Stop, StopCode, Task, TaskStatus};
use berth_types::project::PLANNED_STOP_LEVEL;

use super::{promise, quarantine, rollout, room, service};
use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::command::{Outcome, RejectedTask, Rejection, Reply};
use crate::ec2::view::{network, vpc};
use crate::ecs::view::capacity_provider::rules_of;
use crate::ecs::view::fit::Conditions;
use crate::ecs::view::placement::obstacles_under;
use crate::ecs::view::{heir, planned_stop};
use crate::state::{EndedResource, State};

/// Records an event about an action in a task, such as an exec session. Fails if the task has been purged from the
/// state.
pub(crate) fn record_note(context: &mut Context<'_>, note: &TaskNote) -> Reply {
    if note.message.len() > TASK_NOTE_BYTES {
        return Err(Rejection::Malformed(format!("a note of {} bytes", note.message.len())));
    }
    let task = context.state.task(note.task).cloned().ok_or_else(|| gone("task", note.task))?;
    let service = task.service();
    context.record_event(
        &task.cluster,
        service.as_ref(),
        "task",
        note.task.to_string(),
        note.message.clone(),
    );
    APPLIED
}

pub(crate) fn start(context: &mut Context<'_>, start: &StartTasks) -> Reply {
    if start.tasks.len() > TASKS_PER_COMMAND {
        return Err(Rejection::Malformed(format!("{} tasks in one command", start.tasks.len())));
    }
    let wanted_by = start.service.as_ref().map(|(key, _)| key);
    if let Some(task) = start.tasks.iter().find(|task| task.service().as_ref() != wanted_by) {
        return Err(Rejection::Malformed(format!("{} is not a task of {wanted_by:?}", task.id)));
    }
    service::check_current(context, start.service.as_ref())?;
    if let Some(first) = start.tasks.iter().find(|task| task.scheduling.queue.is_some()) {
        if context.state.active_cluster(&first.cluster).is_none() {
            return Err(ApiError::cluster_not_found().into());
        }
        let unplaced = start.tasks.iter().filter(|task| !task.is_placed()).count();
        if unplaced > 0 {
            check_queue_limit(context.state, &first.cluster, unplaced)?;
        }
    }

    let mut refused = Vec::new();
    let mut started: Vec<TaskId> = Vec::new();
    let alike = |task: &Task, next: &Task| {
        task.definition == next.definition
            && task.scheduling.rules == next.scheduling.rules
            && task.pool() == next.pool()
    };
    for tasks in start.tasks.chunk_by(alike) {
        start_batch(context, tasks, &mut started, &mut refused);
    }

    if !started.is_empty()
        && let Some((key, _)) = &start.service
    {
        let mut is_daemon = false;
        if let Ok(service) = context.service_mut(key) {
            service.steady = false;
            is_daemon = service.is_daemon();
        }
        if is_daemon {
            // Other tasks may be waiting for the daemon to be placed first, so announce that these instances can now
            // accept them.
            for task in start.tasks.iter().filter(|task| started.contains(&task.id)) {
                context.instance_changed(task.instance, task.cluster.clone(), true);
            }
        }

        let is_standby = start.tasks.iter().all(|task| task.scheduling.is_standby);
        let verb = if is_standby { "begun to prepare" } else { "started" };
        let message = tasks_event(key.name.as_str(), verb, "", &started);
        service::record_event(context, key, &message);
    }
    Ok(Outcome::Started { refused })
}

/// Starts tasks that share one task definition and one set of placement rules.
fn start_batch(
    context: &mut Context<'_>,
    tasks: &[Task],
    started: &mut Vec<TaskId>,
    refused: &mut Vec<RejectedTask>,
) {
    let Some(first) = tasks.first() else { return };
    let definition = context.state.task_definition(&first.definition).cloned();
    let service = first.service().and_then(|key| context.state.service(&key)).map(AsRef::as_ref);
    let constraints = match service {
        // Use only the service's own constraints here, because controllers below feature level 15 check only those.
        Some(service) if first.pool().is_none() && !is_custom(&service.spec.capacity_provider_strategy) => {
            service.placement.constraints.clone()
        }
        Some(_) | None => rules_of(first, context.state).constraints.clone(),
    };
    let mut conditions = definition.as_ref().map(|definition| {
        let facts = &definition.facts;
        Conditions::new(facts, &constraints).in_state(context.state, &first.cluster, service, facts)
    });

    for task in tasks {
        if context.state.tasks.contains_key(&task.id) {
            continue;
        }

        let predecessor = task.scheduling.predecessor.and_then(|id| context.state.task(id));
        let mut leaving = Vec::from_iter(predecessor.map(AsRef::as_ref));
        if task.scheduling.is_standby && context.shared.level >= HEIR_LEVEL {
            leaving.extend(heir::awaited_by(context.state, task));
        }
        let reasons = obstacles_under(context.state, task, &leaving, conditions.as_ref());
        if reasons.is_empty() {
            started.push(task.id);
            if let Some(conditions) = &mut conditions {
                conditions.placed_on(task.instance);
            }
            add(context, task);
            continue;
        }

        // A task that may wait goes into the queue if its room has been taken since it was planned.
        if task.scheduling.queue.is_some() && definition.is_some() {
            started.push(task.id);
            enqueue(context, task);
            continue;
        }

        let shortages = reasons.iter().filter_map(Reason::shortage).collect();
        refused.push(RejectedTask { task: task.id, instance: task.instance, shortages, reasons });
    }
}

/// Stores a task that has passed the checks of placement, and reserves its room on its instance.
pub(super) fn add(context: &mut Context<'_>, task: &Task) {
    let mut task = task.clone();
    task.desired = DesiredStatus::Running;
    task.stop = None;
    task.observed = Observed::default();

    if task.scheduling.is_standby {
        task.held = Requirements::default();
        task.observed.last_status = TaskStatus::Provisioning;
        room::keep(context, &task);
    } else {
        task.held = task.needs.clone();
        crate::volume::apply::attach(context, &mut task);
        attach_to_subnet(context.state, &mut task);
        room::take(context, &task);
    }

    if let Some(instance) = context.state.instances.get_mut(&task.instance) {
        let instance = Arc::make_mut(instance);
        instance.held.add(&task.held);
        instance.pending_count += 1;
        instance.version += 1;
    }

    context.manifest_changed(task.instance);
    context.task_changed(&task);
    let verb = if task.scheduling.is_standby { "is being prepared" } else { "was placed" };
    let message = format!("task {} of {} {verb} on {}", task.id, task.definition, task.instance);
    context.record_event(&task.cluster, task.service().as_ref(), "task", task.id.to_string(), message);
    context.state.put_task(task);
}

/// Records the task's subnet and address. Outside the default VPC, a task without security groups joins its VPC's
/// default group.
fn attach_to_subnet(state: &State, task: &mut Task) {
    task.scheduling.interface = network::interface(state, task).map(Arc::new);
    if let Some(interface) = &task.scheduling.interface
        && !interface.vpc_id.is_empty()
        && let Some(membership) = &mut task.network
        && membership.security_groups.is_empty()
    {
        Arc::make_mut(membership).security_groups.push(vpc::default_group(state, &interface.vpc_id));
    }
}

/// Returns an error if `more` additional tasks would exceed the limit of the cluster's queue.
pub(super) fn check_queue_limit(state: &State, cluster: &ClusterName, more: usize) -> Result<(), Rejection> {
    let waiting = state.queued_in(cluster).count();
    if waiting + more <= QUEUED_TASKS {
        return Ok(());
    }
    let message = format!("The queue of cluster {cluster} has {waiting} tasks; the limit is {QUEUED_TASKS}.");
    Err(ApiError::new(Exception::LimitExceeded, message).into())
}

/// Adds a task to its cluster's queue, where it waits for an instance.
pub(super) fn enqueue(context: &mut Context<'_>, task: &Task) {
    let observed = Observed { last_status: TaskStatus::Provisioning, ..Observed::default() };
    let mut queued = Task {
        instance: InstanceId::UNPLACED,
        held: Requirements::default(),
        desired: DesiredStatus::Running,
        stop: None,
        observed,
        ..task.clone()
    };
    if task.is_placed() {
        queued.scheduling.decision = None;
        queued.scheduling.gpu_ids = Vec::new();
    }

    context.task_changed(&queued);
    let message = format!("task {} of {} waits for a place", task.id, task.definition);
    context.record_event(&task.cluster, task.service().as_ref(), "task", task.id.to_string(), message);
    context.state.put_task(queued);
}

pub(crate) fn stop(context: &mut Context<'_>, stop: &StopTasks) -> Reply {
    service::check_current(context, stop.service.as_ref())?;
    let reason: Arc<str> = Arc::from(stop.reason.as_str());
    let owner = stop.service.as_ref().and_then(|(key, _)| context.state.service(key));
    let shares_volumes = owner.is_some_and(|service| service.settings.shares_volumes);

    let mut stopped = Vec::new();
    for id in &stop.tasks {
        let can_stop = |task: &Arc<Task>| {
            let is_theirs = stop.service.as_ref().is_none_or(|(key, _)| task.service().as_ref() == Some(key));
            is_theirs && task.desired == DesiredStatus::Running && !task.is_stopped()
        };
        if !context.state.task(*id).is_some_and(can_stop) {
            continue;
        }

        promise::announce_stop(context, *id);
        let reason = quarantine::on_stop(context, *id).unwrap_or_else(|| Arc::clone(&reason));
        let is_planned = context.shared.level >= PLANNED_STOP_LEVEL
            && context
                .state
                .task(*id)
                .is_some_and(|task| planned_stop::is_planned(context.state, task, stop.code));
        let Some(task) = context.state.tasks.get_mut(id) else { continue };
        let task = Arc::make_mut(task);
        let why = Stop { code: stop.code, reason: Arc::clone(&reason), at: context.now };
        task.desired = DesiredStatus::Stopped;
        task.stop = Some(why.clone());
        task.scheduling.shares_volumes = shares_volumes;
        task.scheduling.is_planned_stop = is_planned;
        task.version += 1;
        let task = task.clone();

        stopped.push(*id);
        context.manifest_changed(task.instance);
        context.task_changed(&task);
        let message = format!("task {id} is to stop: {reason}");
        context.record_event(&task.cluster, task.service().as_ref(), "task", id.to_string(), message);
        if !task.is_placed() {
            // No agent has a queued task, so none would report its stop.
            force_stopped(context, *id, &why);
            if stop.code == StopCode::TaskFailedToStart {
                rollout::record_crash(context, &task);
            }
        }
    }

    if stopped.is_empty() {
        return UNCHANGED;
    }
    if let Some((key, _)) = &stop.service {
        let message = tasks_event(key.name.as_str(), "stopped", "running ", &stopped);
        service::record_event(context, key, &message);
    }
    APPLIED
}

pub(crate) fn require_running(context: &Context<'_>, tasks: &[TaskId]) -> Reply {
    let state = &*context.state;
    // A reboot decides on the stops of its host's tasks a moment before their planners make them.
    let is_about_to_stop = |task: &Task| {
        context.shared.level >= HEIR_LEVEL
            && state.instance(task.instance).is_some_and(|host| host.boot.has_reached(Phase::Stopping))
    };
    let keeps_running =
        |id: TaskId| state.task(id).is_some_and(|task| task.is_running() && !is_about_to_stop(task));
    match tasks.iter().find(|id| !keeps_running(**id)) {
        Some(id) => Err(gone("running task", id)),
        None => UNCHANGED,
    }
}

/// Formats a service event such as `(service web) has started 2 tasks: (task A) (task B).` Source: ECS service event
/// messages.
pub(super) fn tasks_event(service: &str, verb: &str, kind: &str, tasks: &[TaskId]) -> String {
    let listed = tasks.iter().take(TASKS_PER_EVENT);
    let mut list: Vec<String> = listed.map(|id| format!("(task {id})")).collect();
    if tasks.len() > list.len() {
        list.push(format!("and {} more", tasks.len() - list.len()));
    }
    format!("(service {service}) has {verb} {} {kind}tasks: {}.", tasks.len(), list.join(" "))
}

/// Marks a task as STOPPED and frees its resources, when no agent will ever report on it again.
pub(super) fn force_stopped(context: &mut Context<'_>, id: TaskId, stop: &Stop) {
    if let Some(known) = context.state.task(id).cloned() {
        context.state.update_usage(&known, Usage::remove_task);
    }
    let Some(task) = context.state.tasks.get_mut(&id) else { return };
    let task = Arc::make_mut(task);
    if task.observed.last_status == TaskStatus::Stopped {
        return;
    }

    let was = task.observed.last_status;
    task.desired = DesiredStatus::Stopped;
    task.stop.get_or_insert_with(|| stop.clone());
    task.observed.last_status = TaskStatus::Stopped;
    task.observed.stopped_at = Some(context.now);
    task.version += 1;
    let freed = std::mem::take(&mut task.held);
    let task = task.clone();

    if let Some(instance) = context.state.instances.get_mut(&task.instance) {
        let instance = Arc::make_mut(instance);
        instance.held.subtract(&freed);
        super::report::update_task_counts(instance, was, TaskStatus::Stopped);
    }
    context.state.index.leave_queue(&task);
    context.ended(EndedResource::Task(id));
    context.task_changed(&task);
}

/// Sets or clears the scale-in protection of tasks. Tasks that have been purged in the meantime are skipped.
pub(crate) fn protect(context: &mut Context<'_>, protection: &TaskProtection) -> Reply {
    for id in &protection.tasks {
        let Some(task) = context.state.task(*id).cloned() else { continue };
        match protection.until {
            Some(until) => context.state.protections.insert(*id, until),
            None => context.state.protections.remove(id),
        };
        // Wake the task's service, which may be waiting for the task's scale-in protection to end.
        context.task_changed(&task);
        if let Some(task) = context.state.tasks.get_mut(id) {
            Arc::make_mut(task).version += 1;
        }
    }
    APPLIED
}
