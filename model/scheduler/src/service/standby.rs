//! Follows standby tasks: starts those whose predecessors have stopped and whose room is free, and dismisses those that will
//! not be needed or could not start.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_planners::Policy;
use berth_state::command::Command;
use berth_state::ecs::view::placement::obstacles;
use berth_state::ecs::view::{heir, kept_room};
use berth_state::state::State;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::ecs::command::{PlaceTasks, QueuedPlacement};
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::placement::{Decision, DecisionMethod};
use berth_types::ecs::priority;
use berth_types::ecs::room::KeptRoom;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::volume::obstacle::Obstacle;

use super::inventory::Inventory;
use super::{Planner, events, push_stops, stand_in};
use crate::deployment::Starts;
use crate::eligibility::can_prepare_heir;
use crate::gpu;
use crate::handover::priority_of;

/// The room that other tasks will leave to a service, as soon as a task of the service is prepared for it.
pub(super) struct Heirs<'a> {
    view: &'a State,
    promises: Vec<&'a KeptRoom>,
}

/// Returns whether a standby task waits for nothing but the stop of its predecessor.
pub(super) fn is_ready(view: &State, standby: &Task) -> bool {
    standby.is_prepared() && heir::awaited_by(view, standby).is_empty()
}

pub(super) fn stand_by(mut task: Task, predecessor: &Task) -> Task {
    task.scheduling.predecessor = Some(predecessor.id);
    task.scheduling.is_standby = true;
    task
}

/// Takes the standby tasks out of the numbers of tasks to start. Each gets the slot that its predecessor leaves.
pub(super) fn remaining_starts(view: &State, inventory: &Inventory<'_>, starts: Starts) -> Starts {
    if inventory.standbys.is_empty() {
        return starts;
    }

    let counts = inventory.counts();
    let all = inventory.standbys.len() as u32;
    let due = inventory.standbys.iter().filter(|task| is_due(view, task)).count() as u32;
    let uncovered = counts.desired.saturating_sub(counts.current + all);
    let now = starts.now.saturating_sub(due).min(uncovered);
    Starts { now, blocked: starts.blocked.saturating_sub(all - due).min(uncovered - now) }
}

/// Returns the task that a standby task still waits for.
fn predecessor<'a>(view: &'a State, standby: &Task) -> Option<&'a Task> {
    let task = view.task(standby.scheduling.predecessor?)?;
    (!task.is_stopped() && view.awaits_stop(task)).then_some(task)
}

/// Returns whether the predecessor of a standby task serves no longer.
fn is_due(view: &State, standby: &Task) -> bool {
    predecessor(view, standby).is_none_or(|task| task.shown_desired() == DesiredStatus::Stopped)
}

// === impl Heirs ===

impl<'a> Heirs<'a> {
    pub(super) fn new(view: &'a State, service: &Service, policy: &Policy) -> Self {
        let may_have_to_stop = |task: &Task| {
            task.desired == DesiredStatus::Running
                && priority_of(view, task) < Some(priority::of_service(service))
        };
        // The room is for the version that works, whose tasks are planned apart.
        let is_for_stand_in = stand_in::due(view, service).is_some();
        let is_open = |entry: &&KeptRoom| {
            !is_for_stand_in
                && view.task(entry.task).is_none()
                && heir::holders(view, entry).any(may_have_to_stop)
                && can_prepare_heir(view, policy, entry.host)
        };
        Self { view, promises: kept_room::promised_to(view, &service.key).filter(is_open).collect() }
    }

    pub(super) fn on(mut self, host: InstanceId) -> Self {
        self.promises.retain(|entry| entry.host == host);
        self
    }

