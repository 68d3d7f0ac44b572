//! Counts a service's unstopped tasks, and classifies them by whether they stay or must be replaced.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use berth_planners::Policy;
use berth_state::ecs::view::readiness;
use berth_state::state::{EndedResource, State};
use berth_types::core::id::{DeploymentId, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::settings::RollingUpdate;
use berth_types::ecs::service::{Deployment, STABLE_RUN, Service};
use berth_types::ecs::task::StopCode;
use berth_types::ecs::task::{DesiredStatus, Task, TaskStatus};

use super::departure::{Cause, Departure, Departures, is_stuck};
use super::health::{HealthEvaluator, Readiness, started_at};
use super::stand_in;
use crate::deployment::Counts;
use crate::eligibility::{Bounds, bounds};
use crate::flapping::FLAP_WINDOW;
use crate::scale_in::TaskCondition;

/// A service's tasks, classified for one planning pass.
#[derive(Default)]
pub(super) struct Inventory<'a> {
    /// The tasks that should be running and that are either on a connected instance or queued for an instance.
    pub(super) live: Vec<LiveTask<'a>>,
    /// The tasks that wait on a host for their predecessors to stop. They are in no other list or count.
    pub(super) standbys: Vec<&'a Task>,
    pub(super) bounds: Bounds,
    /// Whether a task is on its way to STOPPED, and still holds room.
    pub(super) is_any_stopping: bool,
    /// The tasks that still have desired status RUNNING although their deployment has ended, including those on lost
    /// instances.
    pub(super) orphans: Vec<TaskId>,
    /// The number of tasks that should stop, but are still PENDING or RUNNING on connected instances.
    leaving: u32,
    /// The deployments that still have a task that has not stopped.
    pub(super) deployments: BTreeSet<DeploymentId>,
    /// The number of the primary deployment's tasks that failed at or after its last recorded crash. The crash backoff
    /// delays only this many replacement tasks; other tasks start at once.
    pub(super) crashed: u32,
    /// When every RUNNING task will have been running for at least `STABLE_RUN`.
    pub(super) stable_at: Option<Timestamp>,
    /// Whether a fault of the network makes some task fail its load balancer's checks.
    pub(super) is_any_cut_off: bool,
    /// The period in which a host of the service was lost, if that was brief and has just ended.
    brief_loss: Option<RangeInclusive<Timestamp>>,
    /// The tasks whose hosts have just returned.
    returned: BTreeSet<TaskId>,
    /// When the newest task was created that the scheduler has stopped again, if that was recently.
    last_surplus_at: Option<Timestamp>,
    /// The earliest time at which a task's health classification changes without a new report.
    pub(super) changes_at: Option<Timestamp>,
}

/// A task that should run and is not on a lost instance, with its classification.
pub(super) struct LiveTask<'a> {
    pub(super) task: &'a Task,
    pub(super) disposition: Disposition,
    pub(super) readiness: Readiness,
    pub(super) departure: Option<Departure>,
    /// Whether the task was started to replace one that has been protected since, and therefore stays.
    is_called_off: bool,
    is_settling: bool,
}

/// Whether a service task stays, or why it must be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    /// The task belongs to the primary deployment and keeps running.
    Current,
    /// The task belongs to a deployment that is being replaced.
    Old,
    /// The task fails its health check, and is to be replaced within the same deployment.
    Unhealthy,
    /// The task has a [`Departure`], and is to be replaced within the same deployment.
    Draining,
}

// === impl Inventory ===

impl<'a> Inventory<'a> {
    /// Classifies all tasks of a service, or only those of the deployment `only`.
    pub(super) fn collect(
        view: &'a State,
        service: &'a Service,
        primary: &Deployment,
        now: Timestamp,
        policy: &Policy,
        only: Option<DeploymentId>,
    ) -> Self {
        let mut inventory = Self { bounds: bounds(view, service, primary), ..Self::default() };
        let health_evaluator = HealthEvaluator::new(view, service, now, policy);
        let mut departures = Departures::new(view, service, now);
        let is_included = |task: &&std::sync::Arc<Task>| only.is_none_or(|id| task.deployment() == Some(id));
        for task in view.tasks_of(&service.key).filter(is_included) {
            if task.is_stopped() {
                let was_surplus = task.stop.as_ref().is_some_and(|stop| {
                    stop.code == StopCode::ServiceSchedulerInitiated && now.since(stop.at) < FLAP_WINDOW
                });
                if was_surplus {
                    inventory.last_surplus_at = inventory.last_surplus_at.max(Some(task.created_at));
                }
                inventory.crashed += u32::from(is_crash_of_last_round(view, task, primary));
            } else {
                inventory.add(view, service, primary, task, &health_evaluator, &mut departures);
            }
        }

        inventory.changes_at = earliest(inventory.changes_at, departures.next_at);
        inventory.await_proof(view, service, primary, now, policy);
        inventory.pace(service, primary, now);
        inventory
    }

