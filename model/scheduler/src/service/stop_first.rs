//! Replaces the tasks that must stop before their replacements can start (docs/design/stopping-tasks.md).
//!
//! The replacement is placed as a standby task, which has its room kept and pulls its images. The old task stops only once
//! that task is prepared, and within the service's floor. If the preparation fails, the old task keeps running.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::core::id::TaskId;
use berth_types::ecs::service::NewEvent;
use berth_types::ecs::task::Task;

use super::health::Readiness;
use super::inventory::{Disposition, Inventory, LiveTask};
use super::place::Shortfall;
use super::standby::{Heirs, is_ready, stand_by};
use super::{Planner, backoff};
use crate::deployment::Starts;
use crate::eligibility::can_prepare;

/// The most old tasks for which one plan looks for a replacement's place. Each costs a pass over the hosts.
const ATTEMPTS_PER_PLAN: usize = 200;

/// How many more tasks may stop before the service reaches its floor.
#[derive(Clone, Copy)]
struct Allowance {
    healthy: u32,
    /// Also counts old tasks of unknown health, which are probably serving.
    serving: u32,
}

// === impl Allowance ===

impl Allowance {
    /// Returns what is left once the task has stopped, or `None` if the task must not stop.
    fn after(self, task: &LiveTask<'_>) -> Option<Self> {
        let is_healthy = task.readiness == Readiness::Healthy;
        let is_serving = is_healthy || (task.readiness == Readiness::Warming && task.task.is_running());
        Some(Self {
            healthy: self.healthy.checked_sub(is_healthy.into())?,
            serving: self.serving.checked_sub(is_serving.into())?,
        })
    }
}

// === impl Planner ===

