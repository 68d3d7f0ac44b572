//! The hosts to which Berth moves no tasks by its own choice, because they keep going down.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_state::ecs::view::mobility::MOVE_MEMORY;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;

/// A host that goes down again within this time is flapping.
pub(crate) const FLAP_WINDOW: Duration = Duration::from_mins(30);

/// Returns the hosts that went down after tasks were moved to them, and have not stayed up for long since.
pub(crate) fn flapping_hosts(view: &State, cluster: &ClusterName, now: Timestamp) -> BTreeSet<InstanceId> {
    let moved = view.moved_in(cluster).filter_map(|id| view.task(*id));
    moved
        .filter(|task| {
            now.since(task.created_at) < MOVE_MEMORY
                && view
                    .instance(task.instance)
                    .map(|host| returned_at(host))
                    .is_some_and(|at| at > task.created_at && now.since(at) < FLAP_WINDOW)
        })
        .map(|task| task.instance)
        .collect()
}

pub(crate) fn returned_at(host: &ContainerInstance) -> Timestamp {
    host.connected_at.max(host.boot.booted_at)
}