    /// Keeps the healthy tasks of the earlier version until a task of the version on trial has run long enough. The new
    /// tasks get requests meanwhile, but do not count as healthy.
    fn await_proof(
        &mut self,
        view: &State,
        service: &Service,
        primary: &Deployment,
        now: Timestamp,
        policy: &Policy,
    ) {
        let Some(trial) = service.open_trial().filter(|trial| trial.deployment == primary.id) else { return };
        let is_healthy = |live: &LiveTask<'_>, disposition| {
            live.disposition == disposition && live.readiness == Readiness::Healthy
        };
        let time = match trial.crashes {
            Some(_) => STABLE_RUN,
            None if trial.has_failed_requests => STABLE_RUN,
            None if trial.has_clean_exit => return,
            None => policy.proof_time(),
        };
        if !self.live.iter().any(|live| is_healthy(live, Disposition::Old)) {
            return;
        }

        // A server may open its port long after its start, and only then load what it lacks a setting for.
        let since = |task: &Task| match task.first_served_at {
            Some(opened_at) if readiness::has_only_open_port(view, service, task) => opened_at,
            Some(_) | None => started_at(task),
        };
        let new = self.live.iter().filter(|live| is_healthy(live, Disposition::Current));
        let Some(until) = new.map(|live| since(live.task).plus(time)).min().filter(|until| *until > now)
        else {
            return;
        };

