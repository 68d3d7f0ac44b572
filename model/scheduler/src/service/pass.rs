//! The decisions about a service's tasks, in the order in which one planning pass makes them.

use berth_types::ecs::command::RolloutStep;
use berth_types::ecs::service::NewEvent;

use super::health::Readiness;
use super::inventory::{Disposition, Inventory};
use super::place::Shortfall;
use super::{Planner, backoff, events, faults, push_stops, standby};
use crate::deployment::Starts;

/// The maximum number of tasks that one plan starts; the next plan continues. The limit is large enough to amortise the
/// placer's setup, and small enough for the plan to be applied before the state changes much.
const STARTS_PER_PLAN: u32 = 10_000;

/// What a pass has to record on the service.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) events: Vec<NewEvent>,
    pub(super) steps: Vec<RolloutStep>,
    /// Whether tasks are still to start.
    pub(super) is_waiting: bool,
}

/// Whether new tasks may start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gate {
    Open,
    /// A task that must not overlap with its replacement may still run.
    AwaitsExit,
    /// A hook holds back the deployment, and there is no earlier one to start tasks of.
    AwaitsHook,
}

/// What may happen to the tasks that are being replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OldTasks {
    MayMakeWay,
    /// Their replacements could not start even if they stopped.
    Stay,
}

// === impl Planner ===

