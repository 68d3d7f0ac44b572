//! Replaces the lost tasks of the last version that worked, while a newer deployment has failed and cannot replace them.

use berth_state::command::Command;
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::ecs::service::{Deployment, Rollout, Service};

use super::health::Readiness;
use super::inventory::{Disposition, Inventory, LiveTask};
use super::traffic_shift::plan_retained_deployment;
use super::{Planner, backoff};
use crate::eligibility::bounds;

/// Returns the deployment that stands in for the primary one, if that has failed or keeps crashing.
pub(super) fn deployment(service: &Service) -> Option<&Deployment> {
    let primary = service.primary()?;
    let has_failed = match primary.rollout {
        Rollout::Failed => true,
        Rollout::InProgress => primary.crashes >= backoff::CRASH_LOOP_THRESHOLD,
        Rollout::Completed => false,
    };
    // A restart policy decides by itself whether a task runs again.
    if !has_failed || service.spec.restart_policy.is_some() || service.is_daemon() {
        return None;
    }
    service.deployment(service.records.last_good(primary.id)?.id)
}

/// Returns the deployment that stands in, if the service lacks a task that it could replace.
pub(crate) fn due<'a>(view: &State, service: &'a Service) -> Option<&'a Deployment> {
    let is_short = || kept_room::staying_tasks(view, &service.key).count() < service.desired_count as usize;
    deployment(service).filter(|earlier| is_short() && !bounds(view, service, earlier).is_exclusive)
}

// === impl Planner ===

impl Planner<'_, '_> {
    /// Starts the tasks that the service lacks from the earlier version. Returns whether it started any.
    pub(super) fn start_stand_ins(&mut self, inventory: &Inventory<'_>) -> bool {
        let Some(earlier) = deployment(self.service) else { return false };
        // A task that would only be stopped again for the next attempt is of no use.
        let keeps_stopping =
            inventory.bounds.may_stop_first() && !self.target.trouble.halted && self.target.failed_tasks == 0;
        if keeps_stopping
            || self.keeps_old()
            || inventory.bounds.is_exclusive
            || self.touched_volume().is_some()
        {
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
        let plan = plan_retained_deployment((self.view, &wanted), earlier, self.now, self.policy, self.ids);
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