        for live in self.live.iter_mut().filter(|live| is_healthy(live, Disposition::Current)) {
            live.readiness = Readiness::Warming;
        }
        self.changes_at = earliest(self.changes_at, Some(until));
    }

    /// Obeys the times of `rollingUpdate`, by not counting a new task as healthy until they have passed.
    fn pace(&mut self, service: &Service, primary: &Deployment, now: Timestamp) {
        let Some(pace) = pace_of(service, primary) else { return };
        let is_last_batch = self.current().count() >= self.bounds.desired as usize;
        let time = if is_last_batch { pace.monitor } else { pace.monitor.max(pace.delay) };
        for live in self.live.iter_mut().filter(|live| live.disposition == Disposition::Current) {
            let until = started_at(live.task).plus(time);
            if live.readiness == Readiness::Healthy && until > now {
                live.readiness = Readiness::Warming;
                self.changes_at = earliest(self.changes_at, Some(until));
            }
        }
    }

    fn add(
        &mut self,
        view: &'a State,
        service: &Service,
        primary: &Deployment,
        task: &'a Task,
        health_evaluator: &HealthEvaluator<'_>,
        departures: &mut Departures<'_>,
    ) {
        let Some(deployment) = task.deployment() else { return };
        self.deployments.insert(deployment);
        if task.scheduling.is_standby {
            // A standby task that is failing stays in the list until it is STOPPED, which is when its backoff begins.
            if task.desired == DesiredStatus::Running {
                self.standbys.push(task);
            }
            return;
        }

        self.is_any_stopping |= task.shown_desired() == DesiredStatus::Stopped && view.awaits_stop(task);
        let instance = view.instance(task.instance).filter(|instance| instance.connected);
        if task.desired == DesiredStatus::Stopped {
            self.leaving += u32::from(instance.is_some() && occupies(task));
            self.crashed += u32::from(is_failure_of_last_round(task, primary));
            return;
        }
        if service.deployment(deployment).is_none() {
            self.leaving += u32::from(instance.is_some() && occupies(task));
            self.orphans.push(task.id);
            return;
        }
        if task.is_queued() {
            let disposition = if deployment == primary.id { Disposition::Current } else { Disposition::Old };
            let readiness = Readiness::Pending;
            self.live.push(LiveTask {
                task,
                disposition,
                readiness,
                departure: None,
                is_called_off: false,
                is_settling: false,
            });
            return;
        }

        // A task on a lost instance counts as absent, and is left alone because its status is unknown.
        let Some(instance) = instance else { return };
        let verdict = health_evaluator.evaluate(task, instance);
        self.changes_at = earliest(self.changes_at, verdict.changes_at);
        if let Some(period) = health_evaluator.brief_loss(task, instance) {
            self.returned.insert(task.id);
            self.brief_loss.get_or_insert(period);
        }
        self.is_any_cut_off |= verdict.is_cut_off;

        let departure = departures.of(primary, task, instance, &verdict);
        let disposition = match (departure.as_ref().map(|departure| departure.cause), verdict.readiness) {
            _ if deployment != primary.id => Disposition::Old,
            (None | Some(Cause::Quarantine), Readiness::Unhealthy) => Disposition::Unhealthy,
            (Some(_), _) => Disposition::Draining,
            (None, _) => Disposition::Current,
        };
        self.crashed +=
            u32::from(disposition == Disposition::Unhealthy && is_failure_of_last_round(task, primary));
        if task.observed.last_status == TaskStatus::Running {
            self.stable_at = self.stable_at.max(Some(started_at(task).plus(STABLE_RUN)));
        }

        // A writer that is restarting is kept like a task that is taking over, because no other task serves in its
        // place.
        let stands_in = || stand_in::deployment(service).is_some_and(|earlier| earlier.id == deployment);
        let is_awaited =
            is_taking_over(task) || (task.is_pending() && (self.bounds.is_exclusive || stands_in()));
        let is_kept = disposition != Disposition::Current && !is_stuck(instance, &verdict) && is_awaited;
        let readiness = if is_kept { Readiness::Warming } else { verdict.readiness };
        let is_settling = verdict.is_settling;

        let replaced = task.scheduling.replaces.and_then(|id| view.task(id)).filter(|old| old.is_running());
        let is_called_off =
            replaced.is_some_and(|old| view.protected_until(old.id, health_evaluator.now).is_some());
        self.live.push(LiveTask { task, disposition, readiness, departure, is_called_off, is_settling });
    }

    /// Returns the task counts from which the numbers of tasks to start and stop are computed.
    pub(super) fn counts(&self) -> Counts {
        let Bounds { desired, floor, ceiling, .. } = self.bounds;
        let mut counts = Counts {
            desired,
            min_healthy: floor,
            max_running: ceiling,
            occupied: self.leaving,
            leaving: self.leaving,
            ..Counts::default()
        };

        for live in &self.live {
            let occupies = u32::from(occupies(live.task));
            counts.occupied += occupies;
            let is_healthy = live.readiness == Readiness::Healthy;
            match live.disposition {
                Disposition::Current => {
                    counts.current += 1;
                    counts.current_settled += u32::from(!live.is_settling);
                    counts.current_healthy += u32::from(is_healthy);
                }
                Disposition::Unhealthy => counts.unhealthy += 1,
                Disposition::Old | Disposition::Draining if live.readiness == Readiness::Pending => {
                    counts.leaving += occupies;
                }
                Disposition::Old if is_healthy => counts.old_healthy += 1,
                Disposition::Old => counts.old_not_healthy += 1,
                Disposition::Draining if is_healthy => counts.draining_healthy += 1,
                Disposition::Draining => counts.draining_not_healthy += 1,
            }
        }
        counts
    }

    /// Returns whether the service has exactly `desired` tasks, all healthy and of the primary deployment, and none
    /// left to stop.
    pub(super) fn is_converged(&self, desired: u32) -> bool {
        let is_settled_and_healthy = |live: &LiveTask<'_>| {
            live.disposition == Disposition::Current
                && live.readiness == Readiness::Healthy
                && !live.is_settling
        };
        self.orphans.is_empty()
            && self.standbys.is_empty()
            && self.leaving == 0
            && u32::try_from(self.live.len()) == Ok(desired)
            && self.live.iter().all(is_settled_and_healthy)
    }

    /// Returns whether no task is starting, stopping or unhealthy, so that waiting would not unblock a deployment.
    pub(super) fn is_idle(&self) -> bool {
        self.leaving == 0
            && self.standbys.is_empty()
            && self.live.iter().all(|live| live.readiness == Readiness::Healthy)
    }

    /// Returns the tasks of the primary deployment that do not need to be replaced.
    pub(super) fn current(&self) -> impl Iterator<Item = &'a Task> {
        self.live.iter().filter(|live| live.disposition == Disposition::Current).map(|live| live.task)
    }

    /// Returns the tasks that are queued for an instance.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &'a Task> {
        self.live.iter().map(|live| live.task).filter(|task| task.is_queued())
    }

    /// Returns the tasks that will be stopped, which the spread strategies ignore when placing their replacements.
    pub(super) fn not_staying(&self) -> BTreeSet<TaskId> {
        let going = self.live.iter().filter(|live| live.disposition != Disposition::Current);
        going.map(|live| live.task.id).chain(self.orphans.iter().copied()).collect()
    }
}

