//! Finds a service's healthy tasks for the outage planner, and explains why there are none.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_planners::Policy;
use berth_planners::ecs::diagnosis;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::boot::{Cause, Reboot};
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::{Health, Task};
use berth_types::elbv2::TaskTargetStatus;

use super::super::health::{HealthEvaluator, Readiness, started_at};
use super::super::routing::is_wanted;
use super::LAST_FAILURE;

/// How long a service may have no healthy task because of a fault. An ordinary replacement takes less.
const FAULT_TOLERANCE: Duration = Duration::from_secs(30);

/// How long it may have none while work is in progress, such as an image pull, a slow start or a volume's backup.
const START_TOLERANCE: Duration = Duration::from_secs(300);

/// The age up to which a task that is not healthy yet starts no timer.
const QUICK_START: Duration = Duration::from_secs(15);

/// The tasks of one service at one time.
pub(super) struct Tasks<'a> {
    pub(super) view: &'a State,
    pub(super) service: &'a Service,
    pub(super) silent: &'a BTreeMap<InstanceId, Duration>,
    pub(super) now: Timestamp,
    pub(super) policy: &'a Policy,
}

// === impl Tasks ===

impl Tasks<'_> {
    /// Returns whether a task of any deployment is healthy, and has a start time that `accepts` allows.
    pub(super) fn has_healthy(&self, accepts: impl Fn(Timestamp) -> bool) -> bool {
        self.wanted().any(|task| {
            accepts(started_at(task)) && !self.is_cut_off(task) && self.readiness(task) == Readiness::Healthy
        })
    }

    pub(super) fn has_just_started(&self) -> bool {
        self.wanted().any(|task| task.created_at <= self.now && self.now.since(task.created_at) < QUICK_START)
    }

    /// For a service without a healthy task `since` then, returns how long that is tolerated, and a sentence with a
    /// leading space that says why.
    pub(super) fn diagnose(&self, deployment: &Deployment, since: Timestamp) -> (Duration, String) {
        if let Some(host) = self.rebooting_host() {
            return (START_TOLERANCE, format!(" It waits for the reboot of host {host}."));
        }
        // The timer starts a little after its cause.
        let began = since.minus(2 * QUICK_START);
        let fault = self.fault(deployment, began);
        let is_starting = self.wanted().any(|task| self.is_starting(task, began));
        match (fault, self.busy_volume()) {
            (_, Some(name)) => (START_TOLERANCE, format!(" It waits for an operation on volume {name}.")),
            (Some(fault), None) => (if is_starting { START_TOLERANCE } else { FAULT_TOLERANCE }, fault),
            (None, None) if is_starting => (START_TOLERANCE, " Its tasks are still starting.".to_owned()),
            (None, None) => (START_TOLERANCE, format!(" No task is starting. {}", deployment.rollout_reason)),
        }
    }

    fn fault(&self, deployment: &Deployment, began: Timestamp) -> Option<String> {
        for task in self.wanted().filter(|task| !self.is_cut_off(task)) {
            if task.observed.health == Health::Unhealthy {
                return Some(format!(" Task {} fails its container health check.", task.id));
            }
            if task.standing == Some(TaskTargetStatus::Unhealthy) {
                return Some(format!(" Task {} fails its load balancer's health check.", task.id));
            }
        }
        if deployment.trouble.last_failure.as_ref().is_some_and(|failure| failure.at >= began) {
            return Some(self.last_failure(deployment));
        }
        if let Some(task) = self.wanted().find(|task| self.is_cut_off(task)) {
            return Some(format!(" Its host does not respond (container instance {}).", task.instance));
        }
        Some(match self.service.refused.as_ref()?.groups.as_slice() {
            [] => " No host is available.".to_owned(),
            groups => format!(" No host can take a task ({}).", PlacementFailure::text(groups)),
        })
    }

    fn is_starting(&self, task: &Task, began: Timestamp) -> bool {
        // The grace period, which is an hour for Compose, does not excuse a task that has been healthy before.
        let fails_balancer = task.standing == Some(TaskTargetStatus::Unhealthy)
            && (started_at(task) < began || self.readiness(task) == Readiness::Unhealthy);
        !self.is_cut_off(task) && task.observed.health != Health::Unhealthy && !fails_balancer
    }

    fn rebooting_host(&self) -> Option<&str> {
        let mut hosts =
            self.view.tasks_of(&self.service.key).filter_map(|task| self.view.instance(task.instance));
        let is_awaited =
            |reboot: &Reboot| reboot.cause != Cause::Shutdown && reboot.services.contains(&self.service.key);
        hosts.find(|host| host.boot.reboot.as_ref().is_some_and(is_awaited)).map(|host| host.host_name())
    }

    fn busy_volume(&self) -> Option<String> {
        let mut names =
            berth_state::volume::view::claims_of(self.view, self.service).into_iter().map(|claim| claim.name);
        names.find(|name| {
            self.view
                .volume(&self.service.key.cluster, name)
                .is_some_and(|volume| volume.active_operation().is_some())
        })
    }

    fn wanted(&self) -> impl Iterator<Item = &Task> {
        self.view.tasks_of(&self.service.key).map(|task| &**task).filter(|task| is_wanted(task))
    }

    fn is_cut_off(&self, task: &Task) -> bool {
        // A new leader measures silence from zero, which must not look like a recovery.
        let is_down = self.service.availability.outage.is_some();
        let is_long = |silence: &Duration| is_down || *silence >= self.policy.instance_lost_after;
        task.is_placed()
            && (!self.view.is_reachable(task) || self.silent.get(&task.instance).is_some_and(is_long))
    }

    /// Returns a sentence with a leading space, or nothing. Log lines stay out, because it is sent to chats.
    pub(super) fn last_failure(&self, deployment: &Deployment) -> String {
        let Some(failure) = &deployment.trouble.last_failure else { return String::new() };
        match diagnosis::of_last_failure(self.view, self.service, deployment) {
            Some(found) => {
                let cure = found.lasting_cure(self.service.key.name.as_str());
                format!("{LAST_FAILURE}{}. Cure: {cure}.", found.summary())
            }
            None => format!("{LAST_FAILURE}{}.", failure.reason.trim_end_matches('.')),
        }
    }

    fn readiness(&self, task: &Task) -> Readiness {
        HealthEvaluator::new(self.view, self.service, self.now, self.policy).readiness(task).0
    }
}
