//! Advances the service deployment in progress through its stages and lifecycle hooks, to completion or rollback.
//!
//! This runs before any task is started or stopped, so that a failed deployment starts no more tasks.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::convention::phrase;
use berth_state::command::Command;
use berth_state::ecs::view::capacity_provider::CapacitySource;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::launch::{LaunchSettings, is_in_pool};
use berth_types::core::id::{DeploymentId, TaskId};
use berth_types::ecs::command::{AdvanceService, RolloutStep};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::image_health;
use berth_types::ecs::resource::{Requirements, fits};
use berth_types::ecs::service::rollout::{
    Rollback, ServiceDeployment, ServiceDeploymentStatus, ServiceRevision, Stage, StopKind,
};
use berth_types::ecs::service::{Deployment, Rollout, STABLE_RUN, Service};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::Facts;

use super::alarms::Verdict;
use super::events::FailureReason;
use super::health::{Readiness, started_at};
use super::hooks::Gate;
use super::inventory::{Disposition, Inventory};
use super::{Planner, advance, causes, events};
use crate::deployment::Counts;

/// How long a deployment whose tasks fit on no instance waits for new instances before it is marked as failed.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of consecutive image pull failures after which a deployment is marked as failed, even without a circuit
/// breaker.
const PULL_FAILURES: u32 = 3;

/// Returns the deployment whose tasks are kept running: the primary one, or the previous one while a lifecycle hook
/// blocks the primary one from starting tasks.
pub(crate) fn effective_deployment<'a>(service: &'a Service, primary: &'a Deployment) -> &'a Deployment {
    let is_held = service.records.current().is_some_and(|record| {
        record.is_forward()
            && record.shift.strategy.is_none()
            && record.target == primary.id
            && record.stage == Stage::PreScaleUp
            && begins_with_hooks(service, record)
    });
    if !is_held {
        return primary;
    }
    service.deployments.iter().find(|deployment| deployment.id != primary.id).unwrap_or(primary)
}

/// Returns whether lifecycle hooks must run before the target deployment starts any task.
fn begins_with_hooks(service: &Service, record: &ServiceDeployment) -> bool {
    let at = |stage| service.settings.hooks_at(stage).next().is_some();
    at(Stage::PreScaleUp) || (record.sources.len() > 1 && at(Stage::ReconcileService))
}

// === impl Planner ===

impl Planner<'_, '_> {
    /// Returns the service deployment in progress, if any.
    pub(super) fn record(&self) -> Option<&ServiceDeployment> {
        self.service.records.current()
    }

    /// Returns whether the new deployment may not start tasks yet, because it is still in the `PreScaleUp` stage with
    /// hooks or a traffic shift to prepare.
    pub(super) fn is_held(&self) -> bool {
        let before_start =
            |record: &ServiceDeployment| record.is_forward() && record.stage == Stage::PreScaleUp;
        self.record().is_some_and(|record| {
            before_start(record) && (self.shifting().is_some() || begins_with_hooks(self.service, record))
        })
    }

    /// Returns whether old tasks are kept running because a `PostScaleUp` hook or a traffic shift has yet to validate
    /// their replacements. Even then, old tasks are stopped if they prevent new tasks from starting.
    pub(super) fn keeps_old_tasks(&self) -> bool {
        let has_hooks = || self.service.settings.hooks_at(Stage::PostScaleUp).next().is_some();
        let is_on_its_way = |record: &ServiceDeployment| record.is_forward() && record.stage < Stage::CleanUp;
        self.record().is_some_and(is_on_its_way) && (self.keeps_old() || has_hooks())
    }