// === impl LiveTask ===

impl LiveTask<'_> {
    pub(super) fn cause(&self) -> Option<Cause> {
        self.departure.as_ref().map(|departure| departure.cause)
    }

    /// Returns the task's category, which determines how early scale-in stops it.
    pub(super) fn condition(&self, inventory: &Inventory<'_>) -> TaskCondition {
        let is_substitute =
            inventory.brief_loss.as_ref().is_some_and(|period| period.contains(&self.task.created_at));
        let was_replaced_before = inventory.returned.contains(&self.task.id)
            && inventory.last_surplus_at > Some(self.task.created_at);
        match self.readiness {
            _ if self.is_called_off || self.cause().is_some_and(Cause::concerns_host) => {
                TaskCondition::Draining
            }
            Readiness::Pending => TaskCondition::Pending,
            Readiness::Unhealthy => TaskCondition::Unhealthy,
            Readiness::Warming => TaskCondition::Warming,
            Readiness::Healthy if was_replaced_before => TaskCondition::Unreliable,
            Readiness::Healthy if is_substitute => TaskCondition::Substitute,
            Readiness::Healthy => TaskCondition::Healthy,
        }
    }

    /// Returns whether the task's status can be trusted for scale-in. The status is not trusted just after the instance
    /// has reconnected, because the task may have died unnoticed.
    pub(super) fn is_settled(&self) -> bool {
        !self.is_settling
    }
}

/// Returns the service's `rollingUpdate` while `primary` replaces an earlier revision. A rollback is not slowed down.
pub(super) fn pace_of(service: &Service, primary: &Deployment) -> Option<RollingUpdate> {
    let record = service.records.current()?;
    let replaces_earlier = record.is_forward() && record.target == primary.id && !record.sources.is_empty();
    if replaces_earlier { service.settings.rolling_update } else { None }
}

/// Returns whether a task is starting in the place of one that has stopped for it. A newer deployment treats such a task
/// as serving, or the service would lack it for the whole of the next pull.
pub(super) fn is_taking_over(task: &Task) -> bool {
    task.scheduling.predecessor.is_some() && task.is_pending()
}

/// Returns whether the task counts against `maximumPercent`. A task that should stop counts until its agent reports
/// that it is stopping.
fn occupies(task: &Task) -> bool {
    task.observed.last_status <= TaskStatus::Running
}

/// Returns whether a stopped task crashed or failed its health checks in the primary deployment's latest round of
/// crashes. Tasks that fail together count as one round.
pub(super) fn is_crash_of_last_round(view: &State, task: &Task, primary: &Deployment) -> bool {
    if is_failure_of_last_round(task, primary) {
        return true;
    }
    if task.stop.is_some() || task.was_ended_by_host() || task.deployment() != Some(primary.id) {
        return false;
    }
    let ended_at = view.ended_at.get(&EndedResource::Task(task.id)).copied();
    primary.last_crash_at.is_some() && ended_at >= primary.last_crash_at
}

/// Returns whether the task was marked unhealthy in the primary deployment's latest round of failures. Tasks that fail
/// together count as one round.
fn is_failure_of_last_round(task: &Task, primary: &Deployment) -> bool {
    task.deployment() == Some(primary.id)
        && task.unhealthy_at.is_some()
        && task.unhealthy_at >= primary.last_crash_at
}

pub(super) fn earliest(left: Option<Timestamp>, right: Option<Timestamp>) -> Option<Timestamp> {
    match (left, right) {
        (Some(left), Some(right)) => Some(left.min(right)),
        (left, right) => left.or(right),
    }
}
