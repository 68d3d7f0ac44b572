//! The outage planner: decides when a service is down, and when it has recovered (docs/design/events-and-status.md).
//!
//! It only observes, and runs at an interval. Its timers are in the state, and one command both changes an outage and
//! records the event for it, so a change of leader neither loses nor repeats a report.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::RecordAvailability;
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::service::availability::{Availability, Outage, OutageCause};
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{
    CRASH_LOOP_WINDOW, Deployment, NewEvent, STABLE_RUN, Service, ServiceAction, ServiceStatus,
};

use self::tasks::Tasks;
use super::backoff::CRASH_LOOP_THRESHOLD;

mod failures;
mod tasks;

/// How long a service must look healthy before it has recovered. A new leader notices a silent host sooner than this.
const RECOVERED_AFTER: Duration = Duration::from_secs(15);

/// An outage for repeated exits can last for days while the service mostly works. If it gets worse after this time,
/// that is reported as well.
const REPORT_WORSE_AFTER: Duration = Duration::from_secs(3600);

/// The most characters of a reason, which quotes text from hosts.
const REASON_LENGTH: usize = 1_000;
const LAST_FAILURE: &str = " Last failure: ";

/// Plans the changes to the availability of a region's services. `silent` has the connected instances that miss their
/// heartbeats: they are never declared lost while all are silent, as the only host of an installation would be.
pub fn plan(view: &State, silent: &BTreeMap<InstanceId, Duration>, now: Timestamp, policy: &Policy) -> Plan {
    let mut plan = Plan::default();
    for service in view.services() {
        if plan.commands.len() == COMMANDS_PER_PLAN {
            plan.wake_at(now);
            break;
        }
        let mut assessment = Assessment {
            tasks: Tasks { view, service, silent, now, policy },
            next: service.availability.clone(),
            event: None,
        };
        assessment.run();
        if assessment.next != service.availability {
            plan.commands.push(Command::RecordAvailability(Box::new(RecordAvailability {
                key: service.key.clone(),
                generation: service.generation,
                before: service.availability.clone(),
                after: assessment.next,
                event: assessment.event,
            })));
        }
    }
    plan
}

/// One pass over one service.
struct Assessment<'a> {
    tasks: Tasks<'a>,
    next: Availability,
    event: Option<NewEvent>,
}

// === impl Assessment ===

