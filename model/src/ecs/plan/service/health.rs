//! Decides whether a service task counts as healthy, and when the result will change even without a new report.

use std::time::Duration;

use crate::core::time::Timestamp;
use crate::ecs::container_instance::ContainerInstance;
use crate::ecs::service::Service;
use crate::ecs::task::{Health, Task, TaskStatus};
use crate::ecs::task_definition::Facts;
use crate::elbv2::TaskTargetStatus;
use crate::plan::Policy;

/// A service task's readiness to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// The task is not RUNNING: it is still starting or already stopping.
    Pending,
    /// The task is RUNNING, but fails its health check.
    Unhealthy,
    /// The task is RUNNING, but is not yet known to be healthy.
    Warming,
    /// The task is RUNNING and healthy.
    Healthy,
}

/// The inputs for evaluating the health of a service's tasks.
pub(super) struct HealthEvaluator<'a> {
    pub(super) now: Timestamp,
    pub(super) policy: &'a Policy,
    /// The health check grace period: the time after a task's start during which failed health checks are ignored.
    pub(super) grace: Duration,
    /// The tasks' service. If it has load balancers, their health checks must pass as well.
    pub(super) service: &'a Service,
}

/// The result of evaluating a task's health, and the time at which it will change without a new report.
pub(super) struct Verdict {
    pub(super) readiness: Readiness,
    /// Whether the task's instance has just reconnected, and the agent has not had time to report the task's status.
    pub(super) is_settling: bool,
    pub(super) changes_at: Option<Timestamp>,
}

// === impl HealthEvaluator ===

impl HealthEvaluator<'_> {
    /// Evaluates the health of a task on a connected instance.
    pub(super) fn evaluate(
        &self,
        task: &Task,
        facts: Option<&Facts>,
        instance: &ContainerInstance,
    ) -> Verdict {
        let settles_at = instance.connected_at.plus(self.policy.healthy_after);
        let is_settling = task.created_at < instance.connected_at && self.now < settles_at;
        let (readiness, changes_at) = self.readiness(task, facts);
        if is_settling {
            let readiness = match readiness {
                Readiness::Healthy => Readiness::Warming,
                Readiness::Pending | Readiness::Unhealthy | Readiness::Warming => readiness,
            };
            return Verdict { readiness, is_settling, changes_at: Some(settles_at) };
        }
        Verdict { readiness, is_settling, changes_at }
    }

    fn readiness(&self, task: &Task, facts: Option<&Facts>) -> (Readiness, Option<Timestamp>) {
        if task.observed.last_status != TaskStatus::Running {
            return (Readiness::Pending, None);
        }
        let started_at = started_at(task);
        let is_checked = facts.is_some_and(Facts::has_health_check);
        let is_ill = task.observed.health == Health::Unhealthy;
        let is_balanced = self.service.balancers_of(task).next().is_some();
        match task.standing.filter(|_| is_balanced) {
            None | Some(TaskTargetStatus::Released) if is_balanced && !is_ill => {
                return (Readiness::Warming, None);
            }
            Some(TaskTargetStatus::Unhealthy) => {
                return self.until(started_at.plus(self.grace), Readiness::Unhealthy);
            }
            // Without a container health check, passing the load balancer's health check is enough.
            Some(TaskTargetStatus::Healthy) if !is_checked => return (Readiness::Healthy, None),
            None | Some(TaskTargetStatus::Healthy | TaskTargetStatus::Released) => {}
        }
        match task.observed.health {
            Health::Healthy => (Readiness::Healthy, None),
            Health::Unhealthy => self.until(started_at.plus(self.grace), Readiness::Unhealthy),
            Health::Unknown if is_checked => (Readiness::Warming, None),
            Health::Unknown => self.until(started_at.plus(self.policy.healthy_after), Readiness::Healthy),
        }
    }

    /// Returns the task's fitness: `Warming` until the time `at`, and the given value afterwards.
    fn until(&self, at: Timestamp, then: Readiness) -> (Readiness, Option<Timestamp>) {
        if self.now < at { (Readiness::Warming, Some(at)) } else { (then, None) }
    }
}

/// Returns when the task became RUNNING, but no earlier than its creation, because the reporting host's clock may be
/// behind.
pub(super) fn started_at(task: &Task) -> Timestamp {
    task.observed.started_at.max(Some(task.created_at)).unwrap_or_default()
}
