//! Keeps services at what is wanted of them: the right number of tasks of the right deployment, on instances that serve.
//!
//! One function of the view does scaling, rolling deployments, replacing what crashed, is unhealthy, lost or on a
//! DRAINING instance, and deletion; they are all the same question, what is there against what should be. Its answers
//! never take healthy tasks below the floor or start any above the ceiling (see `plan::deployment`).
//!
//! * Tasks on a lost instance count as absent and are left alone: nobody knows what became of them. When the instance is
//!   back they count again, for healthy only after its agent had time to report; what is too many then is stopped.
//! * Tasks of a deployment that is over are stopped wherever they are.
//! * A task that ends by itself is replaced once it is STOPPED, because that is when its crash is counted.
//! * While tasks wait for capacity that can be expected, nothing that they replace is stopped (see `place`).
//! * When all is well the plan is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::census::{Census, Part, Present, earliest};
use self::health::Fitness;
use self::place::Shortfall;
use super::deployment::{Counts, Starts};
use super::scale_in::Order;
use crate::command::Command;
use crate::core::id::{DeploymentId, Ids, ServiceKey, TaskId};
use crate::core::limits::TASKS_PER_COMMAND;
use crate::core::time::Timestamp;
use crate::ecs::capacity_provider::Division;
use crate::ecs::command::{AdvanceService, RolloutStep, StopTasks};
use crate::ecs::interruption;
use crate::ecs::limits::COMMANDS_PER_PLAN;
use crate::ecs::service::task_set::Controller;
use crate::ecs::service::{
    CRASH_MEMORY, Deployment, DeploymentStatus, NewEvent, Rollout, Service, ServiceStatus,
};
use crate::ecs::task::{DesiredStatus, StopCode, Task};
use crate::plan::{Plan, Policy};
use crate::state::State;

mod alarms;
mod backoff;
mod census;
mod daemon;
mod events;
mod exclusive;
mod health;
mod hooks;
mod place;
mod refusal;
mod rollout;
mod routing;
mod shift;
pub(super) mod start;
mod task_sets;

/// How soon to look again when a task found no place. Instances that come to offer more wake the service anyway.
const PLACEMENT_RETRY: Duration = Duration::from_secs(10);

/// Tasks that one plan starts; the next goes on. Large enough for the placer's start to weigh nothing, small enough for
/// what is decided to be applied before much has changed.
const STARTS_PER_PLAN: u32 = 10_000;

/// Plans for one service.
pub fn plan(view: &State, key: &ServiceKey, now: Timestamp, policy: &Policy, ids: &mut Ids) -> Plan {
    let Some(service) = view.service(key) else { return Plan::default() };
    match (service.status, service.controller) {
        (ServiceStatus::Active, Controller::Ecs) => {
            let Some(target) = service.primary() else { return Plan::default() };
            let primary = rollout::in_force(service, target);
            let mut round = Round { view, service, primary, target, now, policy, ids, plan: Plan::default() };
            if service.is_daemon() {
                round.plan_daemon();
            } else {
                round.plan_active();
            }
            bounded(round.plan, now)
        }
        (ServiceStatus::Active, Controller::External) => {
            bounded(task_sets::plan(view, service, now, policy, ids), now)
        }
        (ServiceStatus::Draining, _) => bounded(plan_draining(view, service), now),
        (ServiceStatus::Inactive, _) => Plan::default(),
    }
}

/// Leaves for the next round what is too much for one.
fn bounded(mut plan: Plan, now: Timestamp) -> Plan {
    if plan.commands.len() > COMMANDS_PER_PLAN {
        plan.commands.truncate(COMMANDS_PER_PLAN);
        plan.wake_at(now);
    }
    plan
}

/// Stops everything; retires the service when nothing is left but on lost instances.
fn plan_draining(view: &State, service: &Service) -> Plan {
    let mut plan = Plan::default();
    let (mut running, mut is_left) = (Vec::new(), false);
    for task in view.tasks_of(&service.key).filter(|task| !task.is_stopped()) {
        if task.desired == DesiredStatus::Running {
            running.push(task.id);
        }
        is_left |= view.awaits_stop(task);
    }
    let last = service.primary().or_else(|| service.task_sets.first().map(|set| &set.deployment));
    let reason = last.map_or_else(|| "Scaling activity".to_owned(), |last| events::scaling_reason(last.id));
    push_stops(&mut plan, service, &running, &reason);
    plan.commands.extend(hooks::stray(view, service));
    if !is_left && plan.commands.len() < COMMANDS_PER_PLAN {
        plan.commands.push(Command::AdvanceService(AdvanceService { retire: true, ..advance(service) }));
    }
    plan
}

