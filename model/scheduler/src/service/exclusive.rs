//! Plans services whose tasks must not overlap with their replacements: services that write to persistent volumes, and
//! services with `atMostOne`.
//!
//! Their deployment percentages do not apply. Old tasks stop first. Nothing starts until they are observed to have
//! stopped, or their host's lease has expired. If a replacement needs a new instance, the old task keeps running until
//! that instance is available.

use berth_model::ecs::lease;
use berth_model::ecs::placement::rejection::Reason;
use berth_model::ecs::resource::fits;
use berth_model::ecs::service::NewEvent;
use berth_model::ecs::task::{DesiredStatus, Task};
use berth_model::ecs::task_definition::TaskDefinition;
use berth_model::volume;
use berth_model::volume::obstacle::Obstacle;

use super::inventory::{Disposition, Inventory, LiveTask};
use super::place::Shortfall;
use super::{Planner, push_stops, push_unhealthy_stops};

const LOST_REASON: &str = "The container instance was lost, and the service runs at most one task.";

// === impl Planner ===

impl<'a> Planner<'a, '_> {
    /// Stops the tasks that must exit before their replacements start. Returns whether any of them may still be
    /// running. `is_obstructed` says that replacements would fail on their hosts, so that only surplus tasks stop.
    pub(super) fn awaits_predecessors(
        &mut self,
        inventory: &Inventory<'a>,
        is_obstructed: bool,
        texts: &mut Vec<NewEvent>,
    ) -> bool {
        let (view, service) = (self.view, self.service);
        let Some(definition) = view.task_definition(&self.primary.task_definition) else { return false };
        let writes = volume::view::claims(view, Some(service), &definition.facts)
            .iter()
            .any(|claim| claim.is_writable);
        if !writes && !service.settings.at_most_one {
            return false;
        }
        let mut is_waiting = false;
        let leaving = inventory.not_staying();
        for task in view.tasks_of(&service.key).filter(|task| task.is_placed() && !task.is_stopped()) {
            is_waiting |= if view.is_reachable(task) {
                task.desired == DesiredStatus::Stopped
                    || task.deployment() != Some(self.primary.id)
                    || leaving.contains(&task.id)
            } else {
                self.awaits_lost(task, texts)
            };
        }
        if is_waiting {
            self.stop_predecessors(inventory, definition, is_obstructed, texts);
        }
        is_waiting
    }

    /// Returns whether a task on a lost instance still blocks its replacement. Always false without `atMostOne`,
    /// because the task's persistent volume then decides whether a replacement can start.
    fn awaits_lost(&mut self, task: &Task, texts: &mut Vec<NewEvent>) -> bool {
        let service = self.service;
        if !service.settings.at_most_one {
            return false;
        }
        let (name, id, host) = (&service.key.name, task.id, task.instance);
        if !task.scheduling.is_fenced {
            texts.push(format!(
                "(service {name}) is waiting for lost (container-instance {host}) to return or be deregistered: (task {id}) \
                 started before atMostOne was set."
            ).into());
            return true;
        }
        // Every lease of a lost host began before it was declared lost, or before the controllers were restored.
        let lost_at = self.view.instance(host).map(|instance| instance.connected_at);
        let lost_at = lost_at.or_else(|| task.stop.as_ref().map(|stop| stop.at)).max(self.view.restored_at());
        let Some(fenced_at) = lost_at.map(|at| at.plus(lease::FENCED_AFTER)).filter(|at| self.now < *at)
        else {
            // The stop comes this late, so that a host that returns within its lease keeps the task. The replacement waits
            // for the next plan, because a host that returns before the stop is logged may still start the task.
            if task.stop.is_none() {
                push_stops(&mut self.plan, service, &[id], LOST_REASON);
            }
            return task.stop.is_none();
        };
        self.plan.wake_at(fenced_at);
        texts.push(format!(
            "(service {name}) is waiting for the lease of lost (container-instance {host}) to expire before it replaces (task {id})."
        ).into());
        true
    }

    fn stop_predecessors(
        &mut self,
        inventory: &Inventory<'a>,
        definition: &TaskDefinition,
        is_obstructed: bool,
        texts: &mut Vec<NewEvent>,
    ) {
        let desired = usize::try_from(self.service.desired_count).unwrap_or(usize::MAX);
        let is_outgoing = |live_task: &&LiveTask<'_>| {
            live_task.disposition != Disposition::Current && !self.is_protected(live_task)
        };
        let mut outgoing: Vec<&LiveTask<'_>> = inventory.live.iter().filter(is_outgoing).collect();
        let surplus = (inventory.live.len() - inventory.waiting().count()).saturating_sub(desired);
        // A running task is better than none, so keep the old task while its replacement cannot be placed.
        if outgoing.len() > surplus && (!self.can_replace(inventory, definition, texts) || is_obstructed) {
            outgoing.truncate(surplus);
        }
        let (mut replaced, mut unhealthy) = (inventory.orphans.clone(), Vec::new());
        for live_task in outgoing {
            if live_task.disposition == Disposition::Unhealthy { &mut unhealthy } else { &mut replaced }
                .push(live_task.task.id);
        }
        self.stop_replaced(inventory, &replaced);
        push_unhealthy_stops(&mut self.plan, self.view, self.service, &unhealthy);
    }

    /// Returns whether some instance can take a new task once the old tasks have exited. Records the reason if none
    /// can.
    fn can_replace(
        &mut self,
        inventory: &Inventory<'a>,
        definition: &TaskDefinition,
        texts: &mut Vec<NewEvent>,
    ) -> bool {
        let (facts, launching) = (&definition.facts, self.launching());
        let (view, needs, leaving) = (self.view, facts.requirements(), inventory.not_staying());
        let count = u32::from(inventory.waiting().next().is_none());
        let Some((pool, demand)) = self.demands(inventory, definition, count).pop_first() else {
            return false;
        };
        let rules = launching.rules(pool);
        let refusals = self.placer(&launching, &rules, facts, &leaving).reasons_by_instance(&needs);
        let is_possible = self.quota_obstacle().is_none()
            && refusals.iter().any(|rejection| {
                let is_temporary = |reason: &Reason| {
                    matches!(
                        reason,
                        Reason::Short(_)
                            | Reason::Full(_)
                            | Reason::Quota(_)
                            | Reason::DistinctInstance
                            | Reason::Volume(_, Obstacle::Writer(_))
                    )
                };
                let instance =
                    view.instance(rejection.instance).filter(|_| rejection.reasons.iter().all(is_temporary));
                instance.is_some_and(|instance| {
                    let mut held = instance.held.clone();
                    view.tasks_on(instance.id)
                        .filter(|task| leaving.contains(&task.id))
                        .for_each(|task| held.subtract(&task.held));
                    fits(&needs, &instance.capacity, &held).is_ok()
                })
            });
        if !is_possible {
            let mut shortfall = Shortfall::default();
            self.leave_unplaced((pool, demand), refusals, facts, &mut shortfall, texts);
            shortfall.unplaced = self.service.desired_count;
            self.record_shortfall(&mut shortfall);
        }
        is_possible
    }
}
