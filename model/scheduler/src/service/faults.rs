//! Relates the faults of hosts to a service: whether a better host exists, and whether a deployment must wait.

use std::time::Duration;

use berth_state::ecs::view::fargate;
use berth_state::ecs::view::fault::uses_network;
use berth_state::ecs::view::mobility::{self, Mover};
use berth_state::ecs::view::quarantine::overlap_obstacle;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::ecs::instance_health::FaultKind;
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::Task;

use crate::eligibility::suitable_hosts;

/// The stop reason for a task that could not finish starting, because its host's container runtime hangs.
pub(super) const HUNG_RUNTIME_REASON: &str = "The container runtime of the task's host is not responding";

/// The stop reason for a task that is replaced on another host, because load balancers cannot reach it.
pub(super) const NETWORK_REASON: &str =
    "The task's host has a network fault, so load balancers could not reach the task";

/// The stop reason for a task that is replaced on another host, because its own is withdrawn.
pub(super) const WITHDRAWN_REASON: &str = "The task's host has a fault of its network or its disk";

/// Most faults of a provider end sooner, and other replicas serve meanwhile.
const EVACUATION_DELAY: Duration = Duration::from_mins(2);

/// If a task should leave its withdrawn host, returns from when. It does not wait if nobody can reach it, and its
/// service has no task elsewhere.
pub(super) fn evacuation_time(
    view: &State,
    service: &Service,
    task: &Task,
    now: Timestamp,
) -> Option<Timestamp> {
    let health = &view.instance(task.instance)?.health;
    let withdrawn_at = health.withdrawn_at?;
    if !health.verdict.avoids(&service.key) {
        return None;
    }

    let is_affected = health.fault(FaultKind::Writes).is_some()
        || uses_network(&view.task_definition(&task.definition)?.facts, Some(service));

    // A replacement does not count, or it would call off the move that it belongs to.
    let has_replica = view.tasks_of(&service.key).any(|other| {
        other.created_at < withdrawn_at
            && other.is_running()
            && view
                .instance(other.instance)
                .is_some_and(|host| host.connected && !host.health.verdict.avoids(&service.key))
    });
    // A task without data keeps serving while its host's disk stalls, as a rented disk does under a large write.
    let is_cut_off = health.is_cut_off() || health.lacks_peers_of(&service.key);
    let delay = if has_replica || !is_cut_off { EVACUATION_DELAY } else { Duration::ZERO };

    // A host whose disk hangs cannot stop a task, so a replacement that waits for the stop would never start.
    let can_move = mobility::obstacle(view, service, task, Mover::Fault, now).is_none()
        && !(health.is_stuck() && overlap_obstacle(view, service, task).is_some());
    (is_affected && can_move).then(|| withdrawn_at.plus(delay))
}

/// Returns whether a host without any fault suits the deployment's tasks.
pub(super) fn has_sound_host(view: &State, service: &Service, deployment: &Deployment) -> bool {
    suitable_hosts(view, service, deployment)
        .iter()
        .any(|host| host.takes_tasks() && host.health.deterrent(true, Some(&service.key)).is_none())
}

/// If tasks fail to start on every host that suits the deployment, returns the service event that says so.
pub(super) fn start_obstacle(view: &State, service: &Service, deployment: &Deployment) -> Option<String> {
    if fargate::hosts_of(view, service).all(|host| host.health.faults.is_empty()) {
        return None;
    }

    let hosts = suitable_hosts(view, service, deployment);
    let mut first = None;
    for host in hosts {
        let fault = [FaultKind::Writes, FaultKind::Disk, FaultKind::Starts]
            .iter()
            .find_map(|kind| host.health.fault(*kind))?;
        first = first.or(Some((host.id, fault)));
    }

    let (host, fault) = first?;
    Some(format!(
        "(service {}) keeps its running tasks, because their replacements can only start on impaired hosts. \
         (container-instance {host}) is IMPAIRED: {}",
        service.key.name, fault.message
    ))
}

/// Returns the service event for tasks whose failed load balancer checks are blamed on the network.
pub(super) fn cut_off(service: &Service) -> String {
    format!(
        "(service {}) has tasks that load balancers cannot reach, because of a fault of the network between hosts. They \
         do not count as failed. Run `berth doctor` for the cause.",
        service.key.name
    )
}
