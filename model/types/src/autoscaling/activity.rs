//! Scaling activities: one for each launch and each termination.

use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;

/// A scaling activity of an Auto Scaling group: the launch or termination of one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The activity id, a UUID.
    pub id: String,
    /// The machine's id.
    pub machine: String,
    /// The machine's zone.
    pub zone: String,
    /// True for a launch, false for a termination.
    pub is_launch: bool,
    /// Why the activity was started.
    pub cause: String,
    pub status: ActivityStatus,
    /// Why the activity failed, or what it is waiting for.
    pub message: Option<String>,
    pub started_at: Timestamp,
    /// When the activity ended, or `None` while it is in progress.
    pub ended_at: Option<Timestamp>,
}

/// The `StatusCode` of a scaling activity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActivityStatus {
    InProgress,
    /// The launched machine has joined, or the terminated machine has been deleted.
    Successful,
    Failed,
    /// The launch or termination became unnecessary.
    Cancelled,
}

// === impl Activity ===

impl Activity {
    /// Returns the activity's `Description`, in AWS's wording.
    pub fn description(&self) -> String {
        let verb = if self.is_launch { "Launching a new" } else { "Terminating" };
        format!("{verb} EC2 instance: {}", self.machine)
    }
}

// === impl ActivityStatus ===

impl ActivityStatus {
    /// Returns the status code as the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InProgress => "InProgress",
            Self::Successful => "Successful",
            Self::Failed => "Failed",
            Self::Cancelled => "Cancelled",
        }
    }
}
