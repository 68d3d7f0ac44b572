//! The service planner: keeps each service at its desired count, with tasks of the right deployment on usable
//! instances.
//!
//! One function of the view handles scaling, rolling deployments, deletion, and the replacement of tasks that crashed,
//! are unhealthy, or are on a lost or DRAINING instance. All of these compare the actual tasks with the desired tasks.
//! A plan never takes the healthy tasks below `minimumHealthyPercent` (the floor), or starts tasks above
//! `maximumPercent` (the ceiling). See `deployment`.
//!
//! * A task that serves stops only once its replacement is healthy or, where it must stop first, prepared (see
//!   `stop_first`).
//! * Tasks on a lost instance count as absent and are not stopped, because their status is unknown. They count again
//!   when the instance returns, but as healthy only after its agent has had time to report. Surplus tasks are then
//!   stopped.
//! * Tasks of a deployment that has ended are stopped, whatever the state of their instance.
//! * A task that exits on its own is replaced once it is STOPPED, because that is when its crash is counted.
//! * While new tasks wait for capacity that is expected to arrive, the tasks that they replace are not stopped (see
//!   `place`).
//! * No other planner stops a service's task. What the others ask for is in `departure`.
//! * The plan is empty when the service is in its desired state.

use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::id::{DeploymentId, Ids, ServiceKey, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{AdvanceService, StopTasks};
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{
    CRASH_LOOP_WINDOW, Deployment, DeploymentStatus, NewEvent, Rollout, Service, ServiceStatus,
};
use berth_types::ecs::task::{DesiredStatus, StopCode};

pub use self::departure::Cause;
use self::inventory::{Inventory, earliest};
use self::pass::Progress;
pub(crate) use self::rollout::effective_deployment;
pub(crate) use self::stand_in::due as due_stand_in;
use super::deployment::Counts;

mod alarms;
mod backoff;
pub mod causes;
mod daemon;
mod departure;
mod events;
mod exclusive;
mod fallback;
mod faults;
mod group;
mod health;
mod hooks;
mod inventory;
pub mod outage;
mod pass;
mod place;
mod placement_failure;
pub mod quarantine;
mod quota;
mod rollout;
mod routing;
mod stand_in;
mod standby;
pub(super) mod start;
mod stop;
mod stop_first;
mod task_sets;
mod traffic_shift;
mod trial;

/// The retry interval after a task could not be placed. An instance that gains capacity wakes the service's planner
/// regardless.
const PLACEMENT_RETRY: Duration = Duration::from_secs(10);

/// Plans the commands that bring one service to its desired state.
pub fn plan(view: &State, key: &ServiceKey, now: Timestamp, policy: &Policy, ids: &mut Ids) -> Plan {
    let Some(service) = view.service(key) else { return Plan::default() };
    let plan = match service.status {
        ServiceStatus::Active => {
            let mut plan = departure::plan_due(view, service, now, policy);
            if plan.has_no_commands() {
                plan.merge(plan_deployments(view, service, now, policy, ids));
            }
            plan
        }
        ServiceStatus::Draining => plan_draining(view, service),
        ServiceStatus::Inactive => Plan::default(),
    };
    bounded(plan, now)
}

fn plan_deployments(view: &State, service: &Service, now: Timestamp, policy: &Policy, ids: &mut Ids) -> Plan {
    if service.controller == Controller::External {
        return task_sets::plan(view, service, now, policy, ids);
    }

    let Some(target) = service.primary() else { return Plan::default() };
    let primary = effective_deployment(service, target);
    let mut planner = Planner { view, service, primary, target, now, policy, ids, plan: Plan::default() };
    if service.is_daemon() {
        planner.plan_daemon();
    } else {
        planner.plan_active();
    }
    planner.plan
}

/// Truncates a plan to `COMMANDS_PER_PLAN` commands, and schedules an immediate pass for the rest.
fn bounded(mut plan: Plan, now: Timestamp) -> Plan {
    if plan.commands.len() > COMMANDS_PER_PLAN {
        plan.commands.truncate(COMMANDS_PER_PLAN);
        plan.wake_at(now);
    }
    plan
}

/// Stops all tasks of a DRAINING (deleted) service, and retires the service once its only remaining tasks are on lost
/// instances.
fn plan_draining(view: &State, service: &Service) -> Plan {
    let mut plan = Plan::default();
    let mut running = Vec::new();
    let mut is_left = false;
    for task in view.tasks_of(&service.key).filter(|task| !task.is_stopped()) {
        if task.desired == DesiredStatus::Running {
            running.push(task.id);
        }
        is_left |= view.awaits_stop(task);
    }

    let last = service.primary().or_else(|| service.task_sets.first().map(|set| &set.deployment));
    let reason = last.map_or_else(|| "Scaling activity".to_owned(), |last| events::scaling_reason(last.id));
    push_stops(&mut plan, service, &running, &reason);
    plan.commands.extend(hooks::stop_orphaned_tasks(view, service));

    if !is_left && plan.commands.len() < COMMANDS_PER_PLAN {
        plan.commands.push(Command::AdvanceService(AdvanceService { retire: true, ..advance(service) }));
    }
    plan
}

/// The state of one planning pass over an ACTIVE service.
struct Planner<'a, 'b> {
    view: &'a State,
    service: &'a Service,
    /// The deployment whose tasks the planner keeps at the desired count.
    primary: &'a Deployment,
    /// The deployment being rolled out. It is the same as `primary`, except while a lifecycle hook blocks the new tasks
    /// from starting.
    target: &'a Deployment,
    now: Timestamp,
    policy: &'b Policy,
    ids: &'b mut Ids,
    plan: Plan,
}

// === impl Planner ===

impl<'a> Planner<'a, '_> {
    fn plan_active(&mut self) {
        // During a traffic shift, the old revision's tasks keep running and are planned separately, by `keep_previous_revision`.
        // So count only the new revision's tasks here.
        let only = self.keeps_old().then_some(self.primary.id);
        let inventory =
            Inventory::collect(self.view, self.service, self.primary, self.now, self.policy, only);
        let counts = inventory.counts();
        self.stop_stray_hooks();

        // Each of these steps ends the pass if it acts. The next pass sees its result in the state.
        if self.plan_rollout(&inventory, &counts)
            || self.fall_back(&inventory)
            || self.stand_in_for_failed_version(&inventory)
        {
            return;
        }

        let mut progress = self.start_and_stop_tasks(&inventory);
        if self.stand_in_for_unplaced_version(&inventory) {
            return;
        }
        progress.events.extend(self.respect_group());
        self.advance(&inventory, &counts, progress);
        self.keep_previous_revision();

        let unprotected_at =
            inventory.live.iter().filter_map(|live| self.view.protected_until(live.task.id, self.now)).min();
        let changes_at = earliest(inventory.changes_at, unprotected_at);
        self.plan.next_wake = earliest(self.plan.next_wake, changes_at);
    }

    /// Plans an ACTIVE DAEMON service. Its service deployment advances like any other, but the `daemon` module plans
    /// its tasks.
    fn plan_daemon(&mut self) {
        let inventory =
            Inventory::collect(self.view, self.service, self.primary, self.now, self.policy, None);
        let counts = inventory.counts();
        self.stop_stray_hooks();

        let is_first = self.primary.id == self.target.id;
        // Other tasks may be unable to start on a host until a managed daemon runs there, so a managed daemon starts
        // its tasks even after its deployment has failed.
        let is_halted = self.primary.trouble.halted && self.service.key.name.daemon().is_none();
        if self.plan_rollout(&inventory, &counts)
            || self.advance_standbys(&inventory, u32::MAX)
            || self.report_daemon_failure()
            || is_halted
            || (self.is_held() && is_first)
        {
            return;
        }

        let end = if is_first && self.is_past_hooks() {
            daemon::Completion::Reached(self.success())
        } else {
            daemon::Completion::Deferred
        };
        let plan = daemon::plan(self.view, self.service, self.primary, end, self.now, self.policy, self.ids);
        self.plan.commands.extend(plan.commands);
        self.plan.notes.extend(plan.notes);
        self.plan.next_wake = earliest(self.plan.next_wake, plan.next_wake);
    }

    /// Adds an `AdvanceService` command that records the deployment's progress and any new service events.
    fn advance(&mut self, inventory: &Inventory<'_>, counts: &Counts, progress: Progress) {
        let Progress { events: new_events, steps, is_waiting } = progress;
        let service = self.service;
        let mut advance = AdvanceService { steps, ..advance(service) };

        let is_settled = self.plan.has_no_commands() && inventory.is_converged(service.desired_count);
        let is_final = self.primary.id == self.target.id && self.is_past_hooks();
        let mut is_done = is_settled && is_final && !self.primary.trouble.halted;
        let baking_until = self.baking_until(inventory);
        if is_done && let Some(at) = self.unproven_until(inventory).max(baking_until) {
            self.plan.wake_at(at);
            is_done = false;
        }
        advance.steady = is_done;

        let is_over = |deployment: &&Deployment| {
            let is_replaced =
                deployment.status != DeploymentStatus::Primary && deployment.id != self.primary.id;
            let stands_in =
                || stand_in::deployment(service).is_some_and(|earlier| earlier.id == deployment.id);
            let is_in_use = || stands_in() || inventory.deployments.contains(&deployment.id);
            is_replaced && !self.keeps_old() && (is_done || !is_in_use())
        };
        advance.ended = service.deployments.iter().filter(is_over).map(|deployment| deployment.id).collect();

        let is_early = is_final && baking_until.is_none() && self.succeeds_early(inventory, counts);
        let is_success = is_done || is_early;
        if is_success && self.primary.rollout != Rollout::Completed && !self.primary.trouble.halted {
            advance.rollouts.push(completed(self.primary.id));
            advance.events.push(events::completed(service, self.primary.id).into());
        } else if !is_success {
            advance.rollouts.extend(self.rollout_state_change(inventory, &mut advance.steps, is_waiting));
        }
        if is_success {
            advance.steps.extend(self.success());
        }
        if is_done && !service.steady {
            advance.events.push(events::steady(service));
        }

        let is_new = |event: &NewEvent| events::is_new(service, self.primary, self.now, event.message());
        advance.events.extend(new_events.into_iter().filter(is_new));
        let is_nothing = advance.rollouts.is_empty()
            && advance.ended.is_empty()
            && advance.events.is_empty()
            && advance.steps.is_empty();
        if !is_nothing {
            self.plan.commands.push(Command::AdvanceService(advance));
        }
    }

    /// For a deployment in a crash loop, returns when its tasks will have run long enough to count as stable. Otherwise
    /// returns `None`.
    fn unproven_until(&self, inventory: &Inventory<'_>) -> Option<Timestamp> {
        let in_loop = self.primary.crashes >= 2
            && self.primary.last_crash_at.is_some_and(|at| self.now.since(at) < CRASH_LOOP_WINDOW);
        inventory.stable_at.filter(|at| in_loop && *at > self.now)
    }
}

