//! The error codes that only CloudFormation has.

use serde::{Deserialize, Serialize};

use super::Exception;

/// A CloudFormation error code. The variants have AWS's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StackError {
    Validation,
    AlreadyExists,
    ChangeSetNotFound,
    InsufficientCapabilities,
    InvalidChangeSetStatus,
}

// === impl StackError ===

impl StackError {
    /// Returns the error code that is sent to clients.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Validation => "ValidationError",
            Self::AlreadyExists => "AlreadyExistsException",
            Self::ChangeSetNotFound => "ChangeSetNotFound",
            Self::InsufficientCapabilities => "InsufficientCapabilitiesException",
            Self::InvalidChangeSetStatus => "InvalidChangeSetStatus",
        }
    }
}

impl From<StackError> for Exception {
    fn from(error: StackError) -> Self {
        Self::Stack(error)
    }
}