impl Assessment<'_> {
    fn run(&mut self) {
        let service = self.tasks.service;
        if service.status != ServiceStatus::Active {
            return self.close("It was deleted.");
        }
        let Some(deployment) =
            service.primary().or_else(|| service.task_sets.first().map(|set| &set.deployment))
        else {
            return self.close("It has no task set.");
        };

        failures::update(&mut self.next, deployment, &self.tasks);
        let abandoned = deployment.trouble.abandoned_count.map(|count| (deployment.id, count));
        let has_given_up = abandoned.is_some() && abandoned != self.next.abandoned;
        self.next.abandoned = abandoned;

        if !wants_tasks(self.tasks.view, service) {
            return self.without_tasks(deployment, has_given_up);
        }
        self.drop_forgotten_failure();
        self.with_tasks(deployment);
        if self.next.outage.is_none() && self.event.is_none() {
            self.report_degraded(deployment, has_given_up);
        }
    }

    /// A service that wants no task is stopped, asleep or completed, unless its restart policy took the last task away.
    fn without_tasks(&mut self, deployment: &Deployment, has_given_up: bool) {
        let Tasks { view, service, now, .. } = self.tasks;
        let failed_at = deployment.trouble.last_failure.as_ref().map_or(now, |failure| failure.at);
        // After an upgrade, the failure may be an old one, and the service may have run and been stopped since.
        if has_given_up && view.tasks_of(&service.key).all(|task| task.created_at <= failed_at) {
            self.next.unhealthy_since = None;
            self.next.healthy_since = None;
            let reason = format!("Its restart policy gave up.{}", self.tasks.last_failure(deployment));
            return self.down(OutageCause::RestartsExhausted, failed_at, &reason);
        }

        let is_untouched = |outage: &Outage| {
            outage.cause == OutageCause::RestartsExhausted && outage.generation == service.generation
        };
        if self.next.outage.as_ref().is_some_and(is_untouched) {
            return;
        }
        if self.next.outage.is_some() && deployment.trouble.completed_count.is_some() {
            self.recover();
        }
        self.close("Its desired count was set to 0.");
    }

    /// Removes the last failure from the outage's reason once the service has forgotten it, as after a restore. The
    /// outage itself lasts until a task is healthy.
    fn drop_forgotten_failure(&mut self) {
        let service = self.tasks.service;
        if let Some(outage) = &mut self.next.outage
            && service.task_sets.is_empty()
            && service.deployments.iter().all(|deployment| deployment.trouble.last_failure.is_none())
            && let Some(start) = outage.reason.find(LAST_FAILURE)
        {
            outage.reason.truncate(start);
        }
    }

    fn with_tasks(&mut self, deployment: &Deployment) {
        let now = self.tasks.now;
        let is_healthy = self.tasks.has_healthy(|_| true);
        let is_repeating = failures::are_repeating(&self.next.failures, &self.tasks);
        if is_repeating {
            self.down(
                OutageCause::RepeatedExits,
                now,
                &format!("Its tasks keep failing.{}", self.tasks.last_failure(deployment)),
            );
        }

        // Most starts are quick, and so need no timer in the log.
        let is_lacking =
            !is_healthy && (self.next.unhealthy_since.is_some() || !self.tasks.has_just_started());
        if let Some(since) = timer(&mut self.next.unhealthy_since, is_lacking, now) {
            let (tolerance, why) = self.tasks.diagnose(deployment, since);
            if now.since(since) >= tolerance {
                self.down(OutageCause::NoHealthyTask, since, &format!("It has no healthy task.{why}"));
            }
        }

        let is_recovering = self.next.outage.is_some() && is_healthy && !is_repeating;
        let healthy_since = timer(&mut self.next.healthy_since, is_recovering, now);
        if healthy_since.is_some_and(|at| now.since(at) >= RECOVERED_AFTER) {
            self.recover();
        }
    }

    /// Reports failures that leave the service with other tasks, such as those of the previous deployment.
    fn report_degraded(&mut self, deployment: &Deployment, has_given_up: bool) {
        let Tasks { service, now, .. } = self.tasks;
        let is_looping = deployment.crashes >= CRASH_LOOP_THRESHOLD && !service.steady;
        let crashed_at =
            deployment.last_crash_at.filter(|at| is_looping && now.since(*at) < CRASH_LOOP_WINDOW);
        self.next.is_degraded &= crashed_at.is_some();

        let is_beside_healthy =
            |at: Timestamp| self.tasks.has_healthy(|started_at| at.since(started_at) >= STABLE_RUN);
        let problem = if has_given_up {
            "Its restart policy gave up on a task."
        } else if !self.next.is_degraded && crashed_at.is_some_and(is_beside_healthy) {
            self.next.is_degraded = true;
            "Some of its tasks are in a crash loop."
        } else {
            return;
        };
        self.report(
            ServiceAction::Degraded,
            "is degraded",
            &format!("{problem}{}", self.tasks.last_failure(deployment)),
        );
    }

    /// Begins an outage, or replaces its cause with a worse one.
    fn down(&mut self, cause: OutageCause, since: Timestamp, reason: &str) {
        let Tasks { service, now, .. } = self.tasks;
        let (since, is_news) = match &mut self.next.outage {
            None => (since, true),
            // The operator has started the service again, and it fails again.
            Some(known) if known.cause == OutageCause::RestartsExhausted => (known.since, false),
            // A change of the service has not helped, so its requests stop waiting for a task.
            Some(known) if known.cause == cause && cause == OutageCause::NoHealthyTask => {
                known.generation = service.generation;
                return;
            }
            Some(known) if known.cause >= cause => return,
            Some(known) => {
                let is_old = now.since(known.since) >= REPORT_WORSE_AFTER;
                (known.since, is_old && known.cause == OutageCause::RepeatedExits)
            }
        };
        if is_news {
            self.report(ServiceAction::Down, "is down", reason);
        }
        self.next.outage =
            Some(Outage { cause, reason: one_line(reason), since, generation: service.generation });
    }

    fn recover(&mut self) {
        let Some(outage) = self.next.outage.take() else { return };
        let seconds = self.next.healthy_since.take().unwrap_or(self.tasks.now).since(outage.since).as_secs();
        let length = match seconds {
            0..120 => format!("{seconds} s"),
            120..7_200 => format!("{} minutes", seconds / 60),
            _ => format!("{} hours", seconds / 3_600),
        };
        self.report(ServiceAction::Recovered, "has recovered", &format!("The outage lasted {length}."));
    }

    /// Stops watching a service that should not run. Its outage ends, but not with a recovery.
    fn close(&mut self, reason: &str) {
        if self.next.outage.is_some() {
            self.report(ServiceAction::OutageClosed, "no longer counts as down", reason);
        }
        let Availability { failure_seen_at, abandoned, .. } = self.next;
        self.next = Availability { failure_seen_at, abandoned, ..Availability::default() };
    }

    fn report(&mut self, action: ServiceAction, what: &str, reason: &str) {
        let name = &self.tasks.service.key.name;
        self.event = Some(action.with(format!("(service {name}) {what}. {}", one_line(reason))));
    }
}

fn wants_tasks(view: &State, service: &Service) -> bool {
    match service.controller {
        Controller::External => {
            service.task_sets.iter().any(|set| set.computed_desired_count(service.desired_count) > 0)
        }
        // A daemon's desired count leaves out lost hosts.
        Controller::Ecs => {
            service.desired_count > 0
                || (service.is_daemon() && view.tasks_of(&service.key).any(|task| task.is_running()))
        }
    }
}

/// Starts, keeps or clears a timer, and returns its start. A clock that was set back restarts it.
fn timer(since: &mut Option<Timestamp>, is_running: bool, now: Timestamp) -> Option<Timestamp> {
    *since = is_running.then_some(since.unwrap_or(now).min(now));
    *since
}

fn one_line(reason: &str) -> String {
    reason.chars().take(REASON_LENGTH).map(|char| if char.is_control() { ' ' } else { char }).collect()
}
