//! The error codes that only Classic Load Balancers have.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

/// A Classic Load Balancer error code. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ElbError {
    PolicyNotFound,
    DuplicatePolicyName,
    TooManyPolicies,
    InvalidInstance,
}

// === impl ElbError ===

impl ElbError {
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::PolicyNotFound => ("PolicyNotFound", Kind::FailedPrecondition),
            Self::DuplicatePolicyName => ("DuplicatePolicyName", Kind::FailedPrecondition),
            Self::TooManyPolicies => ("TooManyPolicies", Kind::FailedPrecondition),
            Self::InvalidInstance => ("InvalidInstance", Kind::FailedPrecondition),
        }
    }
}

impl From<ElbError> for Exception {
    fn from(error: ElbError) -> Self {
        Self::Elb(error)
    }
}
