//! Read-only queries on the state of Application Auto Scaling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::ecs::v1::LoadBalancer;
use berth_types::application_autoscaling::Tables;
use berth_types::application_autoscaling::sample::{Sample, TaskUsage};
use berth_types::core::id::TaskId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::task::{Health, Task};
use berth_types::ecs::task_definition::cpu_limit;

use crate::state::State;

// === impl State ===

impl State {
    /// Returns the region's Application Auto Scaling state.
    pub fn autoscaling(&self) -> &Tables {
        &self.autoscaling
    }

    /// Returns the setting that keeps a service awake although it has an idle time.
    pub fn sleep_obstacle(&self, service: &Service) -> Option<&'static str> {
        self.autoscaling.lifetime(&service.key).idle_s?;
        let target = self.autoscaling.target(&service.key);
        if target.is_some_and(|target| target.bounds.min > 0) {
            Some("its minimum task count is above 0")
        } else if target.is_some_and(|target| target.suspended.scaling_in || target.suspended.scaling_out) {
            Some("its scaling is suspended")
        } else if service.target_groups().next().is_none() {
            Some("it has no load balancer")
        } else {
            self.sleep_conflict(service)
        }
    }

    /// Returns why a service cannot have an idle time: it cannot be scaled, or has clients that would not wake it.
    pub fn sleep_conflict(&self, service: &Service) -> Option<&'static str> {
        let mut groups = service.target_groups().filter_map(|arn| self.elb().group(arn, self.scope()));
        let is_classic = |it: &LoadBalancer| it.target_group_arn().is_empty();
        let conflicts = [
            (service.is_daemon(), "it is a daemon service"),
            (service.controller == Controller::External, "it uses task sets"),
            (service.has_connect_ports(), "its Service Connect clients would not wake it"),
            (service.is_registered(), "its Cloud Map clients would not wake it"),
            (service.spec.load_balancers.iter().any(is_classic), "a Classic Load Balancer would not wake it"),
            (groups.any(|group| group.spec.protocol().contains("UDP")), "UDP would not wake it"),
        ];
        conflicts.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// Returns whether proxies hold a service's requests until a task is ready. They do not if it was stopped.
    pub(crate) fn holds_requests(&self, service: &Service) -> bool {
        self.autoscaling.lifetime(&service.key).idle_s.is_some()
            && (service.desired_count > 0 || self.autoscaling.wake_count(&service.key).is_some())
    }
}

/// Source: ECS developer guide, "Task definition parameters".
const ONE_CPU: u32 = 1_024;

/// A task counts as warmed up once it has run this long or is healthy. Until then, its start-up load is left out of
/// samples.
const WARM_UP: Duration = Duration::from_secs(30);

/// Samples a service's load by summing the reservations and usage of its reachable, warmed-up tasks.
pub fn take_sample(
    view: &State,
    service: &Service,
    uses: impl Fn(TaskId) -> Option<TaskUsage>,
    requests: BTreeMap<Arc<str>, f64>,
    now: Timestamp,
) -> Sample {
    let mut sample = Sample { at: now, requests, ..Sample::default() };
    let tasks = view.tasks_of(&service.key).filter(|task| view.is_reachable(task));
    for task in tasks.filter(|task| is_ready(task, now)) {
        sample.ready += 1;
        let used = uses(task.id);
        sample.cpu.add(full_cpu_units(view, task), used.map(|used| used.cpu_units));
        sample.memory.add(task.held.memory_mib, used.map(|used| used.memory_mib));
    }
    sample
}

/// Returns the CPU units at which a task's utilisation is 100 percent: its limit, or else its reservation, or else one CPU.
///
/// ECS reports nothing for a task without a reservation. That is the default in Compose, whose alarms and scaling policies would
/// then never act.
pub fn full_cpu_units(view: &State, task: &Task) -> u32 {
    let definition = view.task_definition(&task.definition).filter(|found| found.definition.cpu().is_empty());
    let limit: Option<u32> = definition.and_then(|found| {
        found
            .definition
            .container_definitions
            .iter()
            .map(cpu_limit)
            .try_fold(0, |sum: u32, own| sum.checked_add(own?))
    });
    limit.into_iter().chain([task.held.cpu_units]).find(|units| *units > 0).unwrap_or(ONE_CPU)
}

fn is_ready(task: &Task, now: Timestamp) -> bool {
    let is_warm = task.observed.started_at.is_some_and(|at| now.since(at) >= WARM_UP);
    task.is_running() && (is_warm || task.observed.health == Health::Healthy)
}
