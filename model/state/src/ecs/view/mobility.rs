//! Whether a running task may move to another host. Everything that moves a task asks [`obstacle`].

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::volume::Source;

use super::quarantine::overlap_obstacle;
use super::readiness::{self, Checks};
use super::strategy::ineligibility_reason;
use super::{kept_room, service_group};
use crate::state::State;

/// How long a move counts against a task whose replacement failed, or against a host that went down afterwards.
pub const MOVE_MEMORY: Duration = Duration::from_hours(24);

/// Who wants a task to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mover {
    /// Berth, by its own choice: to spread replicas, to even out hosts, or to make room.
    Berth,
    /// Berth, to make room for a task whose host is lost or drained.
    Recovery,
    /// An operator, who has asked for a rebalancing or has turned consolidation on.
    Operator,
    /// A fault of the task's host, which keeps requests from it anyway.
    Fault,
}

/// Why a task stays on its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Data,
    Protection,
    /// The task has a finding, or is itself the destination of a move.
    Busy,
    Overlap,
    FixedPort,
    Group,
    Unsteady,
    FailedMove,
    OptOut,
    /// The service has one task, and nothing would show when another is ready.
    NoCheck,
}

/// Returns why a task's replacement may not start on another host now, after which the task would stop.
pub fn obstacle(
    view: &State,
    service: &Service,
    task: &Task,
    mover: Mover,
    now: Timestamp,
) -> Option<Obstacle> {
    if !task.scheduling.volumes.is_empty() {
        return Some(Obstacle::Data);
    }
    let reason_to_keep = reason_to_keep(view, task, now);
    match mover {
        Mover::Fault => reason_to_keep,
        Mover::Operator => reason_to_keep.or_else(|| service_obstacle(view, service, task)),
        Mover::Berth | Mover::Recovery => reason_to_keep
            .or_else(|| service_obstacle(view, service, task))
            .or_else(|| risk(view, service, task, mover, now)),
    }
}

/// Returns why no other task could take this one's place, so that it neither moves nor gives way.
pub fn reason_to_keep(view: &State, task: &Task, now: Timestamp) -> Option<Obstacle> {
    let is_arriving =
        task.scheduling.replaces.and_then(|id| view.task(id)).is_some_and(|old| old.is_running());
    if task.scheduling.volumes.is_empty() && has_volume(view, task, |volume| Source::of(volume).is_some()) {
        Some(Obstacle::Data)
    } else if view.protected_until(task.id, now).is_some() {
        Some(Obstacle::Protection)
    } else if is_arriving || view.quarantine().status(task.id).is_some() {
        Some(Obstacle::Busy)
    } else {
        None
    }
}

/// Returns the task to which this one is moving.
pub fn replacement<'a>(view: &'a State, task: &Task) -> Option<&'a Task> {
    let ids = view.index.tasks_by_service.get(&task.service()?)?;
    ids.iter().filter_map(|id| view.task(*id)).map(AsRef::as_ref).find(|other| {
        other.scheduling.replaces == Some(task.id)
            && other.shown_desired() == DesiredStatus::Running
            && view.is_reachable(other)
    })
}

fn service_obstacle(view: &State, service: &Service, task: &Task) -> Option<Obstacle> {
    // Without a load balancer, clients know a fixed port by its host.
    let has_fixed_port = !(task.needs.tcp_ports.is_empty() && task.needs.udp_ports.is_empty());
    if service.is_daemon() || overlap_obstacle(view, service, task).is_some() {
        Some(Obstacle::Overlap)
    } else if has_fixed_port && service.spec.load_balancers.is_empty() {
        Some(Obstacle::FixedPort)
    } else if service_group::of(view, service).is_some() {
        Some(Obstacle::Group)
    } else if !can_start_another(view, service, task) {
        Some(Obstacle::Unsteady)
    } else {
        None
    }
}

/// Returns whether the service has all its tasks, of one deployment, and may run one more.
fn can_start_another(view: &State, service: &Service, task: &Task) -> bool {
    let [deployment] = service.deployments.as_slice() else { return false };
    let desired = service.desired_count;
    let batch = service.settings.rolling_update.map(|pace| pace.parallelism).filter(|count| *count > 0);
    let ceiling = service.bounds.ceiling(desired).min(desired.saturating_add(batch.unwrap_or(u32::MAX)));
    let present = view.tasks_of(&service.key).filter(|other| !other.is_stopped() && view.is_reachable(other));
    task.is_running()
        && task.deployment() == Some(deployment.id)
        && service.status == ServiceStatus::Active
        && !deployment.trouble.halted
        && kept_room::staying_tasks(view, &service.key).count() == desired as usize
        && present.count() < ceiling as usize
        && replacement(view, task).is_none()
}

/// Returns what makes a move too risky for Berth to begin it unasked.
fn risk(view: &State, service: &Service, task: &Task, mover: Mover, now: Timestamp) -> Option<Obstacle> {
    let is_recent_attempt = |other: &Task| {
        other.scheduling.replaces == Some(task.id)
            && (!other.is_stopped() || now.since(other.created_at) < MOVE_MEMORY)
    };
    // The setting is also DISABLED for services whose placement rules do not allow it, which says nothing about moves.
    let has_opted_out = service.spec.availability_zone_rebalancing()
        == pb::AvailabilityZoneRebalancing::Disabled
        && ineligibility_reason(service).is_none();
    if view.tasks_of(&service.key).any(|other| is_recent_attempt(other)) {
        return Some(Obstacle::FailedMove);
    }
    if has_opted_out {
        return Some(Obstacle::OptOut);
    }
    if service.desired_count > 1 {
        return None;
    }
    if has_volume(view, task, |volume| volume.docker_volume_configuration.is_some()) {
        return Some(Obstacle::Data);
    }
    let is_checked = readiness::of(view, service, task) == Checks::Passed;
    // No client waits for a task without ports, so an outage of another service weighs more than its late start.
    let is_harmless = mover == Mover::Recovery && !has_ports(view, service, task);
    (!is_checked && !is_harmless).then_some(Obstacle::NoCheck)
}

fn has_volume(view: &State, task: &Task, test: impl Fn(&pb::Volume) -> bool) -> bool {
    view.task_definition(&task.definition).is_none_or(|known| known.definition.volumes.iter().any(test))
}

/// Other tasks reach any port of a task that has a name or shares its host's network.
fn has_ports(view: &State, service: &Service, task: &Task) -> bool {
    let Some(known) = view.task_definition(&task.definition) else { return true };
    service.is_registered()
        || service.has_aliases()
        || known.definition.network_mode() == pb::NetworkMode::Host
        || known.definition.container_definitions.iter().any(|container| !container.port_mappings.is_empty())
}

// === impl Obstacle ===

impl Obstacle {
    /// Completes a sentence about the task's service.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Data => "keeps data on its host",
            Self::Protection => "has a protected task",
            Self::Busy => "has a task that is being moved or quarantined",
            Self::Overlap => "cannot start a replacement first",
            Self::FixedPort => "has a fixed host port and no load balancer",
            Self::Group => "belongs to a service group",
            Self::Unsteady => "is not in a steady state",
            Self::FailedMove => "has failed to move a task within a day",
            Self::OptOut => "has rebalancing disabled",
            Self::NoCheck => "has one task and no health check",
        }
    }
}
