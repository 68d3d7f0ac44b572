//! How much of each host's free room belongs to a service.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::resource::{Requirements, fits};
use berth_types::ecs::room::KeptRoom;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, Task};

use crate::ecs::view::capacity_provider::is_pinned;
use crate::ecs::view::fit::Conditions;
use crate::ecs::view::heir;
use crate::state::State;

/// Free room on a host that is kept for one task of a service.
pub struct Kept<'a> {
    pub service: &'a Service,
    pub entry: &'a KeptRoom,
    pub host: InstanceId,
    /// The standby task that will take the room. Without one, any task of the service may.
    pub standby: Option<TaskId>,
    /// The part of the room that is free now, without what the previous tasks still hold.
    pub room: Requirements,
    /// What the task will add to its cluster's usage. `None` while the previous task still counts there.
    pub quota: Option<&'a Requirements>,
}

/// Returns the room that is kept on one host, or on all. The entries of a host fit into its free room together.
pub fn on(view: &State, only: Option<InstanceId>) -> Vec<Kept<'_>> {
    let mut all = Vec::new();
    for (key, entries) in &view.kept_room {
        for entry in entries.iter().filter(|entry| only.is_none_or(|host| host == entry.host)) {
            let Some((service, host)) = view.service(key).zip(view.instance(entry.host)) else { continue };
            let task = view.task(entry.task);
            let standby = task.filter(|task| task.is_standing_by()).map(|task| task.id);
            let previous = match task {
                Some(task) if task.scheduling.is_standby => {
                    task.scheduling.predecessor.and_then(|id| view.task(id))
                }
                task => task,
            };
            let room = match previous {
                Some(previous) if previous.instance == host.id => entry.room.minus(&previous.held),
                Some(_) | None => entry.room.clone(),
            };
            let quota = previous.is_none_or(|task| !view.is_counted(task)).then_some(&entry.room);
            let is_serving = previous.is_some_and(|task| task.is_running());
            all.push((is_serving, host, Kept { service, entry, host: host.id, standby, room, quota }));
        }
    }
    deduct_leaving(view, all.iter_mut().map(|(.., kept)| kept));
    // Two deployments may have been planned into the same free room. One that has stopped nothing yet gives way.
    all.sort_by_key(|(is_serving, ..)| *is_serving);
    let mut taken: BTreeMap<InstanceId, Requirements> = BTreeMap::new();
    all.retain(|(_, host, kept)| {
        let taken = taken.entry(host.id).or_insert_with(|| host.held.clone());
        fits(&kept.room, &host.capacity, taken).inspect(|()| taken.add(&kept.room)).is_ok()
    });
    all.into_iter().map(|(.., kept)| kept).collect()
}

/// Takes what leaving tasks still hold out of the promised room. One task may leave for several promises.
fn deduct_leaving<'a: 'b, 'b>(view: &State, all: impl Iterator<Item = &'b mut Kept<'a>>) {
    let mut waiting: Vec<_> = all.filter(|kept| !leaving(kept.entry).is_empty()).collect();
    // A later promise on a host also waits for the tasks of the earlier ones, and gets what those leave over.
    waiting.sort_by_key(|kept| (kept.entry.promise.as_ref().map(|it| it.at), leaving(kept.entry).len()));
    let mut unassigned: BTreeMap<TaskId, Requirements> = BTreeMap::new();
    for kept in waiting {
        let tasks = leaving(kept.entry).iter().filter_map(|id| view.task(*id));
        // A task on another host leaves only for the sake of the quota.
        for task in tasks.filter(|task| task.instance == kept.entry.host) {
            let held = unassigned.entry(task.id).or_insert_with(|| task.held.clone());
            (kept.room, *held) = (kept.room.minus(held), held.minus(&kept.room));
        }
    }
}

/// Returns the tasks that must leave before the room is free.
pub fn leaving(entry: &KeptRoom) -> &[TaskId] {
    entry.promise.as_ref().map_or(&[], |promise| &promise.leaving)
}

/// Returns what is taken on a host once its promises are met, and `also_leaving` have given up their room.
pub fn taken_after(view: &State, host: &ContainerInstance, also_leaving: &[TaskId]) -> Requirements {
    let (mut taken, mut gone) = (host.held.clone(), BTreeSet::from_iter(also_leaving));
    for kept in on(view, Some(host.id)) {
        gone.extend(leaving(kept.entry));
        if kept.entry.promise.is_some() {
            taken.add(&kept.entry.room);
            gone.extend(kept.standby.and_then(|id| view.task(id)?.scheduling.predecessor.as_ref()));
        } else if !also_leaving.contains(&kept.entry.task) {
            taken.add(&kept.room);
        }
    }
    let gone = gone.into_iter().filter_map(|id| view.task(*id));
    gone.filter(|task| task.instance == host.id).for_each(|task| taken.subtract(&task.held));
    taken
}

/// Returns all promised room, whether or not it can still be had.
pub fn promised(view: &State) -> impl Iterator<Item = (&ServiceKey, &KeptRoom)> {
    let all = view.kept_room.iter().flat_map(|(key, entries)| entries.iter().map(move |entry| (key, entry)));
    all.filter(|(_, entry)| entry.promise.is_some())
}