impl<'a> Planner<'a, '_> {
    /// Starts and stops tasks according to the deployment's counts.
    pub(super) fn start_and_stop_tasks(&mut self, inventory: &Inventory<'a>) -> Progress {
        let mut progress = Progress { is_waiting: true, ..Progress::default() };

        // The first two steps make the counts out of date, so each of them ends the pass if it acts.
        if self.stop_surplus_waiting(inventory) {
            return progress;
        }
        let gate = self.gate(inventory, &mut progress.events);
        if self.advance_standbys(inventory, gate.free_slots(inventory)) {
            return progress;
        }

        if self.primary.trouble.halted {
            let reason = events::scaling_reason(self.primary.id);
            push_stops(&mut self.plan, self.service, &inventory.orphans, &reason);
            return Progress { is_waiting: false, ..progress };
        }

        let old_tasks = self.check_obstacles(inventory, &mut progress.events);
        let starts = gate.starts(self, inventory);
        let count = self.apply_backoff(inventory, starts.now, &mut progress);
        let mut shortfall = self.start(inventory, gate, count, &mut progress.events);

        // Old tasks also stay while the new ones wait for a machine.
        let for_now = if shortfall.is_growing { OldTasks::Stay } else { old_tasks };
        self.stop_replaced_tasks(inventory, gate, for_now, starts, &mut shortfall, &mut progress.events);

        if shortfall.is_known {
            self.record_shortfall(&mut shortfall);
        }
        if starts.blocked > 0 && old_tasks == OldTasks::MayMakeWay && self.awaits_nothing(inventory) {
            progress.events.push(events::stuck(self.service).into());
        }
        progress.is_waiting = starts.now > 0 || gate == Gate::AwaitsExit || shortfall.unplaced > 0;
        progress
    }

    fn gate(&mut self, inventory: &Inventory<'a>, events: &mut Vec<NewEvent>) -> Gate {
        if self.awaits_exit(inventory, events) {
            Gate::AwaitsExit
        } else if self.is_held() && self.primary.id == self.target.id {
            Gate::AwaitsHook
        } else {
            Gate::Open
        }
    }

    /// Reports what keeps the replacements of healthy tasks from starting.
    fn check_obstacles(&mut self, inventory: &Inventory<'a>, events: &mut Vec<NewEvent>) -> OldTasks {
        let mut old = inventory.live.iter().filter(|live| live.disposition == Disposition::Old);
        let mut obstacles = Vec::new();
        if self.service.desired_count > 0 && old.any(|live| live.readiness == Readiness::Healthy) {
            if let Some(excess) = self.quota_obstacle() {
                obstacles.push(self.await_quota(excess));
            }
            if let Some(text) = faults::start_obstacle(self.view, self.service, self.primary) {
                obstacles.push(text.into());
            }
        }
        let old_tasks = if obstacles.is_empty() { OldTasks::MayMakeWay } else { OldTasks::Stay };
        events.extend(obstacles);

        if inventory.is_any_cut_off {
            events.push(faults::cut_off(self.service).into());
        }
        old_tasks
    }

    /// Returns how many of `count` tasks may start now, and records when the others will.
    fn apply_backoff(&mut self, inventory: &Inventory<'a>, count: u32, progress: &mut Progress) -> u32 {
        let not_before = backoff::not_before(self.primary, self.policy).filter(|at| *at > self.now);
        // The backoff applies only to replacements of failed tasks, not to tasks started because of a lost host or a
        // higher desired count.
        let next_attempt_at = if inventory.crashed > 0 { not_before } else { None };
        let is_looping = self.primary.crashes >= backoff::CRASH_LOOP_THRESHOLD;

        let mut waiting = 0;
        if let Some(at) = next_attempt_at {
            waiting = count.min(inventory.crashed);
            self.plan.wake_at(at);
        }
        if waiting > 0 {
            self.plan
                .notes
                .push(format!("{waiting} tasks are in backoff after {} crashes", self.primary.crashes));
            if is_looping {
                progress.events.push(events::crash_loop(self.service));
            }
        }

        if next_attempt_at != self.primary.trouble.next_attempt_at {
            progress.steps.push(RolloutStep::RetryAt(self.primary.id, next_attempt_at));
            if is_looping && let Some(at) = next_attempt_at {
                progress.events.push(events::next_attempt(self.service, self.primary, at, self.now).into());
            }
        }
        count - waiting
    }

    /// Places the queued tasks, and `count` new ones.
    fn start(
        &mut self,
        inventory: &Inventory<'a>,
        gate: Gate,
        count: u32,
        events: &mut Vec<NewEvent>,
    ) -> Shortfall {
        if !gate.may_place(inventory) || (count == 0 && inventory.waiting().next().is_none()) {
            return Shortfall::default();
        }
        if count > STARTS_PER_PLAN {
            self.plan.wake_at(self.now);
        }
        let Some(definition) = self.view.task_definition(&self.primary.task_definition) else {
            self.plan
                .notes
                .push(format!("task definition {} no longer exists", self.primary.task_definition));
            return Shortfall::default();
        };
        self.place(inventory, definition, count.min(STARTS_PER_PLAN), events)
    }

    /// Stops the tasks that the service can do without. If there are none, it replaces those that have to stop first.
    fn stop_replaced_tasks(
        &mut self,
        inventory: &Inventory<'a>,
        gate: Gate,
        old_tasks: OldTasks,
        starts: Starts,
        shortfall: &mut Shortfall,
        events: &mut Vec<NewEvent>,
    ) {
        let blocked = if old_tasks == OldTasks::Stay { 0 } else { starts.blocked };
        let has_stopped = self.stop_surplus(inventory, blocked, shortfall.unplaced);
        if has_stopped || old_tasks == OldTasks::Stay || gate == Gate::AwaitsExit {
            return;
        }

        let queued = if gate.may_place(inventory) { 0 } else { inventory.waiting().count() as u32 };
        self.stop_first(inventory, Starts { blocked: blocked + queued, ..starts }, shortfall, events);
    }

    /// Returns whether nothing is under way that could unblock the deployment.
    fn awaits_nothing(&self, inventory: &Inventory<'a>) -> bool {
        inventory.is_idle() && self.plan.has_no_commands() && self.plan.next_wake.is_none()
    }
}

// === impl Gate ===

impl Gate {
    /// Returns how many standby tasks may start within `maximumPercent`.
    fn free_slots(self, inventory: &Inventory<'_>) -> u32 {
        let counts = inventory.counts();
        if self == Self::AwaitsExit { 0 } else { counts.max_running.saturating_sub(counts.occupied) }
    }

    fn starts(self, planner: &Planner<'_, '_>, inventory: &Inventory<'_>) -> Starts {
        match self {
            Self::Open => standby::remaining_starts(planner.view, inventory, inventory.counts().starts()),
            Self::AwaitsExit | Self::AwaitsHook => Starts { now: 0, blocked: 0 },
        }
    }

    /// A task that was queued to get a new instance for a stop-first replacement is above the ceiling, and has to wait.
    fn may_place(self, inventory: &Inventory<'_>) -> bool {
        let counts = inventory.counts();
        self != Self::AwaitsExit
            && (counts.occupied <= counts.max_running || counts.max_running > counts.desired)
    }
}
