//! Instance refreshes: the rolling replacement of an Auto Scaling group's machines.

use berth_proto::asg::v1 as pb;
use serde::{Deserialize, Serialize};

use super::machine::Machine;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// An instance refresh. Its `DesiredConfiguration`, if any, is written to the group when the refresh starts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Refresh {
    /// The id of the refresh, a UUID.
    pub id: String,
    pub started_at: Timestamp,
    /// The sorted ids of the machines to replace: all machines that were active at the start, except those that the
    /// refresh skips.
    pub machines: Vec<String>,
    /// The `MinHealthyPercentage` preference.
    pub min_healthy_percent: u32,
    /// The `MaxHealthyPercentage` preference.
    pub max_healthy_percent: u32,
    /// `InstanceWarmup`: how long a replacement must have been in service before the next batch starts.
    pub warmup_s: u32,
    /// True if `ScaleInProtectedInstances` is `Refresh`, so that protected machines are replaced too. Otherwise the
    /// refresh waits up to an hour for their protection to end.
    pub replaces_protected: bool,
    /// The remaining API fields of the refresh, stored so that responses can return them.
    pub spec: Wire<pb::InstanceRefresh>,
    /// How and when the refresh ended, or `None` while it is in progress.
    pub ended: Option<RefreshResult>,
}

/// The final result of an instance refresh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshResult {
    pub outcome: Outcome,
    /// Why the refresh failed, if it did.
    pub reason: Option<String>,
    /// The number of machines that the refresh did not replace.
    pub remaining: u32,
    /// When the refresh ended.
    pub at: Timestamp,
}

/// The final `Status` of an instance refresh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// All machines were replaced.
    Successful,
    /// The instance refresh failed: replacement machines did not start, or a machine could not be removed.
    Failed,
    /// A user cancelled the refresh.
    Cancelled,
}

// === impl Refresh ===

impl Refresh {
    /// Returns whether the refresh replaces this machine. Relies on `machines` being sorted.
    pub fn covers(&self, machine: &Machine) -> bool {
        self.machines.binary_search(&machine.id).is_ok()
    }
}
