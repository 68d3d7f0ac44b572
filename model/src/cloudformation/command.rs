//! The commands that change stacks.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::resource::{Resource, Retired};
use super::stack::{ChangeSet, Definition, Event, OnFailure, Operation, Output, Phase, Status};
use crate::core::id::Generation;

/// A change of one stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The ARN of the stack.
    pub stack: String,
    /// The state that the change was decided from.
    pub origin: Origin,
    /// The changes, in order.
    pub edits: Vec<Edit>,
}

/// The state that a command was decided from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// There was no stack of this name. It is created in `REVIEW_IN_PROGRESS`.
    Absent {
        /// Its name.
        name: String,
        /// Its encrypted data key.
        sealed_key: Vec<u8>,
        /// The stacks that it is nested in.
        ancestors: Vec<String>,
    },
    /// The stack had this generation.
    Generation(Generation),
    /// This operation was in this phase. Its progress does not matter.
    Operation(String, Phase),
}

/// One change of a stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Edit {
    /// Starts an operation.
    Begin(Box<Begin>),
    /// Ends the current phase early for this reason, and changes what follows.
    Stop(String, Option<OnFailure>),
    /// Moves the operation to a phase. A rollback makes the stable definition the stack's again.
    Phase(Phase),
    /// Sets the status, with an event. `DELETE_COMPLETE` deletes the stack.
    Status(Status, Option<String>),
    /// Makes the result of the operation final: nothing can be rolled back, and what the definition lacks is retired.
    Commit {
        /// The logical ids that stay.
        keep: Vec<String>,
    },
    /// Sets the outputs.
    Outputs(Vec<Output>),
    /// Adds or replaces a resource, retired or not.
    Put(Arc<Resource>),
    /// Retires the resource with this logical id.
    Retire(String, Retired),
    /// Removes the retired resource with this token.
    Forget(String),
    /// Adds an event.
    Event(Event),
    /// Turns termination protection on or off.
    Protect(bool),
    /// Adds a change set.
    AddChangeSet(Arc<ChangeSet>),
    /// Removes the change set with this name.
    RemoveChangeSet(String),
}

/// The start of an operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Begin {
    /// The operation.
    pub operation: Operation,
    /// The stack's service role from now on.
    pub role_arn: Option<String>,
    /// The new definition.
    pub source: Source,
}

/// Where the definition of an operation comes from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Source {
    /// The stack's stays.
    Unchanged,
    /// The request.
    Given(Arc<Definition>),
    /// The change set with this ARN.
    ChangeSet(String),
}
