//! The error codes that only EC2 Auto Scaling has.

use serde::{Deserialize, Serialize};

use super::Exception;

/// An EC2 Auto Scaling error code. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AsgError {
    AlreadyExists,
    ScalingActivityInProgress,
    InstanceRefreshInProgress,
    ActiveInstanceRefreshNotFound,
}

// === impl AsgError ===

impl AsgError {
    /// Returns the error code that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AlreadyExists => "AlreadyExists",
            Self::ScalingActivityInProgress => "ScalingActivityInProgress",
            Self::InstanceRefreshInProgress => "InstanceRefreshInProgress",
            Self::ActiveInstanceRefreshNotFound => "ActiveInstanceRefreshNotFound",
        }
    }
}

impl From<AsgError> for Exception {
    fn from(error: AsgError) -> Self {
        Self::Asg(error)
    }
}
