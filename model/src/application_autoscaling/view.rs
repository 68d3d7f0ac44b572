//! Read-only queries on the state of Application Auto Scaling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::application_autoscaling::Tables;
use crate::application_autoscaling::sample::{Load, Sample, TaskUsage};
use crate::core::id::TaskId;
use crate::core::time::Timestamp;
use crate::ecs::service::Service;
use crate::ecs::task::{Health, Task};
use crate::state::State;

// === impl State ===

impl State {
    /// Returns the region's Application Auto Scaling state.
    pub fn autoscaling(&self) -> &Tables {
        &self.autoscaling
    }
}

/// A task counts as warmed up once it has run this long or is healthy. Until then, its start-up load is left out of
/// samples.
const WARM_UP: Duration = Duration::from_secs(30);

// === impl Sample ===

impl Sample {
    /// Samples a service's load by summing the reservations and usage of its reachable, warmed-up tasks.
    pub fn take(
        view: &State,
        service: &Service,
        uses: impl Fn(TaskId) -> Option<TaskUsage>,
        requests: BTreeMap<Arc<str>, f64>,
        now: Timestamp,
    ) -> Self {
        let mut sample = Self { at: now, requests, ..Self::default() };
        let tasks = view.tasks_of(&service.key).filter(|task| view.is_reachable(task));
        for task in tasks.filter(|task| is_ready(task, now)) {
            sample.ready += 1;
            let used = uses(task.id);
            sample.cpu.add(task.held.cpu_units, used.map(|used| used.cpu_units));
            sample.memory.add(task.held.memory_mib, used.map(|used| used.memory_mib));
        }
        sample
    }
}

// === impl Load ===

impl Load {
    fn add(&mut self, reserved: u32, used: Option<f64>) {
        match used {
            Some(used) => {
                self.reserved += f64::from(reserved);
                self.used += used;
            }
            None => self.unreported += f64::from(reserved),
        }
    }
}

fn is_ready(task: &Task, now: Timestamp) -> bool {
    let is_warm = task.observed.started_at.is_some_and(|at| now.since(at) >= WARM_UP);
    task.is_running() && (is_warm || task.observed.health == Health::Healthy)
}