/// One look at an ACTIVE service.
struct Round<'a, 'b> {
    view: &'a State,
    service: &'a Service,
    /// The deployment whose tasks are kept running.
    primary: &'a Deployment,
    /// The deployment to reach: the same, unless its tasks may not start yet.
    target: &'a Deployment,
    now: Timestamp,
    policy: &'b Policy,
    ids: &'b mut Ids,
    plan: Plan,
}

// === impl Round ===

impl<'a> Round<'a, '_> {
    fn plan_active(&mut self) {
        // What keeps its traffic for now is looked after by itself.
        let only = self.keeps_old().then_some(self.primary.id);
        let census = Census::take(self.view, self.service, self.primary, self.now, self.policy, only);
        let counts = census.counts(self.service);
        self.stop_stray_hooks();
        if self.plan_rollout(&census, &counts) {
            return;
        }
        let (texts, steps, is_waiting) = self.fill(&census);
        self.advance(&census, &counts, texts, steps, is_waiting);
        self.keep_before();
        let protections = census.present.iter();
        let unprotected_at =
            protections.filter_map(|present| self.view.protected_until(present.task.id, self.now)).min();
        let changes_at = earliest(census.changes_at, unprotected_at);
        self.plan.next_wake = earliest(self.plan.next_wake, changes_at);
    }

    /// The same for a DAEMON service: its service deployment goes as any other does, its tasks are of another planner.
    fn plan_daemon(&mut self) {
        let census = Census::take(self.view, self.service, self.primary, self.now, self.policy, None);
        let counts = census.counts(self.service);
        self.stop_stray_hooks();
        let is_first = self.primary.id == self.target.id;
        // Hosts may wait for a managed daemon, so it starts tasks even after a failed deployment.
        let is_halted = self.primary.trouble.halted && self.service.key.name.daemon().is_none();
        if self.plan_rollout(&census, &counts) || is_halted || (self.is_held() && is_first) {
            return;
        }
        let end = if is_first && self.is_past_hooks() {
            daemon::End::Reached(self.success())
        } else {
            daemon::End::Kept
        };
        let plan = daemon::plan(self.view, self.service, self.primary, end, self.now, self.policy, self.ids);
        self.plan.commands.extend(plan.commands);
        self.plan.notes.extend(plan.notes);
        self.plan.next_wake = earliest(self.plan.next_wake, plan.next_wake);
    }

    /// Starts and stops what the arithmetic says; what there is to say of it, and whether anything waits.
    fn fill(&mut self, census: &Census<'a>) -> (Vec<NewEvent>, Vec<RolloutStep>, bool) {
        let counts = census.counts(self.service);
        let (mut texts, mut steps) = (Vec::new(), Vec::new());
        if self.dismiss_waiting(census) {
            // The next round counts without them.
            return (texts, steps, true);
        }
        if self.primary.trouble.halted {
            push_stops(
                &mut self.plan,
                self.service,
                &census.orphans,
                &events::scaling_reason(self.primary.id),
            );
            return (texts, steps, false);
        }
        if self.awaits_predecessors(census, &mut texts) {
            return (texts, steps, true);
        }
        let mut starts = counts.starts();
        if self.service.settings.at_most_one {
            // Auto scaling may ask for more.
            starts.now = starts.now.min(u32::from(census.present.is_empty()));
        }
        if self.is_held() && self.primary.id == self.target.id {
            // There is nothing before it that could be kept running meanwhile.
            starts = Starts { now: 0, blocked: 0 };
        }
        let shortfall = self.start(census, starts, &mut texts, &mut steps);
        if shortfall.is_growing {
            let counts = Counts { floor: counts.floor.max(counts.desired), ..counts };
            self.stop(census, &counts, Starts { blocked: 0, ..starts }, shortfall.unplaced);
        } else {
            self.stop(census, &counts, starts, shortfall.unplaced);
        }

        if self.plan.is_quiet() && starts.blocked > 0 && census.is_at_rest() {
            texts.push(events::stuck(self.service).into());
        }
        (texts, steps, starts.now > 0)
    }

    fn start(
        &mut self,
        census: &Census<'a>,
        starts: Starts,
        texts: &mut Vec<NewEvent>,
        steps: &mut Vec<RolloutStep>,
    ) -> Shortfall {
        let mut count = starts.now;
        let not_before = backoff::not_before(self.primary, self.policy).filter(|at| *at > self.now);
        // Only the successors of failed tasks wait. What a lost host or a larger desired count asks for does not.
        let next_attempt_at = not_before.filter(|_| census.crashed > 0);
        if let Some(at) = next_attempt_at {
            let waiting = count.min(census.crashed);
            count -= waiting;
            self.plan.wake_at(at);
            if waiting > 0 {
                self.plan
                    .notes
                    .push(format!("{waiting} tasks are in backoff after {} crashes", self.primary.crashes));
                if self.primary.crashes >= backoff::NOTABLE_CRASHES {
                    texts.push(events::crash_loop(self.service));
                }
            }
        }
        if next_attempt_at != self.primary.trouble.next_attempt_at {
            steps.push(RolloutStep::RetryAt(self.primary.id, next_attempt_at));
            let notable = next_attempt_at.filter(|_| self.primary.crashes >= backoff::NOTABLE_CRASHES);
            texts.extend(
                notable.map(|at| events::next_attempt(self.service, self.primary, at, self.now).into()),
            );
        }
        if count > STARTS_PER_PLAN {
            count = STARTS_PER_PLAN;
            self.plan.wake_at(self.now);
        }
        if count == 0 && census.waiting().next().is_none() {
            return Shortfall::default();
        }
        let Some(definition) = self.view.task_definition(&self.primary.task_definition) else {
            self.plan
                .notes
                .push(format!("task definition {} no longer exists", self.primary.task_definition));
            return Shortfall::default();
        };
        self.place(census, definition, count, texts)
    }

    fn stop(&mut self, census: &Census<'a>, counts: &Counts, starts: Starts, unplaced: u32) {
        let mut stops = counts.stops(starts, unplaced);
        if self.spares_old() {
            stops.old_healthy = stops.old_healthy.min(starts.blocked);
        }
        let mut chosen = census.orphans.clone();
        let idle =
            |present: &&Present<'_>| present.part != Part::Current && present.fitness == Fitness::Pending;
        chosen.extend(census.present.iter().filter(idle).map(|present| present.task.id));
        let mut choose = |part: Part, count: u32, fits: fn(Fitness) -> bool| {
            let fits = |present: &&Present<'_>| {
                present.part == part
                    && fits(present.fitness)
                    && (part != Part::Current || present.is_settled())
            };
            self.choose(census, count, fits, &mut chosen);
        };
        let is_shaky = |fitness| matches!(fitness, Fitness::Unhealthy | Fitness::Warming);
        choose(Part::Old, stops.old_shaky, is_shaky);
        choose(Part::Old, stops.old_healthy, |fitness| fitness == Fitness::Healthy);
        choose(Part::Draining, stops.draining_shaky, is_shaky);
        choose(Part::Draining, stops.draining_healthy, |fitness| fitness == Fitness::Healthy);
        choose(Part::Current, stops.current_shaky, |fitness| fitness != Fitness::Healthy);
        choose(Part::Current, stops.current_healthy, |fitness| fitness == Fitness::Healthy);
        let (interrupted, chosen): (Vec<TaskId>, Vec<TaskId>) =
            chosen.into_iter().partition(|id| census.interrupted.contains(id));
        let interrupted: Vec<&Task> =
            interrupted.iter().filter_map(|id| self.view.task(*id)).map(AsRef::as_ref).collect();
        self.plan.stop(self.view, &interrupted, StopCode::SpotInterruption, interruption::REASON);
        let reason = events::scaling_reason(self.primary.id);
        push_stops(&mut self.plan, self.service, &chosen, &reason);

        let mut unhealthy = Vec::new();
        self.choose(census, stops.unhealthy, |present| present.part == Part::Unhealthy, &mut unhealthy);
        push_stops(&mut self.plan, self.service, &unhealthy, events::UNHEALTHY_REASON);
    }

    /// Adds the first `count` of those that fit, in the order of stopping.
    fn choose(
        &mut self,
        census: &Census<'a>,
        count: u32,
        fits: impl Fn(&&Present<'a>) -> bool,
        chosen: &mut Vec<TaskId>,
    ) {
        if count == 0 {
            return;
        }
        let (view, seed, launching) = (self.view, self.ids.short(), self.launching());
        let strategy = &self.service.placement.strategy;
        let order = |provider: Option<&str>| {
            let is_its = |present: &&Present<'a>| provider.is_none() || present.task.provider() == provider;
            let counted = census.present.iter().filter(is_its).map(|present| present.task);
            let candidates = census.present.iter().filter(is_its).filter(&fits);
            let candidates = candidates.filter(|present| !self.is_protected(present));
            Order::new(
                view,
                strategy,
                seed,
                counted,
                candidates.map(|present| (present.task, present.standing())),
            )
        };
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let is_divided = launching.strategy.len() > 1
            && census
                .present
                .iter()
                .filter(&fits)
                .all(|it| it.part == Part::Current && it.task.provider().is_some());
        if !is_divided {
            chosen.extend(order(None).take(count).map(|task| task.id));
            return;
        }
        // Scale-in keeps the proportions of the strategy.
        let names = launching.strategy.iter().map(|item| item.capacity_provider());
        let mut orders: BTreeMap<&str, _> = names.map(|name| (name, order(Some(name)).peekable())).collect();
        let gone: BTreeSet<TaskId> = chosen.iter().copied().collect();
        let mut division =
            Division::new(launching.strategy, census.current().filter(|task| !gone.contains(&task.id)));
        for _ in 0..count {
            let provider = division.remove(|name| orders.get_mut(name).is_some_and(|it| it.peek().is_some()));
            chosen.extend(provider.and_then(|name| orders.get_mut(name)?.next()).map(|task| task.id));
        }
    }

    /// Whether scale-in and deployments have to leave it alone. Nothing protects one that fails its health check, or
    /// whose instance is DRAINING.
    fn is_protected(&self, present: &Present<'_>) -> bool {
        let may_be = matches!(present.part, Part::Current | Part::Old);
        may_be && self.view.protected_until(present.task.id, self.now).is_some()
    }

    /// Records what is done, and what people should know.
    fn advance(
        &mut self,
        census: &Census<'_>,
        counts: &Counts,
        texts: Vec<NewEvent>,
        steps: Vec<RolloutStep>,
        is_waiting: bool,
    ) {
        let service = self.service;
        let mut advance = AdvanceService { steps, ..advance(service) };
        let is_settled = self.plan.is_quiet() && census.is_all_well(service.desired_count);
        let is_final = self.primary.id == self.target.id && self.is_past_hooks();
        let mut is_done = is_settled && is_final && !self.primary.trouble.halted;
        let baking_until = self.baking_until(census);
        if let Some(at) = self.unproven_until(census).max(baking_until).filter(|_| is_done) {
            self.plan.wake_at(at);
            is_done = false;
        }
        advance.steady = is_done;
        let is_over = |deployment: &&Deployment| {
            deployment.status != DeploymentStatus::Primary
                && deployment.id != self.primary.id
                && !self.keeps_old()
                && (is_done || !census.deployments.contains(&deployment.id))
        };
        advance.ended = service.deployments.iter().filter(is_over).map(|deployment| deployment.id).collect();
        let is_early = is_final && baking_until.is_none() && self.succeeds_early(census, counts);
        let is_success = is_done || is_early;
        if is_success && self.primary.rollout != Rollout::Completed && !self.primary.trouble.halted {
            advance.rollouts.push(completed(self.primary.id));
            advance.events.push(events::completed(service, self.primary.id).into());
        } else if !is_success {
            advance.rollouts.extend(self.outlook(census, &mut advance.steps, is_waiting));
        }
        if is_success {
            advance.steps.extend(self.success());
        }
        if is_done && !service.steady {
            advance.events.push(events::steady(service));
        }
        let is_new = |event: &NewEvent| events::is_new(service, self.primary, self.now, event.message());
        advance.events.extend(texts.into_iter().filter(is_new));
        let is_nothing = advance.rollouts.is_empty() && advance.ended.is_empty() && advance.events.is_empty();
        if !(is_nothing && advance.steps.is_empty()) {
            self.plan.commands.push(Command::AdvanceService(advance));
        }
    }

    /// Whether a deployment that is not done has come to look hopeless, or no longer does.
    fn outlook(
        &self,
        census: &Census<'_>,
        steps: &mut Vec<RolloutStep>,
        is_waiting: bool,
    ) -> Option<(DeploymentId, Rollout, String)> {
        let deployment = self.target;
        if deployment.trouble.halted || self.service.settings.breaker.is_some() {
            return None;
        }
        let reason = self.hopeless(census);
        match (deployment.rollout, reason) {
            (Rollout::InProgress, Some(reason)) => {
                steps.push(RolloutStep::Say(reason.clone()));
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

    /// Until when a deployment that crashed again and again is not believed to be well.
    fn unproven_until(&self, census: &Census<'_>) -> Option<Timestamp> {
        let in_loop = self.primary.crashes >= 2
            && self.primary.last_crash_at.is_some_and(|at| self.now.since(at) < CRASH_MEMORY);
        census.stable_at.filter(|at| in_loop && *at > self.now)
    }
}

fn completed(id: DeploymentId) -> (DeploymentId, Rollout, String) {
    (id, Rollout::Completed, format!("ECS deployment {id} completed."))
}

fn advance(service: &Service) -> AdvanceService {
    AdvanceService {
        key: service.key.clone(),
        generation: service.generation,
        rollouts: Vec::new(),
        ended: Vec::new(),
        steady: false,
        retire: false,
        events: Vec::new(),
        desired_count: None,
        steps: Vec::new(),
    }
}

fn push_stops(plan: &mut Plan, service: &Service, tasks: &[TaskId], reason: &str) {
    for tasks in tasks.chunks(TASKS_PER_COMMAND) {
        plan.commands.push(Command::StopTasks(StopTasks {
            service: Some((service.key.clone(), service.generation)),
            tasks: tasks.to_vec(),
            code: StopCode::ServiceSchedulerInitiated,
            reason: reason.to_owned(),
        }));
    }
}

#[cfg(test)]
mod tests;