fn completed(id: DeploymentId) -> (DeploymentId, Rollout, String) {
    (id, Rollout::Completed, format!("ECS deployment {id} completed."))
}

fn advance(service: &Service) -> AdvanceService {
    AdvanceService::of(service)
}

fn push_stops(plan: &mut Plan, service: &Service, tasks: &[TaskId], reason: &str) {
    push_stops_with(plan, service, tasks, StopCode::ServiceSchedulerInitiated, reason);
}

fn push_stops_with(plan: &mut Plan, service: &Service, tasks: &[TaskId], code: StopCode, reason: &str) {
    for tasks in tasks.chunks(TASKS_PER_COMMAND) {
        plan.commands.push(Command::StopTasks(StopTasks {
            service: Some((service.key.clone(), service.generation)),
            tasks: tasks.to_vec(),
            code,
            reason: reason.to_owned(),
        }));
    }
}

fn push_unhealthy_stops(plan: &mut Plan, view: &State, service: &Service, tasks: &[TaskId]) {
    for (reason, tasks) in causes::unhealthy_stops(view, service, tasks) {
        push_stops(plan, service, &tasks, &reason);
    }
}

/// Returns the stops of the service `web` that wait for no replacement.
#[cfg(test)]
pub(crate) fn stops_at_deadlines(view: &State, now: Timestamp) -> Plan {
    let service = view.service(&berth_state::fixture::service_key("web")).expect("the test has this service");
    departure::plan_due(view, service, now, &Policy::default())
}

#[cfg(test)]
mod tests;