    /// Advances the service deployment by one step. Returns true if the planning pass must end here, because further
    /// planning depends on that step.
    pub(super) fn plan_rollout(&mut self, inventory: &Inventory<'_>, counts: &Counts) -> bool {
        let unhealthy = newly_unhealthy(inventory);
        if !unhealthy.is_empty() {
            let mut tasks = unhealthy.iter().filter_map(|id| self.view.task(*id));
            // Treat a task as long-running once it has run for half of `STABLE_RUN`, the crash loop threshold. Using
            // half leaves a margin, because `apply` measures the task's run time slightly later.
            let is_late = self.record().is_some()
                && tasks.any(|task| self.now.since(started_at(task)) >= STABLE_RUN / 2);
            let step = if is_late { RolloutStep::UnhealthyLate } else { RolloutStep::Unhealthy };
            let events = causes::unhealthy_events(self.view, self.service, &unhealthy);
            let advance = AdvanceService { steps: vec![step(unhealthy)], events, ..advance(self.service) };
            self.plan.commands.push(Command::AdvanceService(advance));
            return true;
        }

        if self.plan_trial(inventory) {
            return true;
        }
        let Some(record) = self.record().cloned() else { return self.reroute(inventory) };
        if self.assign_groups() || self.reroute(inventory) {
            return true;
        }
        if let Some(back) = &record.rollback {
            return self.plan_rollback(back, inventory);
        }

        if self.shifting().is_some()
            && record.stage == Stage::CleanUp
            && record.stop_requested != Some(StopKind::RollBack)
        {
            // The previous revision's tasks are already stopping, so return to that revision only if a user requests a
            // rollback.
            return false;
        }
        match record.stop_requested {
            Some(StopKind::RollBack) => {
                return self.fail_deployment("The service deployment was stopped with a rollback.", true);
            }
            Some(StopKind::Abort) => {
                return self.fail_deployment("The service deployment was aborted.", false);
            }
            None => {}
        }

        let warning = match self.alarms() {
            Verdict::Firing(alarm) => {
                let goes_back = self.service.settings.alarms.as_ref().is_some_and(|alarms| alarms.rollback);
                return self.fail_deployment(&events::alarm(&alarm), goes_back);
            }
            Verdict::Ignored(alarm) => Some(events::alarms_ignored(self.service, self.target.id, &alarm)),
            Verdict::Missing(alarm) => Some(events::alarm_missing(self.service, self.target.id, &alarm)),
            Verdict::Clear => None,
        };
        if let Some(text) = warning.filter(|text| events::is_new(self.service, self.target, self.now, text)) {
            let advance = AdvanceService { events: vec![text.into()], ..advance(self.service) };
            self.plan.commands.push(Command::AdvanceService(advance));
            return true;
        }

        self.check_breaker(&record, inventory) || self.plan_stage(&record, counts)
    }

    /// Fails the deployment if its circuit breaker trips, or resets the breaker's count. Returns whether it did either.
    fn check_breaker(&mut self, record: &ServiceDeployment, inventory: &Inventory<'_>) -> bool {
        if let Some(breaker) = self.own_breaker() {
            let threshold = breaker.threshold.of(self.service.desired_count);
            if record.failures >= threshold || (record.failures > 0 && self.fits_nowhere(inventory)) {
                return self.trip_breaker(&FailureReason::Breaker, breaker);
            }
            // Docker has already retried the check, and no task is replaced for it, so one failure decides.
            if inventory.current().any(|task| image_health::has_failed(self.service, task)) {
                return self.trip_breaker(&FailureReason::ImageHealthCheck, breaker);
            }
            if breaker.reset_on_healthy_task && record.failures > 0 && has_recovered(inventory, record, self)
            {
                return self.push_steps(vec![RolloutStep::ForgetFailures]);
            }
        }

        if let Some(breaker) = self.service.settings.breaker {
            if self.fits_nowhere(inventory) {
                return self.trip_breaker(&FailureReason::NoSuitableInstance, breaker);
            }
            if let Some(reason) = self.quota_failure(inventory) {
                return self.fail_deployment(&reason, breaker.rollback);
            }
        }
        false
    }

