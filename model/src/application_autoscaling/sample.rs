//! How busy a service is at one moment, summed up over its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Metric;
use crate::core::time::Timestamp;

/// What a task used lately.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Use {
    /// 1024 are one core.
    pub cpu_units: f64,
    /// In MiB.
    pub memory_mib: f64,
}

/// A service at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sample {
    /// When.
    pub at: Timestamp,
    /// How many of its tasks run and are past their start.
    pub ready: u32,
    /// Of the CPU that those reserve.
    pub cpu: Load,
    /// Of the memory that those reserve.
    pub memory: Load,
    /// How many requests a minute come to each of its target groups, by ARN.
    pub requests: BTreeMap<Arc<str>, f64>,
}

/// How much of something is reserved, and used.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// By tasks that say what they use.
    pub reserved: f64,
    /// What they use.
    pub used: f64,
    /// Reserved by tasks of which nobody knows what they use.
    pub unheard: f64,
}

/// Between what a figure is, as some tasks may not have been heard.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Span {
    /// If those use nothing.
    pub least: f64,
    /// If those use all that they reserve.
    pub most: f64,
}

// === impl Sample ===

impl Sample {
    /// What a policy measures; none where that cannot be told.
    pub fn of(&self, metric: &Metric) -> Option<Span> {
        match metric {
            Metric::Custom { .. } => None,
            Metric::Cpu => self.cpu.percent(),
            Metric::Memory => self.memory.percent(),
            Metric::Requests { target_group } => {
                let a_minute = self.requests.get(target_group.as_str())? / f64::from(self.ready.max(1));
                Some(Span { least: a_minute, most: a_minute })
            }
        }
    }
}

// === impl Load ===

impl Load {
    /// None where nothing is reserved, or nobody was heard.
    pub fn percent(self) -> Option<Span> {
        let all = self.reserved + self.unheard;
        let percent = |used: f64| 100.0 * used / all;
        (self.reserved > 0.0)
            .then(|| Span { least: percent(self.used), most: percent(self.used + self.unheard) })
    }
}
