//! Promises room to tasks that are not placed yet, in the log entry that asks other tasks to leave it
//! (docs/design/placement.md).

use std::sync::Arc;

use berth_types::core::id::{ServiceKey, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::resource::fits;
use berth_types::ecs::room::{HEIR_LEVEL, Heir, KeptRoom, MakeRoom, purpose};
use berth_types::ecs::task::DesiredStatus;

use super::{service, task};
use crate::apply::{APPLIED, Context, UNCHANGED};
use crate::change::Change;
use crate::command::Reply;
use crate::ecs::view::placement::obstacles;
use crate::ecs::view::{heir, kept_room};
use crate::state::State;

pub(crate) fn make(context: &mut Context<'_>, command: &MakeRoom) -> Reply {
    if !is_current(context.state, command) {
        return UNCHANGED;
    }

    let (key, _) = &command.service;
    let kept = &command.kept;
    let leaving = kept_room::leaving(kept);

    // The room that is kept for the tasks that leave goes to the new promise.
    let owners: Vec<_> = kept_room::on(context.state, Some(kept.host))
        .iter()
        .filter(|room| leaving.contains(&room.entry.task))
        .map(|room| (room.service.key.clone(), room.entry.task))
        .collect();
    for (owner, task) in owners {
        withdraw(context, &owner, task)?;
    }
    context.state.kept_room.entry(key.clone()).or_default().push_back(kept.clone());
    context.changed(Change::Service(key.clone()));

    let heir = Arc::new(Heir { service: key.clone(), task: kept.task });
    if context.shared.level >= HEIR_LEVEL {
        for id in leaving {
            ask_to_leave(context, *id, &heir);
        }
    }
    for start in &command.moves {
        for id in start.tasks.iter().filter_map(|task| task.scheduling.replaces) {
            announce(context, "moved", id, &heir);
        }
        task::start(context, start)?;
    }
    for stop in &command.stops {
        for id in &stop.tasks {
            announce(context, "stopped", *id, &heir);
        }
        task::stop(context, stop)?;
        if let Some((owner, _)) = &stop.service {
            context.service_mut(owner)?.steady = false;
        }
    }
    for job in &command.reruns {
        task::enqueue(context, job);
    }
    APPLIED
}

/// Tells both services that a task which is about to be stopped gives way to its heir, if it does.
pub(super) fn announce_stop(context: &mut Context<'_>, id: TaskId) {
    let Some(task) = context.state.task(id).filter(|task| heir::is_displaced(context.state, task)).cloned()
    else {
        return;
    };
    if let Some(heir) = &task.scheduling.heir {
        announce(context, "stopped", id, heir);
    }
    if let Some(owner) = task.service().and_then(|key| context.service_mut(&key).ok()) {
        owner.steady = false;
    }
}

fn announce(context: &mut Context<'_>, verb: &str, id: TaskId, heir: &Heir) {
    let Some(owner) = context.state.task(id).map(|task| task.service()) else { return };
    let of_owner = owner.as_ref().map(|key| format!(" of (service {})", key.name)).unwrap_or_default();
    let message = format!("(task {id}){of_owner} is being {verb} {}.", purpose(&heir.service, heir.task));
    if let Some(owner) = &owner {
        service::record_event(context, owner, &message);
    }
    service::record_event(context, &heir.service, &message);
}

/// A task that already leaves for an earlier promise keeps that heir.
fn ask_to_leave(context: &mut Context<'_>, id: TaskId, heir: &Arc<Heir>) {
    let state = &mut *context.state;
    let is_free = state.task(id).is_some_and(|task| !task.is_stopped() && heir::of(state, task).is_none());
    if !is_free {
        return;
    }

    let Some(task) = state.tasks.get_mut(&id) else { return };
    Arc::make_mut(task).scheduling.heir = Some(Arc::clone(heir));
    if let Some(owner) = task.service() {
        context.changed(Change::Service(owner));
    }
}

pub(crate) fn withdraw(context: &mut Context<'_>, service: &ServiceKey, task: TaskId) -> Reply {
    let Some(entries) = context.state.kept_room.get_mut(service) else { return UNCHANGED };
    let Some(at) = entries.iter().position(|entry| entry.task == task) else { return UNCHANGED };
    let host = entries.remove(at).host;
    context.changed(Change::Service(service.clone()));
    if let Some(instance) = context.state.instance(host) {
        context.instance_changed(host, instance.cluster.clone(), true);
    }
    APPLIED
}

/// Checks everything that could make a part of the command fail, or make tasks leave in vain.
fn is_current(state: &State, command: &MakeRoom) -> bool {
    let (key, _) = &command.service;
    let moved = command.moves.iter().filter_map(|start| start.service.as_ref());
    let stopped = command.stops.iter().filter_map(|stop| stop.service.as_ref());
    let are_services_unchanged = moved
        .chain(stopped)
        .chain([&command.service])
        .all(|(key, generation)| state.service(key).is_some_and(|service| service.generation == *generation));

    are_services_unchanged
        && kept_room::promised_to(state, key).count() < kept_room::unplaced_tasks(state, key)
        && kept_room::promised_to(state, key).all(|entry| entry.task != command.kept.task)
        && command.relied_on.iter().all(|id| state.task(*id).is_some_and(|task| task.is_running()))
        && command.stops.iter().flat_map(|stop| &stop.tasks).all(|id| is_wanted(state, *id))
        && command.reruns.iter().all(|job| state.task(job.id).is_none())
        && command.moves.iter().all(|start| can_move(state, start))
        && will_fit(state, &command.kept)
}

fn is_wanted(state: &State, id: TaskId) -> bool {
    state.task(id).is_some_and(|task| task.shown_desired() == DesiredStatus::Running)
}

/// Returns whether every task of `start` can start at once, and replaces one that should still run.
fn can_move(state: &State, start: &StartTasks) -> bool {
    let owner = start.service.as_ref().map(|(key, _)| key);
    start.tasks.len() <= TASKS_PER_COMMAND
        && start.tasks.iter().all(|task| {
            task.service().as_ref() == owner
                && task.scheduling.queue.is_none()
                && task.scheduling.replaces.is_some_and(|id| is_wanted(state, id))
                && obstacles(state, task, &[]).is_empty()
        })
}

/// Returns whether the promised room is free once the tasks that it names have left.
fn will_fit(state: &State, kept: &KeptRoom) -> bool {
    let Some(host) = state.instance(kept.host) else { return false };
    let Some(promise) = &kept.promise else { return false };
    fits(&kept.room, &host.capacity, &kept_room::taken_after(state, host, &promise.leaving)).is_ok()
}
