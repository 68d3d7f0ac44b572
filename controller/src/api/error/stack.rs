//! The gRPC codes of the errors that only CloudFormation has.

use berth_model::core::error::StackError;
use tonic::Code;

pub(super) fn code(error: StackError) -> Code {
    match error {
        StackError::Validation | StackError::InsufficientCapabilities => Code::InvalidArgument,
        StackError::AlreadyExists => Code::AlreadyExists,
        StackError::ChangeSetNotFound => Code::NotFound,
        StackError::InvalidChangeSetStatus => Code::FailedPrecondition,
    }
}
