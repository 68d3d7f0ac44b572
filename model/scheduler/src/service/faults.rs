//! Relates the faults of hosts to a service: whether a better host exists, and whether a deployment must wait.

use berth_state::ecs::view::fargate;
use berth_state::state::State;
use berth_types::ecs::instance_health::FaultKind;
use berth_types::ecs::service::{Deployment, Service};

use crate::eligibility::suitable_hosts;

/// The stop reason for a task that could not finish starting, because its host's container runtime hangs.
pub(super) const HUNG_RUNTIME_REASON: &str = "The container runtime of the task's host is not responding";

/// The stop reason for a task that is replaced on another host, because load balancers cannot reach it.
pub(super) const NETWORK_REASON: &str =
    "The task's host has a network fault, so load balancers could not reach the task";

/// Returns whether a host without any fault suits the deployment's tasks.
pub(super) fn has_sound_host(view: &State, service: &Service, deployment: &Deployment) -> bool {
    suitable_hosts(view, service, deployment)
        .iter()
        .any(|host| host.takes_tasks() && host.health.faults.is_empty())
}

/// If tasks fail to start on every host that suits the deployment, returns the service event that says so.
pub(super) fn start_obstacle(view: &State, service: &Service, deployment: &Deployment) -> Option<String> {
    if fargate::hosts_of(view, service).all(|host| host.health.faults.is_empty()) {
        return None;
    }
    let hosts = suitable_hosts(view, service, deployment);
    let mut first = None;
    for host in hosts {
        let fault = host.health.fault(FaultKind::Disk).or_else(|| host.health.fault(FaultKind::Starts))?;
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