/// Returns the room that is promised to a service, and for which no task stands by yet.
pub fn promised_to<'a>(view: &'a State, key: &ServiceKey) -> impl Iterator<Item = &'a KeptRoom> + use<'a> {
    let entries = view.kept_room.get(key).into_iter().flatten();
    entries.filter(|entry| entry.promise.is_some() && !has_standby(view, entry))
}

pub(crate) fn has_standby(view: &State, entry: &KeptRoom) -> bool {
    view.task(entry.task).is_some_and(|task| task.scheduling.is_standby)
}

/// Returns the service and the task for which a task leaves its room.
pub(crate) fn heir_of(view: &State, task: TaskId) -> Option<(&ServiceKey, TaskId)> {
    promised(view).find(|(_, entry)| leaving(entry).contains(&task)).map(|(key, entry)| (key, entry.task))
}

/// Counts the tasks of a service to which room may be promised.
pub fn unplaced_tasks(view: &State, key: &ServiceKey) -> usize {
    let Some(service) = view.service(key) else { return 0 };
    let refused = service.refused.as_ref().map_or(0, |it| it.unplaced.min(service.desired_count));
    let is_active = |task: &&Task| {
        view.instance(task.instance).is_some_and(|host| host.drain.is_none())
            && !heir::is_displaced(view, task)
    };
    (service.desired_count as usize)
        .saturating_sub(staying_tasks(view, key).filter(is_active).count())
        .max(refused as usize)
}

/// Returns the tasks of a service that run or start. A task that moves or is prepared counts once, not with its replacement.
pub fn staying_tasks<'a>(view: &'a State, key: &'a ServiceKey) -> impl Iterator<Item = &'a Task> {
    view.tasks_of(key).map(AsRef::as_ref).filter(|task| {
        let old = task
            .scheduling
            .replaces
            .or_else(|| task.scheduling.predecessor.filter(|_| task.scheduling.is_standby));
        is_present(view, task) && !old.and_then(|id| view.task(id)).is_some_and(|old| is_present(view, old))
    })
}

/// Returns whether the service could start a task in this room.
pub(crate) fn is_usable(view: &State, key: &ServiceKey, entry: &KeptRoom) -> bool {
    view.service(key).zip(view.instance(entry.host)).is_some_and(|(service, host)| {
        can_return(view, service, host) && !has_outgrown(view, service, &entry.room)
    })
}

/// Returns whether the circuit breaker has halted the service's only deployment. A service that a volume ties to its host
/// does not count, because its corrected version could go nowhere else.
pub(crate) fn has_given_up(view: &State, key: &ServiceKey) -> bool {
    let Some(service) = view.service(key).filter(|service| service.deployments.len() == 1) else {
        return false;
    };
    let halted = service.primary().filter(|primary| primary.trouble.halted);
    halted
        .and_then(|primary| view.task_definition(&primary.task_definition))
        .is_some_and(|definition| !is_pinned(view, &key.cluster, Some(service), &definition.facts))
}

/// Returns whether some revision that the service runs or deploys suits the host.
fn can_return(view: &State, service: &Service, host: &ContainerInstance) -> bool {
    let deployments = service.deployments.iter().chain(service.task_sets.iter().map(|set| &set.deployment));
    deployments.filter_map(|it| view.task_definition(&it.task_definition)).any(|definition| {
        fits(&definition.facts.requirements(), &host.capacity, &Requirements::default()).is_ok()
            && Conditions::new(&definition.facts, &service.placement.constraints).match_instance(view, host)
    })
}

/// Returns whether the service waits to place a revision that is too large for the room. A service that a volume ties to
/// the host keeps the room all the same, and so does one that has just gone down and may be rolled back.
fn has_outgrown(view: &State, service: &Service, room: &Requirements) -> bool {
    let definition = view.task_definition(&service.task_definition).filter(|_| service.refused.is_some());
    definition.is_some_and(|definition| {
        !definition.facts.requirements().minus(room).is_empty()
            && !is_pinned(view, &service.key.cluster, Some(service), &definition.facts)
            && (service.deployments.len() == 1 || view.tasks_of(&service.key).any(|task| task.is_running()))
    })
}

/// Counts the tasks that a service lacks, and for which no task stands by. A daemon's claims follow from its hosts.
pub(crate) fn missing_tasks(state: &State, key: &ServiceKey) -> usize {
    let desired = state.service(key).filter(|it| !it.is_daemon()).map_or(0, |it| it.desired_count as usize);
    let present = state.tasks_of(key).filter(|task| {
        is_present(state, task) && !(task.scheduling.is_standby && has_predecessor(state, task))
    });
    desired - present.take(desired).count()
}

pub(crate) fn has_predecessor(state: &State, standby: &Task) -> bool {
    standby.scheduling.predecessor.and_then(|id| state.task(id)).is_some_and(|task| is_present(state, task))
}

fn is_present(state: &State, task: &Task) -> bool {
    task.shown_desired() == DesiredStatus::Running && state.is_reachable(task)
}
