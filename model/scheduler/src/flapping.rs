//! The hosts to which Berth moves no tasks by its own choice, because they keep going down.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_state::ecs::view::mobility::MOVE_MEMORY;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::task::Task;

/// A host that goes down again within this time is flapping.
pub(crate) const FLAP_WINDOW: Duration = Duration::from_mins(30);

/// Returns the hosts that went down after tasks were moved to them, and have not stayed up for long since.
pub(crate) fn flapping_hosts(view: &State, cluster: &ClusterName, now: Timestamp) -> BTreeSet<InstanceId> {
    let has_flapped = |task: &Task| {
        let Some(host) = view.instance(task.instance) else { return false };
        let at = returned_at(host);
        now.since(task.created_at) < MOVE_MEMORY && at > task.created_at && now.since(at) < FLAP_WINDOW
    };
    let moved = view.moved_in(cluster).filter_map(|id| view.task(*id));
    moved.filter(|task| has_flapped(task)).map(|task| task.instance).collect()
}

pub(crate) fn returned_at(host: &ContainerInstance) -> Timestamp {
    host.connected_at.max(host.boot.booted_at)
}