    /// Marks a rollback as failed if it cannot succeed, or if its task failures reach the circuit breaker's threshold.
    /// Returns whether the rollback failed. The scheduler keeps starting the rollback's tasks regardless, because there
    /// is no better revision to run.
    fn plan_rollback(&mut self, back: &Rollback, inventory: &Inventory<'_>) -> bool {
        let service = self.service;
        let target = self.target;
        let threshold = service.settings.breaker.map(|breaker| breaker.threshold.of(service.desired_count));
        let reason = if self.view.task_definition(&target.task_definition).is_none() {
            Some(FailureReason::Other(format!(
                "the task definition {} no longer exists.",
                target.task_definition
            )))
        } else if threshold.is_some_and(|threshold| back.failures >= threshold) {
            Some(FailureReason::Breaker)
        } else if self.now.since(back.started_at) >= PLACEMENT_TIMEOUT {
            self.failure_reason(inventory)
        } else {
            None
        };
        let Some(reason) = reason else { return false };

        let mut advance = AdvanceService { steady: false, ..advance(service) };
        advance.rollouts.push((target.id, Rollout::Failed, events::rollout_reason(&reason)));
        advance.events.push(events::rollback_failed(service, target.id, &reason).into());
        let status = ServiceDeploymentStatus::RollbackFailed;
        advance.steps.push(RolloutStep::End { status, reason: reason.to_string() });
        self.plan.commands.push(Command::AdvanceService(advance));
        true
    }

    fn plan_stage(&mut self, record: &ServiceDeployment, counts: &Counts) -> bool {
        if let Some(shifting) = self.shifting() {
            return self.plan_shift(record, shifting, counts);
        }
        match record.stage {
            Stage::PreScaleUp => match self.run_hooks(record, Stage::PreScaleUp) {
                Gate::Open => self.push_steps(vec![RolloutStep::Enter(Stage::ScaleUp)]),
                Gate::Closed => false,
                Gate::Progressing => true,
                Gate::Failed(reason) => self.fail_deployment(&reason, true),
            },
            Stage::ScaleUp if self.keeps_old_tasks() && self.has_enough_healthy(counts) => {
                self.push_steps(vec![RolloutStep::Enter(Stage::PostScaleUp)])
            }
            Stage::PostScaleUp => match self.run_hooks(record, Stage::PostScaleUp) {
                Gate::Open => self.push_steps(vec![RolloutStep::Enter(Stage::CleanUp)]),
                Gate::Closed => false,
                Gate::Progressing => true,
                Gate::Failed(reason) => self.fail_deployment(&reason, true),
            },
            Stage::ReconcileService
            | Stage::ScaleUp
            | Stage::TestTrafficShift
            | Stage::PostTestTrafficShift
            | Stage::PreProductionTrafficShift
            | Stage::ProductionTrafficShift
            | Stage::PostProductionTrafficShift
            | Stage::BakeTime
            | Stage::CleanUp => false,
        }
    }

    /// Returns whether the primary deployment has enough healthy tasks to succeed.
    pub(super) fn has_enough_healthy(&self, counts: &Counts) -> bool {
        let early = self.service.settings.early_success;
        let needed = early.map_or(counts.desired, |early| early.needed(counts.desired).min(counts.desired));
        counts.current_healthy >= needed
    }

    /// Returns whether enough tasks are healthy for the deployment to count as successful before it finishes. This
    /// applies only if the service has early success criteria.
    pub(super) fn succeeds_early(&self, inventory: &Inventory<'_>, counts: &Counts) -> bool {
        let Some(early) = self.service.settings.early_success else { return false };
        let is_cleaned_up = || inventory.live.iter().all(|live| live.disposition != Disposition::Old);
        counts.current_healthy >= early.needed(counts.desired)
            && counts.current_healthy > 0
            && self.is_past_hooks()
            && (!early.after_cleanup || is_cleaned_up())
    }

    /// Returns whether the service deployment in progress has no lifecycle hooks left to wait for.
    pub(super) fn is_past_hooks(&self) -> bool {
        let forward = self.record().filter(|record| record.is_forward());
        !self.is_held()
            && forward.is_none_or(|record| record.stage == Stage::CleanUp || !self.keeps_old_tasks())
    }

    /// Returns the step that ends the service deployment (or its rollback) successfully, for use once the primary
    /// deployment has finished.
    pub(super) fn success(&self) -> Option<RolloutStep> {
        let record = self.record()?;
        let status = match record.rollback {
            None if record.target == self.primary.id => ServiceDeploymentStatus::Successful,
            None => return None,
            Some(_) => ServiceDeploymentStatus::RollbackSuccessful,
        };
        let reason = record.rollback.as_ref().map(|rollback| rollback.reason.clone()).unwrap_or_default();
        Some(RolloutStep::End { status, reason })
    }

