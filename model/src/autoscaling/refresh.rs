//! Instance refreshes: the rolling replacement of a group's machines.

use berth_proto::asg::v1 as pb;
use serde::{Deserialize, Serialize};

use super::machine::Machine;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// An instance refresh. A `DesiredConfiguration` is written into the group when it starts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Refresh {
    /// A UUID.
    pub id: String,
    /// When it started.
    pub started_at: Timestamp,
    /// The ids of the machines to replace: all active ones at the start, less those that it skips.
    pub machines: Vec<String>,
    /// `MinHealthyPercentage`.
    pub min_healthy_percent: u32,
    /// `MaxHealthyPercentage`.
    pub max_healthy_percent: u32,
    /// `InstanceWarmup`: how long a replacement must have been in service before the next batch starts.
    pub warmup_s: u32,
    /// `ScaleInProtectedInstances` is `Refresh`. Otherwise it waits for their protection to end, for at most an hour.
    pub replaces_protected: bool,
    /// Fields that are only returned.
    pub spec: Wire<pb::InstanceRefresh>,
    /// How and when it ended.
    pub ended: Option<Ended>,
}

/// The end of a refresh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// How it ended.
    pub outcome: Outcome,
    /// Why it failed.
    pub reason: Option<String>,
    /// The machines that it did not replace.
    pub remaining: u32,
    /// When.
    pub at: Timestamp,
}

/// `Status` of a refresh that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// All machines were replaced.
    Successful,
    /// Replacements did not start, or a machine could not be removed.
    Failed,
    /// A caller cancelled it.
    Cancelled,
}

// === impl Refresh ===

impl Refresh {
    /// Whether it replaces this machine. `machines` is sorted.
    pub fn covers(&self, machine: &Machine) -> bool {
        self.machines.binary_search(&machine.id).is_ok()
    }
}
