//! The error codes that only Classic Load Balancers have.

use serde::{Deserialize, Serialize};

use super::Exception;

/// The variants are named as AWS names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ElbError {
    PolicyNotFound,
    DuplicatePolicyName,
    TooManyPolicies,
    InvalidInstance,
}

// === impl ElbError ===

impl ElbError {
    /// The name on the wire.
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
