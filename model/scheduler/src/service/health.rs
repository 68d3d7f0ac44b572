//! Decides whether a service task counts as healthy, and when the result will change even without a new report.

use std::cell::OnceCell;
use std::ops::RangeInclusive;
use std::time::Duration;

use berth_planners::Policy;
use berth_state::ecs::view::readiness::{self, Checks};
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{Health, Task};

/// How long after a fault of the network failed load balancer checks are still blamed on it. With ELB's defaults, a
/// target is healthy again after five checks that are 30 seconds apart.
const NETWORK_RECOVERY: Duration = Duration::from_secs(180);

/// How long a project's task may take to start, unless the user has set a grace period.
const SLOWEST_START: Duration = Duration::from_mins(5);

/// How often the blame is reconsidered. It depends on other hosts, whose changes do not wake the service.
const BLAME_RECHECK: Duration = Duration::from_secs(15);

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
    view: &'a State,
    pub(super) now: Timestamp,
    policy: &'a Policy,
    /// The tasks' service. If it has load balancers, their health checks must pass as well.
    service: &'a Service,
    /// Whether at least half of the cluster's hosts have a fault of the network. Computed when first needed.
    is_fault_widespread: OnceCell<bool>,
}

/// The result of evaluating a task's health, and the time at which it will change without a new report.
pub(super) struct Verdict {
    pub(super) readiness: Readiness,
    /// Whether the task's instance has just reconnected, and the agent has not had time to report the task's status.
    pub(super) is_settling: bool,
    /// Whether the task fails only its load balancer's checks, and a fault of the network explains that.
    pub(super) is_cut_off: bool,
    pub(super) changes_at: Option<Timestamp>,
}

// === impl HealthEvaluator ===

impl<'a> HealthEvaluator<'a> {
    pub(super) fn new(view: &'a State, service: &'a Service, now: Timestamp, policy: &'a Policy) -> Self {
        Self { view, now, policy, service, is_fault_widespread: OnceCell::new() }
    }

    /// Evaluates the health of a task on a connected instance.
    pub(super) fn evaluate(&self, task: &Task, instance: &ContainerInstance) -> Verdict {
        let settles_at = instance.connected_at.plus(self.policy.healthy_after);
        let is_settling = task.created_at < instance.connected_at && self.now < settles_at;

        let (mut readiness, mut changes_at) = self.readiness(task);
        let is_cut_off = readiness == Readiness::Unhealthy
            && task.observed.health != Health::Unhealthy
            && self.blames_network(instance);
        // A task that gets no requests must not let a deployment stop one that does.
        let is_idle =
            readiness == Readiness::Healthy && self.service.is_balanced() && self.view.is_bypassed(task);
        if is_cut_off || is_idle {
            readiness = Readiness::Warming;
            changes_at = Some(self.now.plus(BLAME_RECHECK));
        }

        if is_settling {
            let readiness = match readiness {
                Readiness::Healthy => Readiness::Warming,
                Readiness::Pending | Readiness::Unhealthy | Readiness::Warming => readiness,
            };
            return Verdict { readiness, is_settling, is_cut_off, changes_at: Some(settles_at) };
        }
        Verdict { readiness, is_settling, is_cut_off, changes_at }
    }

    /// If the task's instance has just returned, returns the heartbeat timeout's worth of time before that. Tasks
    /// from that period stop first, so that a short gap leaves the service with the tasks that it had.
    pub(super) fn brief_loss(
        &self,
        task: &Task,
        instance: &ContainerInstance,
    ) -> Option<RangeInclusive<Timestamp>> {
        let returned_at = instance.connected_at;
        let timeout = self.policy.instance_lost_after;
        let is_recent = self.now < returned_at.plus(self.policy.healthy_after + timeout);
        let from = returned_at.minus(timeout).max(task.created_at.plus(Duration::from_millis(1)));
        (task.created_at < returned_at && is_recent).then_some(from..=returned_at)
    }

    /// Returns whether failed load balancer checks of a task on `instance` say nothing about the task. That is so if its
    /// own host has a fault of the network, or if so many hosts have one that a majority of the checkers may be among
    /// them.
    fn blames_network(&self, instance: &ContainerInstance) -> bool {
        let is_suspect = |host: &ContainerInstance| {
            host.health.is_cut_off()
                || host.health.network_recovered_at.is_some_and(|at| self.now < at.plus(NETWORK_RECOVERY))
        };
        let is_widespread = || {
            let mut suspect = 0_usize;
            let mut all = 0_usize;
            for host in self.view.instances_in(&instance.cluster).filter(|host| host.connected) {
                suspect += usize::from(is_suspect(host));
                all += 1;
            }
            suspect > 0 && 2 * suspect >= all
        };
        is_suspect(instance) || *self.is_fault_widespread.get_or_init(is_widespread)
    }

    /// Returns what the task's own checks say, whatever the state of its host.
    pub(super) fn readiness(&self, task: &Task) -> (Readiness, Option<Timestamp>) {
        let started_at = started_at(task);
        match readiness::of(self.view, self.service, task) {
            Checks::NotRunning => (Readiness::Pending, None),
            Checks::Failed => self.until(started_at.plus(self.grace_period(task)), Readiness::Unhealthy),
            Checks::Awaited => (Readiness::Warming, None),
            Checks::Unchecked => self.until(started_at.plus(self.policy.healthy_after), Readiness::Healthy),
            Checks::Passed => (Readiness::Healthy, None),
        }
    }

    /// Returns the time after a task's start during which failed health checks are ignored.
    fn grace_period(&self, task: &Task) -> Duration {
        let grace = readiness::grace_period(self.service);
        let is_starting = task.first_served_at.is_none() && readiness::has_default_grace_period(self.service);
        if is_starting { grace.max(SLOWEST_START) } else { grace }
    }

    /// Returns the task's readiness: `Warming` (not yet known to be healthy) until the time `at`, and `then`
    /// afterwards.
    fn until(&self, at: Timestamp, then: Readiness) -> (Readiness, Option<Timestamp>) {
        if self.now < at { (Readiness::Warming, Some(at)) } else { (then, None) }
    }
}

/// Returns when the task became RUNNING, but no earlier than its creation, because the reporting host's clock may be
/// behind.
pub(super) fn started_at(task: &Task) -> Timestamp {
    task.observed.started_at.map_or(task.created_at, |at| at.max(task.created_at))
}