impl<'a> Planner<'a, '_> {
    pub(super) fn stop_first(
        &mut self,
        inventory: &Inventory<'a>,
        starts: Starts,
        shortfall: &mut Shortfall,
        new_events: &mut Vec<NewEvent>,
    ) {
        if starts.blocked == 0 && shortfall.unplaced == 0 && inventory.standbys.is_empty() {
            return;
        }

        let counts = inventory.counts();
        let is_starting =
            inventory.current().filter(|task| task.is_placed()).count() as u32 > counts.current_healthy;
        let is_moving = is_starting || starts.now > shortfall.unplaced || inventory.is_any_stopping;
        // Nothing more stops while the wait may end by itself: tasks that start first will free the ceiling, and a task
        // that is stopping may free the room.
        let blocked = if is_moving && counts.max_running > counts.desired { 0 } else { starts.blocked };
        let unplaced =
            if inventory.is_any_stopping || self.keeps_old_tasks() { 0 } else { shortfall.unplaced };

        let outgoing = self.outgoing(inventory);
        let healthy = counts.current_healthy + counts.old_healthy + counts.draining_healthy;
        let warming =
            outgoing.iter().filter(|old| old.readiness == Readiness::Warming && old.task.is_running());
        let serving = healthy + warming.count() as u32;
        let is_old_starting = outgoing.iter().any(|old| old.task.is_pending());
        // Old tasks that never become healthy must not block their own fix.
        let is_deadlocked = !is_moving && !is_old_starting && counts.occupied >= counts.max_running;
        let mut allowance = Allowance {
            healthy: healthy.saturating_sub(counts.min_healthy),
            serving: serving.saturating_sub(counts.min_healthy).max(is_deadlocked.into()),
        };

        let successors: BTreeMap<Option<TaskId>, &Task> =
            inventory.standbys.iter().map(|task| (task.scheduling.predecessor, *task)).collect();
        let mut stops = Vec::new();
        let mut unprepared = Vec::new();
        for old in outgoing {
            match (successors.get(&Some(old.task.id)), allowance.after(old)) {
                (None, _) => unprepared.push(old),
                (Some(successor), Some(rest)) => {
                    allowance = rest;
                    if is_ready(self.view, successor) {
                        stops.push(old.task.id);
                    }
                }
                // The old task has become healthy since, and so will only stop for a task that runs beside it.
                (Some(successor), None) if counts.min_healthy >= counts.desired && !is_moving => {
                    stops.push(successor.id);
                }
                (Some(_), None) => {}
            }
        }

        unprepared.retain(|old| allowance.after(old).is_some());
        let is_backing_off =
            inventory.crashed > 0 && backoff::not_before(self.primary, self.policy) > Some(self.now);
        // A second placer would not know of the tasks that this pass has placed, so those go into the state first.
        if blocked + unplaced > 0 && !unprepared.is_empty() && !is_backing_off && self.plan.has_no_commands()
        {
            stops.extend(self.prepare(
                inventory,
                blocked + unplaced,
                unprepared,
                allowance,
                shortfall,
                new_events,
            ));
        }
        self.stop(inventory, stops);
    }

    /// Returns the tasks that are to be replaced, in scale-in order.
    fn outgoing<'i>(&mut self, inventory: &'i Inventory<'a>) -> Vec<&'i LiveTask<'a>> {
        let is_outgoing = |live: &&LiveTask<'_>| {
            let starts_first = live.disposition == Disposition::Draining
                && live.cause().is_some_and(|cause| !cause.may_stop_first());
            live.disposition != Disposition::Current && live.readiness != Readiness::Pending && !starts_first
        };
        let by_id: BTreeMap<TaskId, _> =
            inventory.live.iter().filter(is_outgoing).map(|live| (live.task.id, live)).collect();
        let mut order = Vec::new();
        self.choose(inventory, by_id.len() as u32, is_outgoing, &mut order);
        order.iter().filter_map(|id| by_id.get(id).copied()).collect()
    }

    /// Places standby tasks for up to `count` of the `old` tasks. Returns the tasks to stop at once.
    fn prepare(
        &mut self,
        inventory: &Inventory<'a>,
        count: u32,
        mut old: Vec<&LiveTask<'a>>,
        mut allowance: Allowance,
        shortfall: &mut Shortfall,
        new_events: &mut Vec<NewEvent>,
    ) -> Vec<TaskId> {
        let Some(definition) = self.view.task_definition(&self.primary.task_definition) else {
            return Vec::new();
        };
        let launching = self.launching();
        let leaving = inventory.not_staying();
        let needs = definition.facts.requirements();
        let was_refused = shortfall.unplaced > 0;
        let mut standbys = Vec::new();
        let mut stops = Vec::new();
        let mut heirs = Heirs::new(self.view, self.service, self.policy);

        old.truncate(ATTEMPTS_PER_PLAN);
        shortfall.is_known = true;
        let count = count.min(old.len() as u32).saturating_sub(inventory.waiting().count() as u32);
        for (pool, mut demand) in self.demands(inventory, definition, count) {
            for queued in &demand.waiting {
                let mut task = Task { id: self.ids.task(), created_at: self.now, ..Task::clone(queued) };
                task.scheduling.queue = None;
                demand.new.push(task);
            }

            let rules = launching.rules(pool);
            let mut placer = self.placer(&launching, &rules, &definition.facts, &leaving);
            let wanted = demand.new.len();
            let mut refusals = None;
            // The old tasks that get no replacement here stay in the list, for the next capacity provider.
            old.retain(|old| {
                if demand.new.is_empty() {
                    return true;
                }
                let Some(rest) = allowance.after(old) else { return true };

                let (instance, decision) = match placer.decide_after(old.task, &needs) {
                    Ok(place) => place,
                    Err(refused) => {
                        let Some(heir) =
                            demand.new.last().and_then(|task| heirs.stand_by(task, Some(old.task)))
                        else {
                            refusals = Some(refused);
                            return true;
                        };
                        allowance = rest;
                        demand.new.pop();
                        standbys.push(heir);
                        stops.extend(demand.waiting.pop().map(|queued| queued.id));
                        return false;
                    }
                };

                allowance = rest;
                match demand.new.pop() {
                    Some(mut task) if can_prepare(self.view, self.policy, instance) => {
                        task.instance = instance;
                        task.scheduling.decision = Some(Arc::new(decision));
                        standbys.push(stand_by(task, old.task));
                        // The standby task takes the place of one that was queued for a new instance.
                        stops.extend(demand.waiting.pop().map(|queued| queued.id));
                    }
                    Some(_) | None => stops.push(old.task.id),
                }
                false
            });

            let has_prepared_none = demand.new.len() == wanted;
            if has_prepared_none
                && !was_refused
                && let Some(refusals) = refusals
            {
                // Only one task counts as unplaced, unless some are queued already.
                demand.new.truncate(usize::from(demand.waiting.is_empty()));
                self.leave_unplaced(pool, demand, refusals, &definition.facts, shortfall, new_events);
            }
        }

        self.push_starts(standbys);
        stops
    }
}