    /// Returns a standby task like `model` for the first promise in whose room it will fit.
    pub(super) fn stand_by(&mut self, model: &Task, predecessor: Option<&Task>) -> Option<Task> {
        let view = self.view;
        let (at, task) = self.promises.iter().enumerate().find_map(|(at, entry)| {
            let host = view.instance(entry.host)?;
            let lender = Some(host.cluster.clone()).filter(|cluster| *cluster != model.cluster);
            let decision =
                Decision { lender, ..Decision::predetermined(DecisionMethod::Ranked, host.zone()) };
            let mut task = Task { id: entry.task, instance: host.id, ..model.clone() };
            task.scheduling.decision.get_or_insert_with(|| Arc::new(decision));
            task.scheduling.queue = None;
            task.scheduling.predecessor = predecessor.map(|old| old.id);
            task.scheduling.is_standby = true;

            let leaving = Vec::from_iter(heir::holders(view, entry).chain(predecessor));
            obstacles(view, &task, &leaving).is_empty().then_some((at, task))
        })?;
        self.promises.remove(at);
        Some(task)
    }
}

// === impl Planner ===

impl<'a> Planner<'a, '_> {
    /// Starts up to `slots` standby tasks, or dismisses some. Returns whether it did, which ends the planning pass.
    pub(super) fn advance_standbys(&mut self, inventory: &Inventory<'a>, slots: u32) -> bool {
        if inventory.standbys.is_empty() {
            return false;
        }

        let view = self.view;
        let current: BTreeSet<TaskId> = inventory.current().map(|task| task.id).collect();
        let desired = if self.service.is_daemon() { usize::MAX } else { inventory.bounds.desired as usize };
        let mut wanted = desired.saturating_sub(current.len());

        let mut standbys = inventory.standbys.clone();
        standbys.retain(|task| task.is_standing_by() || !view.is_reachable(task));
        standbys.sort_by_key(|task| !is_due(view, task));
        let mut present = inventory.live.len() + standbys.iter().filter(|task| is_due(view, task)).count();
        let lacks_room = self.service.refused.is_some() && !self.service.is_daemon();
        let stand_in = stand_in::deployment(self.service).map(|earlier| earlier.id);

        let mut started = Vec::new();
        let mut dismissed = Vec::new();
        for task in standbys {
            let has_slot = started.len() < slots as usize;
            let mut predecessor = predecessor(view, task);
            // A task that fits beside its predecessor must not sit on the room while the service lacks a task.
            if lacks_room
                && present < desired
                && has_slot
                && !is_due(view, task)
                && obstacles(view, task, &[]).is_empty()
            {
                predecessor = None;
                present += 1;
            }

            let holders = heir::awaited_by(view, task);
            let obstacles =
                obstacles(view, task, &Vec::from_iter(holders.iter().copied().chain(predecessor)));
            let is_passing = |reason: &Reason| {
                inventory.is_any_stopping && matches!(reason, Reason::Volume(_, Obstacle::Writer(_)))
            };
            let is_deployed = (task.deployment() == Some(self.primary.id) && !self.primary.trouble.halted)
                || task.deployment() == stand_in;
            // Once its predecessor is stopping, a prepared task is the quickest way back, whatever was deployed since.
            let is_needed = wanted > 0
                && (is_deployed || (is_ready(view, task) && is_due(view, task)))
                && predecessor.is_none_or(|old| !current.contains(&old.id));
            let would_get_no_slot = predecessor.is_none() && !has_slot && !inventory.is_any_stopping;
            if !is_needed || !obstacles.iter().all(is_passing) || would_get_no_slot {
                dismissed.push(task.id);
                continue;
            }

            wanted -= 1;
            if predecessor.is_none() && holders.is_empty() && obstacles.is_empty() && has_slot {
                started.push(task.clone());
            }
        }

        push_stops(&mut self.plan, self.service, &dismissed, &events::scaling_reason(self.primary.id));
        gpu::assign(view, &mut started);
        for tasks in started.chunks(TASKS_PER_COMMAND) {
            let placings = tasks.iter().map(QueuedPlacement::of).collect();
            self.plan.commands.push(Command::PlaceTasks(PlaceTasks { placings, claim: None }));
        }
        !(started.is_empty() && dismissed.is_empty())
    }
}
