//! The tasks that something has asked to leave, and the stops that cannot wait for a replacement.
//!
//! Drains, reboots, findings and the other movers only change the state. This module reads their intent from there. The table in
//! the crate's documentation says what can hold back each [`Cause`].

use std::collections::{BTreeMap, BTreeSet};

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::ecs::view::{heir, quarantine as findings};
use berth_state::state::State;
use berth_types::core::id::TaskId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::boot::Phase;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::interruption::is_task_interrupted;
use berth_types::ecs::room::purpose;
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::{DesiredStatus, StopCode, Task};

use super::health::{Readiness, Verdict};
use super::inventory::earliest;
use super::routing::is_wanted;
use super::{faults, push_stops_with, quarantine};
use crate::handover::{self, Handover};
use crate::{drain, interruption};

/// Why a task should leave, although nobody has stopped it or scaled its service in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Its replacement has started on another host: to spread replicas, to even out hosts or to make room.
    Move,
    /// A task of a higher priority needs its room.
    Priority,
    Quarantine,
    /// Its host has a fault.
    Evacuation,
    /// Its host is drained, by an operator or by a machine group that shrinks.
    Drain,
    Reboot,
    Spot,
}

/// The intent that a task leaves.
pub(super) struct Departure {
    pub(super) cause: Cause,
    /// The stop reason, unless it is ECS's usual one for a task that has been replaced.
    pub(super) reason: Option<String>,
}

/// A stop that happens at its time, whatever that costs the service.
struct Deadline {
    at: Timestamp,
    code: StopCode,
    reason: String,
}

/// Finds the departures of one service's tasks that begin with a replacement.
pub(super) struct Departures<'a> {
    view: &'a State,
    service: &'a Service,
    now: Timestamp,
    /// The tasks whose replacement has started on another host.
    moving: BTreeSet<TaskId>,
    /// Whether a host without faults suits the service. Computed when first needed.
    has_sound_host: Option<bool>,
    /// When a task will have to leave, even if nothing changes.
    pub(super) next_at: Option<Timestamp>,
}

/// Plans the stops that do not wait for a replacement: at a deadline, for an heir, and for a finding.
pub(super) fn plan_due(view: &State, service: &Service, now: Timestamp, policy: &Policy) -> Plan {
    let mut plan = quarantine::plan_service(view, service, now, policy);
    // A daemon's task leaves a host last, which its own planner sees to.
    if service.is_daemon() || !plan.has_no_commands() {
        return plan;
    }

    let mut overdue: BTreeMap<String, (StopCode, Vec<TaskId>)> = BTreeMap::new();
    let mut asked = Vec::new();
    for task in view.tasks_of(&service.key).filter(|task| is_wanted(task)) {
        let Some(host) = view.instance(task.instance) else { continue };
        for Deadline { at, code, reason } in deadlines(view, task, host) {
            if at <= now {
                let (_, tasks) = overdue.entry(reason).or_insert((code, Vec::new()));
                tasks.push(task.id);
                break;
            }
            plan.wake_at(at);
        }
        asked.extend(heir::of(view, task));
    }
    for (reason, (code, tasks)) in overdue {
        push_stops_with(&mut plan, service, &tasks, code, &reason);
    }

    for (claimant, entry) in asked {
        plan.wake_at(now.plus(handover::RECHECK));
        // Each stop changes what the service can spare, so the next one is decided in the next pass.
        if !plan.has_no_commands() {
            break;
        }
        let Handover::Due(tasks, permit) = handover::of(view, claimant, entry, now, policy) else { continue };
        let own = tasks.iter().filter(|task| task.service().as_ref() == Some(&service.key));
        let own: Vec<TaskId> = own.map(|task| task.id).collect();
        let reason = handover::stop_reason(claimant, entry);
        let mut stops = Plan::default();
        push_stops_with(&mut stops, service, &own, Cause::Priority.stop_code(), &reason);
        plan.commands.push(permit.guard(Command::Together(stops.commands)));
    }
    plan
}

fn deadlines(view: &State, task: &Task, host: &ContainerInstance) -> impl Iterator<Item = Deadline> {
    let spot = interruption::deadline(view, task, host).map(|at| Deadline {
        at,
        code: Cause::Spot.stop_code(),
        reason: berth_types::ecs::interruption::REASON.to_owned(),
    });
    let reboot = host.boot.has_reached(Phase::Stopping).then(|| Deadline {
        at: Timestamp::default(),
        code: StopCode::TerminationNotice,
        reason: berth_planners::reboot::stop_reason(host),
    });
    let drain = drain::deadline(host).map(|at| Deadline {
        at,
        code: Cause::Drain.stop_code(),
        reason: drain::stop_reason(host),
    });
    [spot, reboot, drain].into_iter().flatten()
}

// === impl Cause ===

