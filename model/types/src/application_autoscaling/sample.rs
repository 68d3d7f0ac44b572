//! The load of a service at one moment, summed over its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Metric;
use crate::core::time::Timestamp;

/// The recent CPU and memory usage of a task.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TaskUsage {
    /// 1024 CPU units are one core.
    pub cpu_units: f64,
    pub memory_mib: f64,
}

/// The load of a service at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sample {
    pub at: Timestamp,
    /// The number of tasks that are running and have finished warming up.
    pub ready: u32,
    /// The CPU reservation and usage of the ready tasks.
    pub cpu: Load,
    /// The memory reservation and usage of the ready tasks.
    pub memory: Load,
    /// The requests per minute to each of the service's target groups, by target group ARN.
    pub requests: BTreeMap<Arc<str>, f64>,
}

/// The reserved and used amounts of one resource, summed over tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// The amount reserved by the tasks that have reported their usage.
    pub reserved: f64,
    /// The total usage that the tasks have reported.
    pub used: f64,
    /// The amount reserved by the tasks that have not reported their usage.
    pub unreported: f64,
}

/// The range in which a metric's true value lies, given that some tasks may not have reported their usage.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ValueRange {
    /// The metric's lower estimate, which assumes that tasks without a usage report use no resources.
    pub min: f64,
    /// The metric's value if the tasks without a usage report use their whole reservation.
    pub max: f64,
}

// === impl Sample ===

impl Sample {
    /// Returns the value of a policy's metric in this sample, or `None` if the sample has no data for it.
    pub fn of(&self, metric: &Metric) -> Option<ValueRange> {
        match metric {
            Metric::Custom { .. } => None,
            Metric::Cpu => self.cpu.percent(),
            Metric::Memory => self.memory.percent(),
            Metric::Requests { target_group } => {
                let a_minute = self.requests.get(target_group.as_str())? / f64::from(self.ready.max(1));
                Some(ValueRange { min: a_minute, max: a_minute })
            }
        }
    }
}

// === impl Load ===

impl Load {
    /// Returns usage as a percentage of the reservation, or `None` if nothing is reserved or no task has reported its
    /// usage.
    pub fn percent(self) -> Option<ValueRange> {
        let all = self.reserved + self.unreported;
        let percent = |used: f64| 100.0 * used / all;
        (self.reserved > 0.0)
            .then(|| ValueRange { min: percent(self.used), max: percent(self.used + self.unreported) })
    }

    pub fn add(&mut self, reserved: u32, used: Option<f64>) {
        match used {
            Some(used) => {
                self.reserved += f64::from(reserved);
                self.used += used;
            }
            None => self.unreported += f64::from(reserved),
        }
    }
}
