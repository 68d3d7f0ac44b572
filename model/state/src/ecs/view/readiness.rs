//! Whether a task is ready, from all its checks (docs/design/deployments.md). Routes, names, deployments and service
//! groups all ask here.
//!
//! The result does not depend on the time. The scheduler adds grace periods, and the time that a task without checks must run.

use std::time::Duration;

use berth_proto::convention::{COMPOSE_GRACE_PERIOD_SECONDS, GRACE_PERIOD_SECONDS};
use berth_types::ecs::image_health;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{Health, Task, TaskStatus};
use berth_types::elbv2::{TargetGroup, TaskTargetStatus};

use super::planned_stop;
use crate::state::State;

/// What a task's checks say. The variants are ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Checks {
    NotRunning,
    Failed,
    /// A check has no result yet.
    Awaited,
    /// The task runs, and has no check.
    Unchecked,
    Passed,
}

// === impl Checks ===

impl Checks {
    pub fn is_ready(self) -> bool {
        self >= Self::Unchecked
    }
}

/// Combines the checks of a task's containers, its images and its load balancers.
pub fn of(view: &State, service: &Service, task: &Task) -> Checks {
    let own = of_containers(view, service, task);
    if own == Checks::NotRunning || service.balancers_of(task).next().is_none() {
        return own;
    }
    match task.standing {
        None | Some(TaskTargetStatus::Released) => own.min(Checks::Awaited),
        Some(TaskTargetStatus::Unhealthy) => Checks::Failed,
        Some(TaskTargetStatus::Healthy) if own == Checks::Unchecked => Checks::Passed,
        Some(TaskTargetStatus::Healthy) => own,
    }
}

/// Like [`of`], without the load balancers. They can check a task only once it is one of their targets.
pub fn of_containers(view: &State, service: &Service, task: &Task) -> Checks {
    if task.observed.last_status != TaskStatus::Running {
        return Checks::NotRunning;
    }
    match task.observed.health {
        Health::Unhealthy => Checks::Failed,
        // An image's check stops no task, so its failure only keeps the task waiting.
        _ if image_health::is_awaited(service, task) => Checks::Awaited,
        Health::Healthy => Checks::Passed,
        Health::Unknown if has_health_check(view, task) => Checks::Awaited,
        Health::Unknown => Checks::Unchecked,
    }
}

fn has_health_check(view: &State, task: &Task) -> bool {
    view.task_definition(&task.definition).is_some_and(|definition| definition.facts.has_health_check())
}

/// Removes the targets of one target group whose tasks must get no requests. As in ECS, only load balancers decide that for a
/// service outside a project. A service's last tasks are never withdrawn, because some of their requests may still succeed,
/// unless those requests wait.
pub fn retain_routed<T>(view: &State, service: &Service, targets: &mut Vec<(T, &Task)>) {
    if !service.has_project_defaults() {
        return;
    }
    let serves = |task: &Task| task.standing == Some(TaskTargetStatus::Healthy);
    let passes = |task: &Task| of_containers(view, service, task).is_ready();
    if targets.iter().any(|(_, task)| serves(task) && passes(task)) {
        targets.retain(|(_, task)| passes(task));
    } else if targets.iter().any(|(_, task)| serves(task)) {
        targets.retain(|(_, task)| serves(task) || passes(task));
    } else if planned_stop::awaits_next_task(view, service) {
        targets.retain(|(_, task)| !planned_stop::is_check_awaited(view, task));
    }
}

/// Returns whether a task is ready only once it passes a group's check on this port. Compose files often publish ports on which
/// nothing listens, so there a TCP port is required only if the earlier version has served it. UDP has no check.
pub fn requires_port(service: &Service, task: &Task, group: &TargetGroup, port: u16) -> bool {
    match group.spec.protocol() {
        _ if !service.has_aliases() => true,
        "UDP" => false,
        "TCP" | "TCP_UDP" => service.inherits_port(task, port),
        _ => true,
    }
}

/// Returns whether a project's task has several ports and has never been ready. It may pass the check of one port and fail that
/// of another.
pub(crate) fn is_new_with_several_ports(view: &State, task: &Task) -> bool {
    if task.first_served_at.is_some() || task.standing == Some(TaskTargetStatus::Healthy) {
        return false;
    }
    let Some(service) = task.service().and_then(|key| view.service(&key)) else { return false };
    let mut ports = service.balancers_of(task).map(|(balancer, _)| balancer.container_port());
    let first_port = ports.next();
    service.has_project_defaults() && ports.any(|port| Some(port) != first_port)
}

/// Returns whether the only proof that a task works is a port that accepts connections.
pub fn has_only_open_port(view: &State, service: &Service, task: &Task) -> bool {
    let mut groups = service.balancers_of(task).filter_map(|(_, arn)| view.elb().group(arn, view.scope()));
    task.observed.health != Health::Healthy && groups.all(|group| group.spec.health_check_path().is_empty())
}

pub fn grace_period(service: &Service) -> Duration {
    Duration::from_secs(service.spec.health_check_grace_period_seconds().try_into().unwrap_or(0))
}

/// Returns whether a project's service has one of the grace periods that Berth sets when the user names none.
pub fn has_default_grace_period(service: &Service) -> bool {
    let defaults = [GRACE_PERIOD_SECONDS, COMPOSE_GRACE_PERIOD_SECONDS];
    service.has_project_defaults() && defaults.contains(&service.spec.health_check_grace_period_seconds())
}

/// Returns whether a new task's failed checks may be reported at once, because the grace period outlasts a load balancer's
/// own wait for a new target.
pub fn tolerates_slow_start(service: &Service) -> bool {
    service.spec.health_check_grace_period_seconds() >= GRACE_PERIOD_SECONDS
}
