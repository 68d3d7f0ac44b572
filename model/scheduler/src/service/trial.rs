//! Judges a new version of a project's service, and returns to the version that ran if it is bad
//! (docs/design/deployments.md).
//!
//! A version is bad if it keeps crashing, if most of its responses are server errors, or if a cause keeps all its tasks from
//! becoming ready for longer than a slow start explains. [`patience`] has the times.

use std::time::Duration;

use berth_planners::ecs::diagnosis;
use berth_state::command::Command;
use berth_state::ecs::view::readiness;
use berth_state::project::view::touched_by_primary;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{AdvanceService, RolloutStep};
use berth_types::ecs::diagnosis::Diagnosis;
use berth_types::ecs::service::Rollout;
use berth_types::ecs::service::rollout::Stage;
use berth_types::ecs::service::settings::CircuitBreaker;
use berth_types::ecs::service::trial::{Outcome, Trial, TrialStep, Verdict};
use berth_types::ecs::task::Task;

use super::events::FailureReason;
use super::health::{Readiness, started_at};
use super::inventory::{Disposition, Inventory};
use super::{Planner, advance, events};

mod patience;

/// How long a verdict is shown.
const VERDICT_NOTICE: Duration = Duration::from_hours(1);

// === impl Planner ===

impl Planner<'_, '_> {
    /// Advances the trial by one step. Returns true if the planning pass must end here.
    pub(super) fn plan_trial(&mut self, inventory: &Inventory<'_>) -> bool {
        let Some(trial) = self.service.records.trial.as_deref() else { return false };
        if let Some(verdict) = &trial.verdict {
            return self.is_due(verdict.at.plus(VERDICT_NOTICE))
                && self.push_trial_step(trial, TrialStep::End);
        }

        let is_deploying = self.record().is_some_and(|record| record.is_forward());
        let baking_since = self.service.baking_since();
        if trial.deployment != self.target.id || !(is_deploying || baking_since.is_some()) {
            // A hook, an alarm or a user has ended the deployment.
            return self.push_trial_step(trial, TrialStep::End);
        }
        // A deployment that shifts traffic has a bake time of its own, after which the earlier version is gone.
        let last = self.service.records.deployments.back();
        if last.is_some_and(|record| record.shift.strategy.is_some() && record.stage == Stage::CleanUp) {
            return self.push_trial_step(trial, TrialStep::End);
        }

        let suspect = self.suspect(inventory);
        let suspected = suspect.as_ref().map(|(found, _)| &found.cause);
        if suspected != trial.suspicion.as_ref().map(|(cause, _)| cause) {
            return self.push_trial_step(trial, TrialStep::Suspect(suspected.cloned()));
        }
        let mut certain = None;
        if let Some((found, patience)) = suspect
            && let Some((_, since)) = &trial.suspicion
            && self.is_due(since.plus(patience))
        {
            certain = Some(found);
        }
        if let Some(found) =
            self.server_errors(trial, inventory).or(certain).or_else(|| self.crashes(trial, inventory))
        {
            return self.fail_trial(trial, found, inventory);
        }

        if trial.suspicion.is_some() {
            return false;
        }
        let Some(since) = baking_since else { return false };
        // One crash proves nothing, so the version is watched for as long again.
        let crashed_at =
            if trial.was_predecessor_crashing { None } else { trial.crashes.map(|crashes| crashes.last_at) };
        let bake_time = self.service.records.bake_policy.unwrap_or_default().bake_time;
        self.is_due(crashed_at.unwrap_or(since).plus(bake_time))
            && self.push_trial_step(trial, TrialStep::End)
    }

    /// Returns the circuit breaker that the user has set. That of an Express service is a default, which a trial replaces.
    pub(super) fn own_breaker(&self) -> Option<CircuitBreaker> {
        let is_replaced = self.service.records.trial.is_some() && self.is_express();
        if is_replaced { None } else { self.service.settings.breaker }
    }

    fn is_express(&self) -> bool {
        self.view.gateways().express(&self.service.key).is_some()
    }

    /// Fails the deployment for its circuit breaker, with a verdict if it is on trial.
    pub(super) fn trip_breaker(&mut self, reason: &FailureReason, breaker: CircuitBreaker) -> bool {
        let trial = self.service.open_trial();
        let found = if trial.is_some() { diagnosis::of_primary(self.view, self.service) } else { None };
        let (Some(trial), Some(found)) = (trial, found) else {
            return self.end_deployment(advance(self.service), reason, breaker.rollback);
        };

        let outcome = match self.rollback_target() {
            _ if !breaker.rollback => Outcome::KeptBySetting,
            Some(good) => Outcome::RolledBack(good.task_definition.clone()),
            None => Outcome::KeptAsOnlyVersion,
        };
        let verdict = Verdict { diagnosis: found, outcome, at: self.now };
        let advance = self.with_verdict(trial, verdict);
        self.end_deployment(advance, reason, breaker.rollback)
    }

    /// Returns whether `at` has come, and otherwise plans again then.
    fn is_due(&mut self, at: Timestamp) -> bool {
        if self.now < at {
            self.plan.wake_at(at);
        }
        self.now >= at
    }

    fn push_trial_step(&mut self, trial: &Trial, step: TrialStep) -> bool {
        let steps = vec![RolloutStep::Trial(trial.deployment, Box::new(step))];
        let advance = AdvanceService { steps, steady: self.service.steady, ..advance(self.service) };
        self.plan.commands.push(Command::AdvanceService(advance));
        true
    }

