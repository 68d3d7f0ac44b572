//! The error codes that only CloudFormation has.

use serde::{Deserialize, Serialize};

use super::{Exception, Kind};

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
    pub(super) const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::Validation => ("ValidationError", Kind::InvalidArgument),
            Self::AlreadyExists => ("AlreadyExistsException", Kind::AlreadyExists),
            Self::ChangeSetNotFound => ("ChangeSetNotFound", Kind::NotFound),
            Self::InsufficientCapabilities => ("InsufficientCapabilitiesException", Kind::InvalidArgument),
            Self::InvalidChangeSetStatus => ("InvalidChangeSetStatus", Kind::FailedPrecondition),
        }
    }
}

impl From<StackError> for Exception {
    fn from(error: StackError) -> Self {
        Self::Stack(error)
    }
}
