//! Records the room that services keep. The log entry that frees a task's resources also keeps them for its service, so
//! that no planner ever sees them as free.

use std::collections::BTreeSet;

use berth_types::core::id::{InstanceId, ServiceKey};
use berth_types::ecs::resource::fits;
use berth_types::ecs::room::{HEIR_LEVEL, KeptRoom, LEVEL};
use berth_types::ecs::task::{DesiredStatus, Task, TaskStatus};

use crate::apply::Context;
use crate::change::Change;
use crate::ecs::view::heir;
use crate::ecs::view::kept_room::{self, has_predecessor, missing_tasks};
use crate::state::State;

/// Keeps the room of a service's task on the first report that shows the task ending.
pub(super) fn note_report(context: &mut Context<'_>, before: &Task, after: &mut Task) {
    if context.shared.level < LEVEL || after.scheduling.is_standby {
        return;
    }
    let Some(key) = after.service() else { return };

    if after.observed.last_status <= TaskStatus::Running {
        if !after.scheduling.volumes.is_empty() {
            // The next task must start on this host, and will run the containers that have completed again.
            after.held.cpu_units = before.held.cpu_units;
            after.held.memory_mib = before.held.memory_mib;
        }
    } else if before.observed.last_status <= TaskStatus::Running {
        if kept_room::heir_of(context.state, before.id).is_none() {
            keep(context, before);
        }
        if before.desired == DesiredStatus::Running
            && let Ok(service) = context.service_mut(&key)
        {
            service.steady = false;
        }
    }
}

/// Keeps room for a standby task, or for the successor of a task that ends. [`trim`] drops it if no task is missing.
pub(super) fn keep(context: &mut Context<'_>, task: &Task) {
    let Some(key) = task.service() else { return };
    let mut room = task.needs.clone();
    if task.scheduling.is_standby {
        let awaits_room =
            context.shared.level >= HEIR_LEVEL && !heir::awaited_by(context.state, task).is_empty();
        if let Some(entries) = context.state.kept_room.get_mut(&key) {
            if let Some(promised) = entries.iter_mut().find(|entry| awaits_room && entry.task == task.id) {
                promised.room = room;
                return;
            }
            entries.retain(|entry| entry.promise.is_none() || entry.task != task.id);
        }
    } else {
        room.cpu_units = task.held.cpu_units;
        room.memory_mib = task.held.memory_mib;
    }

    context.state.kept_room.entry(key).or_default().push_back(KeptRoom {
        task: task.id,
        host: task.instance,
        room,
        promise: None,
    });
}

/// Uses up the room that was kept for a task that starts.
pub(super) fn take(context: &mut Context<'_>, task: &Task) {
    let state = &mut *context.state;
    let Some(entries) = task.service().and_then(|key| state.kept_room.get_mut(&key)) else { return };
    let is_vacant = |entry: &KeptRoom| {
        entry.host == task.instance
            && (entry.promise.is_none() || task.scheduling.replaces.is_none())
            && !state.tasks.get(&entry.task).is_some_and(|holder| holder.is_standing_by())
    };
    let own = entries.iter().position(|entry| entry.task == task.id);
    if let Some(at) = own.or_else(|| entries.iter().position(is_vacant)) {
        entries.remove(at);
    }
}

/// Moves a service's room to the new host of its volume, as far as that host has free room that nobody keeps.
pub(crate) fn follow_volume(state: &mut State, key: &ServiceKey, host: InstanceId) {
    let Some(instance) = state.instance(host).cloned() else { return };
    let mut taken = instance.held.clone();
    for kept in kept_room::on(state, Some(host)) {
        taken.add(&kept.room);
    }

    let Some(entries) = state.kept_room.get_mut(key) else { return };
    for entry in std::mem::take(entries) {
        if entry.host == host {
            entries.push_back(entry);
        } else if fits(&entry.room, &instance.capacity, &taken).is_ok() {
            taken.add(&entry.room);
            entries.push_back(KeptRoom { host, ..entry });
        }
    }
}

/// Frees the room that the services which a command has changed need no longer, or cannot use.
pub(crate) fn trim(context: &mut Context<'_>) {
    let mut keys = BTreeSet::new();
    for change in &context.changes {
        if let Change::Service(key) | Change::Task { service: Some(key), .. } = change
            && context.state.kept_room.contains_key(key)
        {
            keys.insert(key.clone());
        }
    }

    for key in keys {
        trim_service(context, &key);
    }
}

fn trim_service(context: &mut Context<'_>, key: &ServiceKey) {
    let entries = context.state.kept_room.remove(key).unwrap_or_default();
    let mut missing = missing_tasks(context.state, key);
    let standbys = entries.iter().filter_map(|entry| context.state.task(entry.task));
    let succeeded: BTreeSet<_> = standbys
        .filter(|task| task.is_standing_by())
        .filter_map(|task| task.scheduling.predecessor)
        .collect();

    let is_open = |entry: &KeptRoom| entry.promise.is_some() && !kept_room::has_standby(context.state, entry);
    let promised = entries.iter().filter(|entry| is_open(entry)).count();
    let mut surplus = if promised == 0 {
        0
    } else {
        promised.saturating_sub(kept_room::unplaced_tasks(context.state, key))
    };

    // From the newest entry to the oldest, so that surplus promises are the newest ones.
    for entry in entries.into_iter().rev() {
        let task = context.state.task(entry.task);
        let is_standing_by = task.is_some_and(|task| task.is_standing_by());
        let is_vacant = !succeeded.contains(&entry.task)
            && !task.is_some_and(|task| task.scheduling.is_standby && has_predecessor(context.state, task));
        let stays = if entry.promise.is_some() && kept_room::has_standby(context.state, &entry) {
            is_standing_by
        } else if entry.promise.is_some() {
            let is_surplus = surplus > 0;
            surplus -= usize::from(is_surplus);
            !is_surplus
        } else if is_standing_by {
            true
        } else {
            let is_needed = is_vacant
                && missing > 0
                && kept_room::is_usable(context.state, key, &entry)
                && !(context.shared.level >= HEIR_LEVEL && kept_room::has_given_up(context.state, key));
            missing -= usize::from(is_needed);
            is_needed
        };

        if stays {
            context.state.kept_room.entry(key.clone()).or_default().push_front(entry);
        } else if let Some(host) = context.state.instance(entry.host) {
            context.instance_changed(entry.host, host.cluster.clone(), true);
        }
    }
}
