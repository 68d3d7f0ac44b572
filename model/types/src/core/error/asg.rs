//! The error codes that only EC2 Auto Scaling has.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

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
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::AlreadyExists => ("AlreadyExists", Kind::AlreadyExists),
            Self::ScalingActivityInProgress => ("ScalingActivityInProgress", Kind::FailedPrecondition),
            Self::InstanceRefreshInProgress => ("InstanceRefreshInProgress", Kind::FailedPrecondition),
            Self::ActiveInstanceRefreshNotFound => {
                ("ActiveInstanceRefreshNotFound", Kind::FailedPrecondition)
            }
        }
    }
}

impl From<AsgError> for Exception {
    fn from(error: AsgError) -> Self {
        Self::Asg(error)
    }
}
