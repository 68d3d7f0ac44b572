//! Holds back the starts of services whose tasks must not overlap with their replacements, until the old tasks are
//! observed to have stopped, or their host's lease has expired.

use berth_types::ecs::lease;
use berth_types::ecs::service::NewEvent;
use berth_types::ecs::task::{DesiredStatus, Task};

use super::inventory::Inventory;
use super::{Planner, push_stops};

const LOST_REASON: &str = "The container instance was lost, and the service runs at most one task.";

// === impl Planner ===

impl<'a> Planner<'a, '_> {
    /// Returns whether a task that must exit before the next one starts may still be running.
    pub(super) fn awaits_exit(&mut self, inventory: &Inventory<'a>, new_events: &mut Vec<NewEvent>) -> bool {
        let view = self.view;
        let service = self.service;
        if !inventory.bounds.is_exclusive {
            let stops_first =
                service.settings.rolling_update.is_some() && service.bounds.maximum_percent == 100;
            return stops_first && service.desired_count == 1 && inventory.is_any_stopping;
        }

        let mut is_waiting = false;
        let placed = view
            .tasks_of(&service.key)
            .filter(|task| task.is_placed() && (!task.scheduling.is_standby || task.observed.has_run()));
        for task in placed.filter(|task| !task.is_stopped()) {
            is_waiting |= if view.is_reachable(task) {
                task.shown_desired() == DesiredStatus::Stopped
            } else {
                self.awaits_lost(task, new_events)
            };
        }
        is_waiting
    }

    /// Returns whether a task on a lost instance still blocks its replacement. Always false without `atMostOne`,
    /// because the task's persistent volume then decides whether a replacement can start.
    fn awaits_lost(&mut self, task: &Task, new_events: &mut Vec<NewEvent>) -> bool {
        let service = self.service;
        if !service.settings.at_most_one {
            return false;
        }

        let name = &service.key.name;
        let id = task.id;
        let host = task.instance;
        if !task.scheduling.is_fenced {
            new_events.push(format!(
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
        new_events.push(format!(
            "(service {name}) is waiting for the lease of lost (container-instance {host}) to expire before it replaces (task {id})."
        ).into());
        true
    }
}
