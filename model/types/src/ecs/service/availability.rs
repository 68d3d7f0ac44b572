//! The stored record of whether a service is down. Only the outage planner writes it.

use serde::{Deserialize, Serialize};

use crate::core::id::{DeploymentId, Generation};
use crate::core::time::Timestamp;

/// The lowest feature level at which outages are recorded.
pub const LEVEL: u32 = 21;

/// A service's outage, and what a new leader must know to neither miss nor repeat a report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Availability {
    /// Present while the service is down.
    pub outage: Option<Outage>,
    /// Since when the service has had no healthy task.
    pub unhealthy_since: Option<Timestamp>,
    /// Since when a service that is down has looked healthy.
    pub healthy_since: Option<Timestamp>,
    /// The latest failures in a row, oldest first. Tasks that ran side by side count once.
    pub failures: Vec<CountedFailure>,
    /// The time of the newest task failure that the planner has seen, whether or not it counted.
    pub failure_seen_at: Option<Timestamp>,
    /// How many tasks of this deployment the restart policy had given up on when the planner last looked.
    pub abandoned: Option<(DeploymentId, u32)>,
    /// Whether a crash loop beside healthy tasks has been reported.
    pub is_degraded: bool,
}

/// A period in which a service is down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub cause: OutageCause,
    /// The explanation, in sentences.
    pub reason: String,
    pub since: Timestamp,
    /// The service's generation when the cause was recorded, or when it was last found without a healthy task.
    pub generation: Generation,
}

/// Why a service is down, from the mildest cause to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OutageCause {
    RepeatedExits,
    NoHealthyTask,
    RestartsExhausted,
}

/// A task's exit or failed health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountedFailure {
    pub deployment: DeploymentId,
    /// When the task began to run, or `at` if it never did.
    pub started_at: Timestamp,
    pub at: Timestamp,
}

// === impl Availability ===

impl Availability {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

// === impl OutageCause ===

impl OutageCause {
    /// Returns the cause as the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::RepeatedExits => "REPEATED_EXITS",
            Self::NoHealthyTask => "NO_HEALTHY_TASK",
            Self::RestartsExhausted => "RESTARTS_EXHAUSTED",
        }
    }
}
