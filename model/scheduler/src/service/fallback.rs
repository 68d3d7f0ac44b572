//! What happens when the tasks of a deployment cannot start.

use berth_state::command::Command;
use berth_types::core::id::DeploymentId;
use berth_types::ecs::command::RolloutStep;
use berth_types::ecs::resource::fits;
use berth_types::ecs::service::Rollout;
use berth_types::ecs::task::Task;

use super::events::FailureReason;
use super::inventory::Inventory;
use super::{Planner, advance, events};
use crate::eligibility::suitable_hosts;

const REASON: &str =
    "The deployment cannot start a task, and the last task of the previous revision has stopped.";

impl Planner<'_, '_> {
    /// Returns to the revision that ran last, if a service that stops first has lost the task which a failed deployment
    /// left running. A revision that has started is never rolled back like this, because it may have migrated the data.
    pub(super) fn fall_back(&mut self, inventory: &Inventory<'_>) -> bool {
        let service = self.service;
        let target = self.target;
        let is_down = inventory.bounds.may_stop_first()
            && inventory.live.is_empty()
            && !inventory.standbys.iter().any(|task| task.is_prepared());
        let runs_once = service.spec.restart_policy.is_some_and(|policy| policy.max_attempts == Some(0));
        let is_rolling_back = self.record().is_some_and(|record| !record.is_forward());
        if !is_down || runs_once || self.keeps_old() || is_rolling_back {
            return false;
        }
        let Some(previous) = self.interrupted_revision() else { return false };
        if target.rollout != Rollout::Failed && !self.lacks_room_for_good() {
            return false;
        }

        let failure = FailureReason::Other(REASON.to_owned());
        let mut advance = advance(service);
        if target.rollout != Rollout::Failed {
            advance.rollouts.push((target.id, Rollout::Failed, events::rollout_reason(&failure)));
        }
        let mut reason = events::rolling_back_reason(&failure, previous);
        if let Some(last) = &target.trouble.last_failure {
            reason.push_str(&format!(" Last failure: {}", last.reason));
        }
        advance.events.push(events::failed(service, target.id, &failure).into());
        advance.events.push(events::rolling_back(service, previous).into());
        advance.steps.push(RolloutStep::RollBack { to: previous, reason });
        self.restore_traffic(previous, advance);
        true
    }

    /// Marks a DAEMON service's deployment as failed if its tasks cannot start. Returns whether it did.
    pub(super) fn report_daemon_failure(&mut self) -> bool {
        let is_open = self.target.rollout == Rollout::InProgress && self.service.settings.breaker.is_none();
        if !is_open || self.service.deployments.len() <= 1 {
            return false;
        }
        let Some(reason) = self.start_failure() else { return false };

        let id = self.target.id;
        let mut advance = advance(self.service);
        advance.rollouts.push((id, Rollout::Failed, format!("ECS deployment {id} failed: {reason}")));
        self.plan.commands.push(Command::AdvanceService(advance));
        true
    }

    /// Returns the revision whose task was the last to run, unless that is the one being deployed.
    fn interrupted_revision(&self) -> Option<DeploymentId> {
        let tasks = self.view.tasks_of(&self.service.key);
        // A task on a lost host may have started without a report.
        let may_have_run =
            |task: &Task| task.observed.has_run() || !(task.is_stopped() || task.scheduling.is_standby);
        let last = tasks.filter(|task| may_have_run(task)).max_by_key(|task| task.created_at)?;

        // There is no return to a task that was stopped before this deployment, unless for a successor. The user may
        // have stopped the service in order to migrate its data.
        if last.stop.as_ref().is_some_and(|stop| stop.at < self.target.created_at)
            && !self.view.tasks_of(&self.service.key).any(|task| task.scheduling.predecessor == Some(last.id))
        {
            return None;
        }

        let service_revision = self.service.records.revisions.get(&last.deployment()?)?;
        self.view.task_definition(&service_revision.task_definition)?;
        let is_interrupted =
            service_revision.id != self.target.id && self.target.rollout != Rollout::Completed;
        is_interrupted.then_some(service_revision.id)
    }

    /// Returns whether other services leave too little room for a new task on every host that suits it.
    fn lacks_room_for_good(&self) -> bool {
        if self.service.refused.is_none() {
            return false;
        }
        let Some(definition) = self.view.task_definition(&self.target.task_definition) else { return false };

        let hosts = suitable_hosts(self.view, self.service, self.target);
        let has_room_for = |needs| {
            hosts.iter().any(|host| {
                let mut held = host.held.clone();
                for task in self.view.tasks_on(host.id) {
                    // Jobs end, and the service's own tasks make way.
                    if task.service().is_none_or(|key| key == self.service.key) {
                        held.subtract(&task.held);
                    }
                }
                fits(&needs, &host.capacity, &held).is_ok()
            })
        };

        let previous = self.interrupted_revision().and_then(|id| self.service.records.revisions.get(&id));
        let previous = previous
            .and_then(|service_revision| self.view.task_definition(&service_revision.task_definition));
        !has_room_for(definition.facts.requirements())
            && previous.is_some_and(|previous| has_room_for(previous.facts.requirements()))
    }
}
