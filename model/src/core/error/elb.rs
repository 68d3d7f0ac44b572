//! The error codes that only Classic Load Balancers have.

use serde::{Deserialize, Serialize};

use super::Exception;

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
    /// Returns the error code that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::PolicyNotFound => "PolicyNotFound",
            Self::DuplicatePolicyName => "DuplicatePolicyName",
            Self::TooManyPolicies => "TooManyPolicies",
            Self::InvalidInstance => "InvalidInstance",
        }
    }
}

impl From<ElbError> for Exception {
    fn from(error: ElbError) -> Self {
        Self::Elb(error)
    }
}
