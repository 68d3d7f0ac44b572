//! Applies commands that add tasks to a cluster's queue, and that place queued tasks on instances.
//!
//! A task that is stopped while it is queued becomes STOPPED at once, because no agent has been sent it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::task::{add, check_queue_limit, enqueue, placement_obstacles};
use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::command::{Outcome, RejectedTask, Rejection, Reply};
use crate::core::error::ApiError;
use crate::core::id::TaskId;
use crate::core::limits::TASKS_PER_COMMAND;
use crate::ecs::command::{PlaceTasks, QueueTasks, QueuedPlacement};
use crate::ecs::placement::rejection::Reason;
use crate::ecs::task::Task;
use crate::ecs::view::capacity_provider::rules_of;
use crate::ecs::view::fit::Conditions;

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
    new.into_iter().for_each(|task| enqueue(context, task));
    APPLIED
}

pub(crate) fn place(context: &mut Context<'_>, place: &PlaceTasks) -> Reply {
    if place.placings.len() > TASKS_PER_COMMAND {
        return Err(Rejection::Malformed(format!("{} tasks in one command", place.placings.len())));
    }
    let mut refused = Vec::new();
    for placing in &place.placings {
        let Some(task) = placed(context, placing) else { continue };
        let definition = context.state.task_definition(&task.definition).cloned();
        let rules = rules_of(&task, context.state).into_owned();
        let service = task.service().and_then(|key| context.state.service(&key)).map(AsRef::as_ref);
        let conditions = definition.as_ref().map(|known| {
            let facts = &known.facts;
            Conditions::new(facts, &rules.constraints).in_state(context.state, &task.cluster, service, facts)
        });
        let reasons = placement_obstacles(context.state, &task, conditions.as_ref());
        if reasons.is_empty() {
            context.state.remove_task(task.id);
            add(context, &task);
            continue;
        }
        let shortages = reasons.iter().filter_map(Reason::shortage).collect();
        refused.push(RejectedTask { task: task.id, instance: task.instance, shortages, reasons });
    }
    claim(context, place.claim);
    Ok(Outcome::Started { refused })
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

/// Returns a copy of a queued task with its placement applied, or `None` if the task has left the queue.
fn placed(context: &Context<'_>, queued_placement: &QueuedPlacement) -> Option<Task> {
    let known = context.state.task(queued_placement.task).filter(|task| task.is_queued())?;
    let mut task = (**known).clone();
    task.instance = queued_placement.instance;
    task.scheduling.gpu_ids.clone_from(&queued_placement.gpu_ids);
    task.scheduling.decision.clone_from(&queued_placement.decision);
    task.version += 1;
    Some(task)
}