    pub(super) fn push_steps(&mut self, steps: Vec<RolloutStep>) -> bool {
        let advance = AdvanceService { steps, steady: false, ..advance(self.service) };
        self.plan.commands.push(Command::AdvanceService(advance));
        true
    }

    /// Fails the deployment, and rolls it back if `goes_back` is set and there is an earlier revision to return to.
    pub(super) fn fail_deployment(&mut self, reason: &str, goes_back: bool) -> bool {
        self.end_deployment(advance(self.service), &FailureReason::Other(reason.to_owned()), goes_back)
    }

    /// Returns the revision that a rollback would return to, if its task definition still exists.
    pub(super) fn rollback_target(&self) -> Option<&ServiceRevision> {
        self.earlier_revision().filter(|good| self.view.task_definition(&good.task_definition).is_some())
    }

    fn earlier_revision(&self) -> Option<&ServiceRevision> {
        self.previous_revision().or_else(|| self.service.records.last_good(self.target.id))
    }

    /// Like [`Self::fail_deployment`], in the same command as `advance`.
    pub(super) fn end_deployment(
        &mut self,
        mut advance: AdvanceService,
        reason: &FailureReason,
        goes_back: bool,
    ) -> bool {
        let service = self.service;
        let target = self.target;
        advance.rollouts.push((target.id, Rollout::Failed, events::rollout_reason(reason)));
        advance.events.push(events::failed(service, target.id, reason).into());

        let mut status_reason = reason.to_string();
        if let Some(failure) = self.record().and_then(|record| record.first_failure.as_ref()) {
            advance.events.push(events::first_failure(service, target.id, failure).into());
            status_reason = format!("{reason} First: {}", failure.reason);
        }

        if goes_back && let Some(good) = self.rollback_target() {
            let to = good.id;
            advance.events.push(events::rolling_back(service, to).into());
            advance.steps.push(RolloutStep::Say(status_reason));
            advance.steps.push(RolloutStep::RollBack { to, reason: events::rolling_back_reason(reason, to) });
            self.restore_traffic(to, advance);
            return true;
        }

        let is_requested =
            self.record().is_some_and(|record| record.stop_requested == Some(StopKind::RollBack));
        let status = if (goes_back && self.earlier_revision().is_some()) || is_requested {
            ServiceDeploymentStatus::RollbackFailed
        } else {
            ServiceDeploymentStatus::Stopped
        };
        advance.steps.push(RolloutStep::Halt(target.id));
        advance.steps.push(RolloutStep::End { status, reason: status_reason });
        self.plan.commands.push(Command::AdvanceService(advance));
        true
    }

    /// Returns whether the deployment being rolled out has no tasks, and a task would not fit even on an empty
    /// instance. Returns false if the cluster has no instances, or if the deployment is younger than `PLACEMENT_TIMEOUT`, since
    /// more instances may still join.
    fn fits_nowhere(&self, inventory: &Inventory<'_>) -> bool {
        let is_due = self.now.since(self.target.created_at) >= PLACEMENT_TIMEOUT;
        let is_missing = self.service.desired_count > 0
            && !inventory.live.iter().any(|live| live.task.deployment() == Some(self.target.id));
        if !is_due || !is_missing || self.is_held() {
            return false;
        }
        let definition = self.view.task_definition(&self.target.task_definition);
        definition.is_some_and(|definition| self.is_too_large(&definition.facts))
    }

    fn is_too_large(&self, facts: &Facts) -> bool {
        let needs = facts.requirements();
        let view = self.view;
        let cluster = &self.service.key.cluster;
        let launching = LaunchSettings::of(view, self.service, self.target.id);
        let pools = launching.pools();
        let is_fargate = launching.is_fargate;

        // Do not give up yet: the capacity provider may still add an instance that is large enough for the task.
        if pools.iter().any(|pool| CapacitySource::of(view, cluster, is_fargate, *pool).is_some()) {
            return false;
        }

        let instances = fargate::hosts(view, cluster, is_fargate).filter(|instance| instance.takes_tasks());
        let mut instances =
            instances.filter(|instance| pools.iter().any(|pool| is_in_pool(instance, *pool))).peekable();
        let could_run = |instance: &Arc<ContainerInstance>| {
            facts.required_attributes.iter().all(|name| instance.has_attribute(name))
                && fits(&needs, &instance.capacity, &Requirements::default()).is_ok()
        };
        instances.peek().is_some() && !instances.any(could_run)
    }

