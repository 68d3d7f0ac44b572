//! When a task counts as healthy, and when that may change without anybody reporting anything.

use std::time::Duration;

use crate::core::time::Timestamp;
use crate::ecs::container_instance::ContainerInstance;
use crate::ecs::service::Service;
use crate::ecs::task::{Health, Task, TaskStatus};
use crate::ecs::task_definition::Facts;
use crate::elbv2::Standing;
use crate::plan::Policy;

/// How fit a task is to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fitness {
    /// Not RUNNING yet, or not any more.
    Pending,
    /// RUNNING, and its health check fails.
    Unhealthy,
    /// RUNNING, and not known to be healthy yet.
    Warming,
    /// RUNNING and healthy.
    Healthy,
}

/// What is needed to tell.
pub(super) struct Examination<'a> {
    pub(super) now: Timestamp,
    pub(super) policy: &'a Policy,
    /// How long after its start a task may fail its health checks.
    pub(super) grace: Duration,
    /// Its load balancers, if it has any, have to find it healthy as well.
    pub(super) service: &'a Service,
}

/// A judgement, and when it will be another by the passing of time alone.
pub(super) struct Verdict {
    pub(super) fitness: Fitness,
    /// It was there before its instance was lost, and its agent has not had time to say what became of it.
    pub(super) is_settling: bool,
    pub(super) changes_at: Option<Timestamp>,
}

// === impl Examination ===

impl Examination<'_> {
    /// Judges a task on an instance that answers.
    pub(super) fn judge(&self, task: &Task, facts: Option<&Facts>, instance: &ContainerInstance) -> Verdict {
        let settles_at = instance.connected_at.plus(self.policy.healthy_after);
        let is_settling = task.created_at < instance.connected_at && self.now < settles_at;
        let (fitness, changes_at) = self.fitness(task, facts);
        if is_settling {
            let fitness = match fitness {
                Fitness::Healthy => Fitness::Warming,
                Fitness::Pending | Fitness::Unhealthy | Fitness::Warming => fitness,
            };
            return Verdict { fitness, is_settling, changes_at: Some(settles_at) };
        }
        Verdict { fitness, is_settling, changes_at }
    }

    fn fitness(&self, task: &Task, facts: Option<&Facts>) -> (Fitness, Option<Timestamp>) {
        if task.observed.last_status != TaskStatus::Running {
            return (Fitness::Pending, None);
        }
        let started_at = started_at(task);
        let is_checked = facts.is_some_and(Facts::has_health_check);
        let is_ill = task.observed.health == Health::Unhealthy;
        let is_balanced = self.service.balancers_of(task).next().is_some();
        match task.standing.filter(|_| is_balanced) {
            None | Some(Standing::Released) if is_balanced && !is_ill => {
                return (Fitness::Warming, None);
            }
            Some(Standing::Unhealthy) => return self.until(started_at.plus(self.grace), Fitness::Unhealthy),
            // Whoever answers requests is up.
            Some(Standing::Healthy) if !is_checked => return (Fitness::Healthy, None),
            None | Some(Standing::Healthy | Standing::Released) => {}
        }
        match task.observed.health {
            Health::Healthy => (Fitness::Healthy, None),
            Health::Unhealthy => self.until(started_at.plus(self.grace), Fitness::Unhealthy),
            Health::Unknown if is_checked => (Fitness::Warming, None),
            Health::Unknown => self.until(started_at.plus(self.policy.healthy_after), Fitness::Healthy),
        }
    }

    /// Warming until `at`, `then` afterwards.
    fn until(&self, at: Timestamp, then: Fitness) -> (Fitness, Option<Timestamp>) {
        if self.now < at { (Fitness::Warming, Some(at)) } else { (then, None) }
    }
}

/// When it became RUNNING. Its host's clock, which says so, may be behind.
pub(super) fn started_at(task: &Task) -> Timestamp {
    task.observed.started_at.max(Some(task.created_at)).unwrap_or_default()
}
