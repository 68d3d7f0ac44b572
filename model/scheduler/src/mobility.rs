//! Which running tasks Berth may move or stop by its own choice, and which hosts it does not move them to.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_state::ecs::view::quarantine::overlap_obstacle;
use berth_state::ecs::view::{kept_room, service_group};
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::volume::Source;

use crate::eligibility::bounds;

/// A host that goes down again within this time is flapping.
pub(crate) const FLAP_WINDOW: Duration = Duration::from_mins(30);

/// How long a move counts against a host that went down afterwards, or against a task whose replacement failed.
const MOVE_MEMORY: Duration = Duration::from_hours(24);

/// Returns whether a task's replacement may start on another host now, after which the task would stop.
pub(crate) fn is_movable(view: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    let [deployment] = service.deployments.as_slice() else { return false };
    // Without a load balancer, clients know a fixed port by its host.
    let has_fixed_port = !(task.needs.tcp_ports.is_empty() && task.needs.udp_ports.is_empty());
    let is_suitable = task.is_running()
        && task.deployment() == Some(deployment.id)
        && service.status == ServiceStatus::Active
        && !service.is_daemon()
        && !deployment.trouble.halted
        && task.scheduling.volumes.is_empty()
        && (!has_fixed_port || !service.spec.load_balancers.is_empty())
        && is_dispensable(view, task, now)
        && overlap_obstacle(view, service, task).is_none()
        && service_group::of(view, service).is_none();
    let tasks = || view.tasks_of(&service.key);
    is_suitable
        && kept_room::staying_tasks(view, &service.key).count() == service.desired_count as usize
        && tasks().filter(|it| !it.is_stopped() && view.is_reachable(it)).count()
            < bounds(view, service, deployment).ceiling as usize
        && !tasks().any(|it| {
            it.scheduling.replaces == Some(task.id)
                && (!it.is_stopped() || now.since(it.created_at) < MOVE_MEMORY)
        })
}

/// Returns whether another task could take this one's place. It could not if the task is protected, is the destination of a
/// move, or keeps data on its host to which nothing would tie the other task.
pub(crate) fn is_dispensable(view: &State, task: &Task, now: Timestamp) -> bool {
    !keeps_host_data(view, task)
        && view.protected_until(task.id, now).is_none()
        && view.quarantine().status(task.id).is_none()
        && !task.scheduling.replaces.and_then(|id| view.task(id)).is_some_and(|old| old.is_running())
}

/// Returns whether a task has a host path or a shared volume that is not persistent.
pub(crate) fn keeps_host_data(view: &State, task: &Task) -> bool {
    task.scheduling.volumes.is_empty()
        && view
            .task_definition(&task.definition)
            .is_none_or(|it| it.definition.volumes.iter().any(|volume| Source::of(volume).is_some()))
}

/// Returns the task to which this one is moving.
pub(crate) fn replacement<'a>(view: &'a State, service: &'a Service, task: &Task) -> Option<&'a Task> {
    view.tasks_of(&service.key).map(AsRef::as_ref).find(|it| {
        it.scheduling.replaces == Some(task.id)
            && it.shown_desired() == DesiredStatus::Running
            && view.is_reachable(it)
    })
}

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