    /// Returns a change of rollout state for an unfinished deployment without a circuit breaker: to FAILED if it cannot
    /// succeed, or back to IN_PROGRESS if it has recovered.
    pub(super) fn rollout_state_change(
        &self,
        inventory: &Inventory<'_>,
        steps: &mut Vec<RolloutStep>,
        is_waiting: bool,
    ) -> Option<(DeploymentId, Rollout, String)> {
        let deployment = self.target;
        let has_failed_trial =
            self.service.verdict().is_some_and(|verdict| verdict.diagnosis.deployment == deployment.id);
        if deployment.trouble.halted || has_failed_trial || self.service.settings.breaker.is_some() {
            return None;
        }

        let reason = self.failure_reason(inventory);
        match (deployment.rollout, reason) {
            (Rollout::InProgress, Some(reason)) => {
                steps.push(RolloutStep::Say(reason.to_string()));
                let text = format!("ECS deployment {} failed: {reason}", deployment.id);
                Some((deployment.id, Rollout::Failed, text))
            }
            (Rollout::Failed, None) if !is_waiting && deployment.failed_tasks == 0 => {
                let text = format!("ECS deployment {} in progress.", deployment.id);
                Some((deployment.id, Rollout::InProgress, text))
            }
            (Rollout::InProgress | Rollout::Completed | Rollout::Failed, _) => None,
        }
    }

    /// Returns the reason why the deployment cannot succeed at present, if there is one. The scheduler keeps trying,
    /// but reporting the reason lets clients stop waiting.
    pub(super) fn failure_reason(&self, inventory: &Inventory<'_>) -> Option<FailureReason> {
        if let Some(text) = self.start_failure() {
            return Some(FailureReason::Other(text));
        }
        if self.fits_nowhere(inventory) {
            return Some(FailureReason::NoSuitableInstance);
        }
        self.quota_failure(inventory).map(FailureReason::Other)
    }

    /// Returns the last failure of the deployment's tasks, if they lack something that another attempt will not bring.
    pub(super) fn start_failure(&self) -> Option<String> {
        let failure = self.target.trouble.last_failure.as_ref()?;

        // A stored failure has only the agent's text, in which these are ECS's names for the errors.
        let is_final =
            ["CannotPull", "CannotCreateContainerError"].iter().any(|name| failure.reason.starts_with(name))
                || failure.reason.contains(phrase::SECRET_NOT_RETRIEVED)
                || self.view.task(failure.task).is_some_and(|task| task.scheduling.is_standby);
        (is_final && self.target.failed_tasks >= PULL_FAILURES.min(self.service.desired_count.max(1)))
            .then(|| format!("tasks failed to start: (task {}) {}", failure.task, failure.reason))
    }
}

/// Returns the tasks that fail their health checks and have not yet been counted as failures.
fn newly_unhealthy(inventory: &Inventory<'_>) -> Vec<TaskId> {
    let unhealthy = inventory.live.iter().filter(|live| {
        live.disposition == Disposition::Unhealthy
            && live.readiness == Readiness::Unhealthy
            && live.task.unhealthy_at.is_none()
    });
    unhealthy.map(|live| live.task.id).collect()
}

/// Returns whether a task that started after the last failure has become healthy. In a crash loop, the task must also
/// have run for `STABLE_RUN`.
fn has_recovered(inventory: &Inventory<'_>, record: &ServiceDeployment, planner: &Planner<'_, '_>) -> bool {
    let in_loop = planner.target.crashes >= 2;
    let is_proof = |task: &Task| {
        record.failed_at.is_none_or(|at| task.created_at >= at)
            && (!in_loop || planner.now.since(started_at(task)) >= STABLE_RUN)
    };
    inventory.live.iter().any(|live| {
        live.disposition == Disposition::Current
            && live.readiness == Readiness::Healthy
            && is_proof(live.task)
    })
}