    /// Returns the cause for which no new task is ready, if it would fail the version, and how long it must last for that.
    fn suspect(&self, inventory: &Inventory<'_>) -> Option<(Diagnosis, Duration)> {
        // While a hook holds up the new tasks, the current ones are those of the earlier version.
        let is_ready = |task: &Task| {
            task.deployment() == Some(self.target.id)
                && readiness::of(self.view, self.service, task).is_ready()
        };
        if inventory.is_any_cut_off || inventory.current().any(is_ready) {
            return None;
        }

        let found = diagnosis::of_waiting_tasks(self.view, self.service, self.target)?;
        // If the earlier version fails its checks too, the cause is probably something that both depend on.
        let mut earlier =
            inventory.live.iter().filter(|live| live.disposition == Disposition::Old).peekable();
        let is_shared = earlier.peek().is_some()
            && earlier
                .all(|live| readiness::of(self.view, self.service, live.task) == readiness::Checks::Failed);
        let patience = patience::of(self.view, self.service, &found, is_shared)?;
        Some((found, patience))
    }

    fn server_errors(&self, trial: &Trial, inventory: &Inventory<'_>) -> Option<Diagnosis> {
        Some(Diagnosis {
            deployment: trial.deployment,
            cause: trial.server_errors.clone()?,
            task: inventory.current().min_by_key(|task| started_at(task)).map(|task| task.id),
            container: String::new(),
        })
    }

    /// Returns the cause of the version's crashes, once they prove it bad.
    fn crashes(&self, trial: &Trial, inventory: &Inventory<'_>) -> Option<Diagnosis> {
        let is_baking = self.service.baking_since().is_some();
        let is_excused =
            if is_baking { trial.was_predecessor_crashing } else { self.own_breaker().is_some() };
        if is_excused {
            return None;
        }

        let found = diagnosis::of_last_failure(self.view, self.service, self.target)?;
        let attempts = self.service.spec.restart_policy.and_then(|policy| policy.max_attempts);
        let count = trial.crashes.map_or(0, |crashes| crashes.count);
        let has_given_up = self.target.trouble.abandoned_count.is_some()
            || attempts.is_some_and(|attempts| count > attempts.unsigned_abs());
        if has_given_up || (!is_baking && self.start_failure().is_some()) {
            return Some(found);
        }

        let is_down = trial.predecessor.is_some() && !has_serving_predecessor(inventory);
        patience::are_crashes_proof(trial.crashes?, &found.cause, is_down, self.now).then_some(found)
    }

    fn fail_trial(&mut self, trial: &Trial, found: Diagnosis, inventory: &Inventory<'_>) -> bool {
        let service = self.service;
        let target = self.target;
        let outcome = self.outcome(inventory);
        let goes_back = matches!(outcome, Outcome::RolledBack(_));
        let is_only_version = outcome == Outcome::KeptAsOnlyVersion;
        let is_baking = service.baking_since().is_some();
        let reason = match service.settings.breaker {
            Some(_) if !is_baking => FailureReason::Breaker,
            Some(_) | None => {
                FailureReason::Other(format!("The new version has failed: {}.", found.summary()))
            }
        };

        let mut advance = self.with_verdict(trial, Verdict { diagnosis: found, outcome, at: self.now });
        if goes_back {
            advance.steps.push(RolloutStep::Trial(trial.deployment, Box::new(TrialStep::Reopen)));
            // The restart policy has lowered the count for each task that it gave up on.
            let abandoned = target.trouble.abandoned_count;
            advance.desired_count = abandoned.map(|count| service.desired_count.saturating_add(count));
            return self.end_deployment(advance, &reason, true);
        }
        if !is_baking && self.own_breaker().is_some() {
            return self.end_deployment(advance, &reason, false);
        }

        // The version stays, so its tasks are still replaced. What it lacks may yet arrive, and a first version
        // then completes its deployment, so that the next one has a version to return to.
        if !is_baking && !is_only_version {
            advance.rollouts.push((target.id, Rollout::Failed, reason.to_string()));
            advance.steps.push(RolloutStep::Say(reason.to_string()));
        }
        advance.events.push(events::failed(service, target.id, &reason).into());
        self.plan.commands.push(Command::AdvanceService(advance));
        true
    }

    fn with_verdict(&self, trial: &Trial, verdict: Verdict) -> AdvanceService {
        let reason = format!("service {}: {}", self.service.key.name, verdict.message());
        let step = TrialStep::Fail { hint: verdict.cure(), verdict, reason };
        AdvanceService {
            steps: vec![RolloutStep::Trial(trial.deployment, Box::new(step))],
            ..advance(self.service)
        }
    }

    fn outcome(&self, inventory: &Inventory<'_>) -> Outcome {
        let Some(good) = self.rollback_target() else { return Outcome::KeptAsOnlyVersion };
        if !self.service.records.bake_policy.is_some_and(|policy| policy.rolls_back) {
            return Outcome::KeptBySetting;
        }
        let is_asked = self.own_breaker().is_some_and(|breaker| breaker.rollback);
        // An earlier version that still runs on the volume beside the new one has shown that it can.
        let is_safe = is_asked || inventory.live.iter().any(|live| live.task.deployment() == Some(good.id));
        match self.touched_volume() {
            Some(volume) if !is_safe => Outcome::KeptForVolume(volume),
            Some(_) | None => Outcome::RolledBack(good.task_definition.clone()),
        }
    }

    /// Returns a volume that the new version may have written to.
    pub(super) fn touched_volume(&self) -> Option<String> {
        touched_by_primary(self.view, self.service, self.target)
    }
}

fn has_serving_predecessor(inventory: &Inventory<'_>) -> bool {
    inventory
        .live
        .iter()
        .any(|live| live.disposition == Disposition::Old && live.readiness == Readiness::Healthy)
}
