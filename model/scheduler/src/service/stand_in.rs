//! Replaces the lost tasks of the last version that worked, while a newer deployment has failed or fits nowhere.

use berth_state::command::Command;
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::ecs::service::{Deployment, Rollout, Service};

use super::health::Readiness;
use super::inventory::{Disposition, Inventory, LiveTask};
use super::traffic_shift::plan_retained_deployment;
use super::{Planner, backoff};
use crate::eligibility::bounds;

/// Returns the deployment that stands in for the primary one, if that has failed, keeps crashing or lacks room.
pub(super) fn deployment(service: &Service) -> Option<&Deployment> {
    let primary = service.primary()?;
    let lacks_room = primary.rollout == Rollout::InProgress && service.refused.is_some();
    // A restart policy decides by itself whether a task runs again.
    if !(has_failed(service) || lacks_room) || service.spec.restart_policy.is_some() || service.is_daemon() {
        return None;
    }
    service.deployment(service.records.last_good(primary.id)?.id)
}

/// Returns the deployment for whose missing tasks room is to be made, instead of for those of a failed one.
pub(crate) fn due<'a>(view: &State, service: &'a Service) -> Option<&'a Deployment> {
    let is_short = || kept_room::staying_tasks(view, &service.key).count() < service.desired_count as usize;
    deployment(service)
        .filter(|earlier| has_failed(service) && is_short() && !bounds(view, service, earlier).is_exclusive)
}

fn has_failed(service: &Service) -> bool {
    service.primary().is_some_and(|primary| match primary.rollout {
        Rollout::Failed => true,
        Rollout::InProgress => primary.crashes >= backoff::CRASH_LOOP_THRESHOLD,
        Rollout::Completed => false,
    })
}

// === impl Planner ===

impl Planner<'_, '_> {
    /// Starts tasks of the earlier version before the failed one gets another attempt. Returns whether it started any.
    pub(super) fn stand_in_for_failed_version(&mut self, inventory: &Inventory<'_>) -> bool {
        // A task that would only be stopped again for the next attempt is of no use. A version without room makes none.
        let keeps_stopping = inventory.bounds.may_stop_first()
            && !self.target.trouble.halted
            && self.target.failed_tasks == 0
            && self.service.refused.is_none();
        has_failed(self.service) && !keeps_stopping && self.start_stand_ins(inventory)
    }

    /// Starts tasks of the earlier version in free room, after this pass has found none for the new one. Returns whether
    /// it started any.
    pub(super) fn stand_in_for_unplaced_version(&mut self, inventory: &Inventory<'_>) -> bool {
        let is_stuck = self.service.refused.is_some()
            && self.plan.has_no_commands()
            && inventory.current().next().is_none()
            && inventory.standbys.is_empty()
            && kept_room::promised_to(self.view, &self.service.key).next().is_none();
        is_stuck && self.start_stand_ins(inventory)
    }

    fn start_stand_ins(&mut self, inventory: &Inventory<'_>) -> bool {
        let Some(earlier) = deployment(self.service) else { return false };
        if self.keeps_old() || inventory.bounds.is_exclusive || self.touched_volume().is_some() {
            return false;
        }

        let counts = inventory.counts();
        let is_earlier = |live: &&LiveTask<'_>| live.task.deployment() == Some(earlier.id);
        let present = u32::try_from(inventory.live.iter().filter(is_earlier).count()).unwrap_or(u32::MAX);
        // Tasks of any other version may serve too. A stand-in beside them would be stopped at once, as a surplus.
        let may_serve = |live: &&LiveTask<'_>| match live.readiness {
            Readiness::Healthy => true,
            Readiness::Warming => live.disposition == Disposition::Old,
            Readiness::Pending | Readiness::Unhealthy => false,
        };
        let others = inventory.live.iter().filter(|live| !is_earlier(live)).filter(may_serve).count() as u32;
        let missing = counts.desired.saturating_sub(present.saturating_add(others));
        let mut count = missing.min(counts.max_running.saturating_sub(counts.occupied));
        if count == 0 {
            return false;
        }

        let wanted = Service { desired_count: present + count, ..self.service.clone() };
        let plan = plan_retained_deployment(self.view, &wanted, earlier, self.now, self.policy, self.ids);
        if let Some(at) = plan.next_wake {
            self.plan.wake_at(at);
        }

        let before = self.plan.commands.len();
        for command in plan.commands {
            let Command::StartTasks(mut start) = command else { continue };
            // The planner stops an earlier version's task that waits in the queue.
            start.tasks.retain(|task| task.scheduling.predecessor.is_none() && !task.is_queued());
            start.tasks.truncate(count as usize);
            count -= start.tasks.len() as u32;
            if !start.tasks.is_empty() {
                self.plan.commands.push(Command::StartTasks(start));
            }
        }
        self.plan.commands.len() > before
    }
}
