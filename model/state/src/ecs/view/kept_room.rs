//! How much of each host's free room belongs to a service.

use std::collections::BTreeMap;

use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::resource::{Requirements, fits};
use berth_types::ecs::room::KeptRoom;
use berth_types::ecs::service::Service;

use crate::ecs::view::capacity_provider::is_pinned;
use crate::ecs::view::fit::Conditions;
use crate::state::State;

/// Free room on a host that is kept for one task of a service.
pub struct Kept<'a> {
    pub service: &'a Service,
    pub host: InstanceId,
    /// The standby task that will take the room. Without one, any task of the service may.
    pub standby: Option<TaskId>,
    /// Leaves out what the previous task still holds.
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
            all.push((is_serving, host, Kept { service, host: host.id, standby, room, quota }));
        }
    }
    // Two deployments may have been planned into the same free room. One that has stopped nothing yet gives way.
    all.sort_by_key(|(is_serving, ..)| *is_serving);
    let mut taken: BTreeMap<InstanceId, Requirements> = BTreeMap::new();
    all.retain(|(_, host, kept)| {
        let taken = taken.entry(host.id).or_insert_with(|| host.held.clone());
        fits(&kept.room, &host.capacity, taken).inspect(|()| taken.add(&kept.room)).is_ok()
    });
    all.into_iter().map(|(.., kept)| kept).collect()
}

/// Returns whether the service could start a task in this room.
pub(crate) fn is_usable(view: &State, key: &ServiceKey, entry: &KeptRoom) -> bool {
    view.service(key).zip(view.instance(entry.host)).is_some_and(|(service, host)| {
        can_return(view, service, host) && !has_outgrown(view, service, &entry.room)
    })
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
