//! Chooses the tasks that a service can do without, and stops tasks with the reason that applies to each.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::id::TaskId;
use berth_types::ecs::capacity_provider::Distribution;
use berth_types::ecs::interruption;
use berth_types::ecs::task::{StopCode, Task};

use super::health::Readiness;
use super::inventory::{Disposition, Inventory, LiveTask};
use super::{Planner, push_unhealthy_stops};
use crate::deployment::Counts;
use crate::scale_in::Order;

impl<'a> Planner<'a, '_> {
    /// Stops the tasks that are replaced, surplus or of no use. Returns whether there were any. `blocked` new tasks wait
    /// below the ceiling, and `unplaced` ones for room.
    pub(super) fn stop_surplus(
        &mut self,
        inventory: &Inventory<'a>,
        counts: &Counts,
        blocked: u32,
        unplaced: u32,
    ) -> bool {
        // Nothing can stand in for an exclusive task, so even an unhealthy one runs until its replacement is prepared.
        let mut stops = counts.stops(if inventory.bounds.is_exclusive { 0 } else { blocked + unplaced });
        if self.keeps_old_tasks() {
            stops.old_healthy = stops.old_healthy.min(blocked);
        }
        let mut chosen = inventory.orphans.clone();
        let idle = |live_task: &&LiveTask<'_>| {
            live_task.disposition != Disposition::Current && live_task.readiness == Readiness::Pending
        };
        chosen.extend(inventory.live.iter().filter(idle).map(|live_task| live_task.task.id));
        let mut choose = |disposition: Disposition, count: u32, fits: fn(Readiness) -> bool| {
            let fits = |live_task: &&LiveTask<'_>| {
                live_task.disposition == disposition
                    && fits(live_task.readiness)
                    && (disposition != Disposition::Current || live_task.is_settled())
            };
            self.choose(inventory, count, fits, &mut chosen);
        };
        let is_shaky = |fitness| matches!(fitness, Readiness::Unhealthy | Readiness::Warming);
        choose(Disposition::Old, stops.old_not_healthy, is_shaky);
        choose(Disposition::Old, stops.old_healthy, |fitness| fitness == Readiness::Healthy);
        choose(Disposition::Draining, stops.draining_not_healthy, is_shaky);
        choose(Disposition::Draining, stops.draining_healthy, |fitness| fitness == Readiness::Healthy);
        choose(Disposition::Current, stops.current_not_healthy, |fitness| fitness != Readiness::Healthy);
        choose(Disposition::Current, stops.current_healthy, |fitness| fitness == Readiness::Healthy);
        choose(Disposition::Unhealthy, stops.unhealthy, |_| true);
        let has_stopped = !chosen.is_empty();
        self.stop(inventory, chosen);
        has_stopped
    }

    pub(super) fn stop(&mut self, inventory: &Inventory<'a>, chosen: Vec<TaskId>) {
        let failing = inventory.live.iter().filter(|it| it.disposition == Disposition::Unhealthy);
        let failing: BTreeSet<TaskId> = failing.map(|it| it.task.id).collect();
        let (unhealthy, chosen): (Vec<TaskId>, Vec<TaskId>) =
            chosen.into_iter().partition(|id| failing.contains(id));
        let (interrupted, chosen): (Vec<TaskId>, Vec<TaskId>) =
            chosen.into_iter().partition(|id| inventory.interrupted.contains(id));
        let interrupted: Vec<&Task> =
            interrupted.iter().filter_map(|id| self.view.task(*id)).map(AsRef::as_ref).collect();
        self.plan.stop(self.view, &interrupted, StopCode::SpotInterruption, interruption::REASON);
        self.stop_replaced(inventory, &chosen);
        push_unhealthy_stops(&mut self.plan, self.view, self.service, &unhealthy);
    }

    /// Appends to `chosen` up to `count` tasks for which `fits` returns true, in scale-in order.
    pub(super) fn choose(
        &mut self,
        inventory: &Inventory<'a>,
        count: u32,
        fits: impl Fn(&&LiveTask<'a>) -> bool,
        chosen: &mut Vec<TaskId>,
    ) {
        if count == 0 {
            return;
        }
        let (view, seed, launching) = (self.view, self.ids.short(), self.launching());
        let strategy = &self.service.placement.strategy;
        let order = |provider: Option<&str>| {
            let is_its =
                |live_task: &&LiveTask<'a>| provider.is_none() || live_task.task.provider() == provider;
            let counted = inventory.live.iter().filter(is_its).map(|live_task| live_task.task);
            let candidates = inventory.live.iter().filter(is_its).filter(&fits);
            let candidates = candidates.filter(|live_task| !self.is_protected(live_task));
            Order::new(
                view,
                strategy,
                seed,
                counted,
                candidates.map(|live_task| (live_task.task, live_task.condition(inventory))),
            )
        };
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let is_divided = launching.strategy.len() > 1
            && inventory
                .live
                .iter()
                .filter(&fits)
                .all(|it| it.disposition == Disposition::Current && it.task.provider().is_some());
        if !is_divided {
            chosen.extend(order(None).take(count).map(|task| task.id));
            return;
        }
        // Scale-in preserves the proportions of the capacity provider strategy.
        let names = launching.strategy.iter().map(|item| item.capacity_provider());
        let mut orders: BTreeMap<&str, _> = names.map(|name| (name, order(Some(name)).peekable())).collect();
        let gone: BTreeSet<TaskId> = chosen.iter().copied().collect();
        let mut division = Distribution::new(
            launching.strategy,
            inventory.current().filter(|task| !gone.contains(&task.id)),
        );
        for _ in 0..count {
            let provider = division.remove(|name| orders.get_mut(name).is_some_and(|it| it.peek().is_some()));
            chosen.extend(provider.and_then(|name| orders.get_mut(name)?.next()).map(|task| task.id));
        }
    }

    /// Returns whether the task has scale-in protection, which keeps scale-in and deployments from stopping it. A task
    /// that fails its health check or is on a DRAINING instance is not protected.
    pub(super) fn is_protected(&self, live_task: &LiveTask<'_>) -> bool {
        let may_be = matches!(live_task.disposition, Disposition::Current | Disposition::Old);
        may_be && self.view.protected_until(live_task.task.id, self.now).is_some()
    }
}
