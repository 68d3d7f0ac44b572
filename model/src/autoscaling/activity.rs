//! Scaling activities: one for each launch and each termination.

use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;

/// A launch or a termination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// A UUID.
    pub id: String,
    /// The machine's id.
    pub machine: String,
    /// The machine's zone.
    pub zone: String,
    /// Whether it is a launch.
    pub is_launch: bool,
    /// Why it was started.
    pub cause: String,
    /// Its state.
    pub status: ActivityStatus,
    /// Why it failed, or what it waits for.
    pub message: Option<String>,
    /// When it started.
    pub started_at: Timestamp,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
}

/// `StatusCode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActivityStatus {
    /// It has not ended.
    InProgress,
    /// The machine joined, or is gone.
    Successful,
    /// It failed.
    Failed,
    /// It was no longer needed.
    Cancelled,
}

// === impl Activity ===

impl Activity {
    /// `Description`, in AWS's words.
    pub fn description(&self) -> String {
        let verb = if self.is_launch { "Launching a new" } else { "Terminating" };
        format!("{verb} EC2 instance: {}", self.machine)
    }
}

// === impl ActivityStatus ===

impl ActivityStatus {
    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InProgress => "InProgress",
            Self::Successful => "Successful",
            Self::Failed => "Failed",
            Self::Cancelled => "Cancelled",
        }
    }
}
