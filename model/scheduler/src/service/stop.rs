//! Chooses the tasks that a service can do without, and stops tasks with the reason that applies to each.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::id::TaskId;
use berth_types::ecs::capacity_provider::Distribution;
use berth_types::ecs::task::StopCode;

use super::health::Readiness;
use super::inventory::{Disposition, Inventory, LiveTask};
use super::{Planner, events, push_stops_with, push_unhealthy_stops};
use crate::scale_in::Order;

impl<'a> Planner<'a, '_> {
    /// Stops the tasks that are replaced, surplus or of no use. Returns whether there were any. `blocked` new tasks wait
    /// below the ceiling, and `unplaced` ones for room.
    pub(super) fn stop_surplus(&mut self, inventory: &Inventory<'a>, blocked: u32, unplaced: u32) -> bool {
        // Nothing can stand in for an exclusive task, so even an unhealthy one runs until its replacement is prepared.
        let mut stops =
            inventory.counts().stops(if inventory.bounds.is_exclusive { 0 } else { blocked + unplaced });
        if self.keeps_old_tasks() {
            stops.old_healthy = stops.old_healthy.min(blocked);
        }

        let mut chosen = inventory.orphans.clone();
        let idle = |live: &&LiveTask<'_>| {
            live.disposition != Disposition::Current && live.readiness == Readiness::Pending
        };
        chosen.extend(inventory.live.iter().filter(idle).map(|live| live.task.id));

        let mut choose = |disposition: Disposition, count: u32, fits: fn(Readiness) -> bool| {
            let fits = |live: &&LiveTask<'_>| {
                live.disposition == disposition
                    && fits(live.readiness)
                    && (disposition != Disposition::Current || live.is_settled())
            };
            self.choose(inventory, count, fits, &mut chosen);
        };
        let is_shaky = |readiness| matches!(readiness, Readiness::Unhealthy | Readiness::Warming);
        choose(Disposition::Old, stops.old_not_healthy, is_shaky);
        choose(Disposition::Old, stops.old_healthy, |readiness| readiness == Readiness::Healthy);
        choose(Disposition::Draining, stops.draining_not_healthy, is_shaky);
        choose(Disposition::Draining, stops.draining_healthy, |readiness| readiness == Readiness::Healthy);
        choose(Disposition::Current, stops.current_not_healthy, |readiness| readiness != Readiness::Healthy);
        choose(Disposition::Current, stops.current_healthy, |readiness| readiness == Readiness::Healthy);
        choose(Disposition::Unhealthy, stops.unhealthy, |_| true);

        let has_stopped = !chosen.is_empty();
        self.stop(inventory, chosen);
        has_stopped
    }

    pub(super) fn stop(&mut self, inventory: &Inventory<'a>, chosen: Vec<TaskId>) {
        let chosen = BTreeSet::from_iter(chosen);
        let scaling = events::scaling_reason(self.primary.id);
        let mut by_reason: BTreeMap<&str, (StopCode, Vec<TaskId>)> = BTreeMap::new();
        let mut unhealthy = Vec::new();
        let live = BTreeMap::from_iter(
            inventory
                .live
                .iter()
                .filter(|live| chosen.contains(&live.task.id))
                .map(|live| (live.task.id, live)),
        );

        for id in chosen.iter().copied() {
            let live = live.get(&id);
            if live.is_some_and(|live| live.disposition == Disposition::Unhealthy) {
                unhealthy.push(id);
                continue;
            }
            let departure = live.and_then(|live| live.departure.as_ref());
            let code = departure
                .map_or(StopCode::ServiceSchedulerInitiated, |departure| departure.cause.stop_code());
            let reason = departure.and_then(|departure| departure.reason.as_deref()).unwrap_or(&scaling);
            let (_, tasks) = by_reason.entry(reason).or_insert((code, Vec::new()));
            tasks.push(id);
        }

        for (reason, (code, tasks)) in by_reason {
            push_stops_with(&mut self.plan, self.service, &tasks, code, reason);
        }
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

        let view = self.view;
        let seed = self.ids.short();
        let launching = self.launching();
        let strategy = &self.service.placement.strategy;
        let order = |provider: Option<&str>| {
            let is_of_provider =
                |live: &&LiveTask<'a>| provider.is_none() || live.task.provider() == provider;
            let counted = inventory.live.iter().filter(is_of_provider).map(|live| live.task);
            let candidates = inventory.live.iter().filter(is_of_provider).filter(&fits);
            let candidates = candidates.filter(|live| !self.is_protected(live));
            Order::new(
                view,
                strategy,
                seed,
                counted,
                candidates.map(|live| (live.task, live.condition(inventory))),
            )
        };

        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let is_divided = launching.strategy.len() > 1
            && inventory
                .live
                .iter()
                .filter(&fits)
                .all(|live| live.disposition == Disposition::Current && live.task.provider().is_some());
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
            let provider =
                division.remove(|name| orders.get_mut(name).is_some_and(|order| order.peek().is_some()));
            if let Some(name) = provider
                && let Some(task) = orders.get_mut(name).and_then(Iterator::next)
            {
                chosen.push(task.id);
            }
        }
    }

    /// Returns whether the task has scale-in protection, which keeps scale-in and deployments from stopping it. A task
    /// that fails its health check is not protected, and `departure` has already decided for one that is to leave.
    pub(super) fn is_protected(&self, live: &LiveTask<'_>) -> bool {
        let may_be = matches!(live.disposition, Disposition::Current | Disposition::Old);
        may_be && self.view.protected_until(live.task.id, self.now).is_some()
    }
}