impl Cause {
    /// Returns whether the task stays while it has scale-in protection. As in ECS, a drain does not respect that.
    pub(super) const fn respects_protection(self) -> bool {
        match self {
            Self::Move | Self::Priority | Self::Evacuation => true,
            Self::Quarantine | Self::Drain | Self::Reboot | Self::Spot => false,
        }
    }

    /// Returns whether the task may stop before its replacement starts, if the service's minimum allows that.
    pub(super) const fn may_stop_first(self) -> bool {
        match self {
            Self::Priority | Self::Evacuation | Self::Drain | Self::Reboot | Self::Spot => true,
            Self::Move | Self::Quarantine => false,
        }
    }

    /// Returns whether the task's host is the reason, so that the task is the first to go when its service shrinks.
    pub(super) const fn concerns_host(self) -> bool {
        match self {
            Self::Evacuation | Self::Drain | Self::Reboot | Self::Spot => true,
            Self::Move | Self::Priority | Self::Quarantine => false,
        }
    }

    pub(super) const fn stop_code(self) -> StopCode {
        match self {
            Self::Spot => StopCode::SpotInterruption,
            Self::Move
            | Self::Priority
            | Self::Quarantine
            | Self::Evacuation
            | Self::Drain
            | Self::Reboot => StopCode::ServiceSchedulerInitiated,
        }
    }
}

// === impl Departures ===

impl<'a> Departures<'a> {
    pub(super) fn new(view: &'a State, service: &'a Service, now: Timestamp) -> Self {
        let mut moving = BTreeSet::new();
        if view.moved_in(&service.key.cluster).next().is_some() {
            let replacements = view.tasks_of(&service.key).filter(|task| task.scheduling.replaces.is_some());
            let present = replacements
                .filter(|task| task.shown_desired() == DesiredStatus::Running && view.is_reachable(task));
            moving.extend(present.filter_map(|task| task.scheduling.replaces));
        }
        Self { view, service, now, moving, has_sound_host: None, next_at: None }
    }

    /// Returns why a task is to be replaced, unless its protection holds that back.
    pub(super) fn of(
        &mut self,
        primary: &Deployment,
        task: &Task,
        host: &ContainerInstance,
        verdict: &Verdict,
    ) -> Option<Departure> {
        let (cause, reason) = if is_task_interrupted(task, host) {
            (Cause::Spot, Some(berth_types::ecs::interruption::REASON.to_owned()))
        } else if let Some(reason) = self.evacuation(primary, task, host, verdict) {
            (Cause::Evacuation, (task.deployment() == Some(primary.id)).then(|| reason.to_owned()))
        } else if host.status != InstanceStatus::Active {
            (Cause::Drain, self.move_reason(task))
        } else if host.placement_status() != InstanceStatus::Active {
            (Cause::Reboot, self.move_reason(task))
        } else if findings::is_replaced(self.view, self.service, task) {
            (Cause::Quarantine, None)
        } else if self.moving.contains(&task.id) {
            (Cause::Move, self.move_reason(task))
        } else {
            return None;
        };

        let is_held = cause.respects_protection() && self.view.protected_until(task.id, self.now).is_some();
        (!is_held).then_some(Departure { cause, reason })
    }

    fn move_reason(&self, task: &Task) -> Option<String> {
        let (claimant, entry) = heir::of(self.view, task)?;
        Some(format!("Moved {}.", purpose(&claimant.key, entry.task)))
    }

    /// Returns the stop reason, if a fault of its host makes a task leave.
    fn evacuation(
        &mut self,
        primary: &Deployment,
        task: &Task,
        host: &ContainerInstance,
        verdict: &Verdict,
    ) -> Option<&'static str> {
        if is_stuck(host, verdict) {
            return Some(faults::HUNG_RUNTIME_REASON);
        }

        let leaves_at = faults::evacuation_time(self.view, self.service, task, self.now);
        self.next_at = earliest(self.next_at, leaves_at.filter(|at| *at > self.now));
        let reason = if verdict.is_cut_off && host.health.is_cut_off() && !host.are_tasks_withdrawn() {
            faults::NETWORK_REASON
        } else if leaves_at.is_some_and(|at| at <= self.now) {
            faults::WITHDRAWN_REASON
        } else {
            return None;
        };

        let has_sound_host = || faults::has_sound_host(self.view, self.service, primary);
        self.has_sound_host.get_or_insert_with(has_sound_host).then_some(reason)
    }
}

/// A hung container runtime neither starts containers nor runs their health checks, so a task that is still starting on that
/// host would never become healthy.
pub(super) fn is_stuck(host: &ContainerInstance, verdict: &Verdict) -> bool {
    host.health.checks.is_runtime_impaired
        && matches!(verdict.readiness, Readiness::Pending | Readiness::Warming)
        && verdict.changes_at.is_none()
}
