//! What a deployment does when its cluster's quota has no room for its tasks.

use std::time::Duration;

use berth_state::command::Command;
use berth_types::ecs::command::AdvanceService;
use berth_types::ecs::quota::QuotaExcess;
use berth_types::ecs::service::{NewEvent, ServiceAction};
use berth_types::ecs::task::DesiredStatus;

use super::inventory::Inventory;
use super::{PLACEMENT_RETRY, Planner, advance, events};

/// How long a deployment waits for room for its first task. The room may be in use by another service's deployment.
pub(super) const QUOTA_TIMEOUT: Duration = Duration::from_secs(300);

// === impl Planner ===

impl Planner<'_, '_> {
    /// Returns the limit that a new task would exceed even after the old ones had stopped. They are then kept.
    pub(super) fn quota_obstacle(&self) -> Option<QuotaExcess> {
        self.view.quotas.get(&self.service.key.cluster)?;
        let definition = self.view.task_definition(&self.primary.task_definition)?;
        self.view.replacement_excess(&self.service.key, &definition.facts.requirements())
    }

    /// Returns the reason for failing a deployment that the quota has kept from starting any task.
    pub(super) fn quota_failure(&self, inventory: &Inventory<'_>) -> Option<String> {
        let view = self.view;
        let key = &self.service.key;
        if self.now.since(self.target.created_at) < QUOTA_TIMEOUT
            || self.service.desired_count == 0
            || self.is_held()
        {
            return None;
        }
        let needs = view.task_definition(&self.target.task_definition)?.facts.requirements();
        let excess = view.budget(&key.cluster).excess(&needs)?;

        let has_started = inventory
            .live
            .iter()
            .any(|live| live.task.is_placed() && live.task.deployment() == Some(self.target.id));
        // After a long hook, the deployment must first get its chance to stop old tasks.
        let was_refused = self.service.refused.is_some() || self.quota_obstacle().is_some();
        let makes_room = view.tasks_of(key).any(|task| {
            task.desired == DesiredStatus::Stopped && !task.is_stopped() && view.awaits_stop(task)
        });
        (!has_started && !makes_room && was_refused).then(|| format!("{}.", excess.summary()))
    }

    /// Schedules another attempt, and returns the service event about the quota.
    pub(super) fn await_quota(&mut self, excess: QuotaExcess) -> NewEvent {
        self.plan.wake_at(self.now.plus(PLACEMENT_RETRY));
        ServiceAction::TaskPlacementFailure.with(excess.event(self.service.key.name.as_str()))
    }

    /// Records the service event about a quota, unless it is a repetition. Returns whether it was recorded.
    pub(super) fn announce_quota(&mut self, excess: QuotaExcess) -> bool {
        let event = self.await_quota(excess);
        let is_new = events::is_new(self.service, self.target, self.now, event.message());
        if is_new {
            let events = vec![event];
            self.plan
                .commands
                .push(Command::AdvanceService(AdvanceService { events, ..advance(self.service) }));
        }
        is_new
    }
}
