//! The commands that change stacks.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::resource::{Resource, RetireReason};
use super::stack::{ChangeSet, Definition, Event, OnFailure, Operation, Output, Phase, Sealed, Status};
use crate::core::id::Generation;

/// A list of edits to one stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The ARN of the stack.
    pub stack: String,
    /// The stack state on which the edits are based. The command is rejected if the stack differs.
    pub origin: Origin,
    /// The edits, which are applied in order.
    pub edits: Vec<Edit>,
}

/// The precondition of a command: the state of the stack when the command was built.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// No stack had this name. The command creates the stack in `REVIEW_IN_PROGRESS`.
    Absent {
        name: String,
        /// The new stack's encrypted data key.
        sealed_key: Vec<u8>,
        /// The ARNs of the stacks that the new stack is nested in, the root first.
        ancestors: Vec<String>,
    },
    /// The stack had this generation when the command was built.
    Generation(Generation),
    /// When the command was built, the stack operation with this id was in this phase. The command stays valid if the
    /// operation progresses within the phase.
    Operation(String, Phase),
}

/// One change of a stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Edit {
    /// Starts an operation.
    Begin(Box<Begin>),
    /// Ends the operation's current phase early with this reason, and optionally overrides its `on_failure`.
    Stop(String, Option<OnFailure>),
    /// Moves the stack operation to the given phase. Entering `Rollback` restores the definition in the stack's
    /// `stable` field.
    Phase(Phase),
    /// Sets the stack's status and reason, and records an event. `DELETE_COMPLETE` deletes the stack.
    Status(Status, Option<String>),
    /// Makes the stack operation's result final, so that it cannot be rolled back. Resources that are not in `keep` are
    /// queued for cleanup.
    Commit {
        /// The logical ids of the resources that remain in the stack.
        keep: Vec<String>,
    },
    /// Sets the outputs.
    Outputs(Vec<Output>),
    /// Adds or replaces a resource, either among the stack's current resources or among those waiting for cleanup.
    Put(Arc<Resource>),
    /// Queues the resource with this logical id for cleanup.
    Retire(String, RetireReason),
    /// Removes the resource with this token from the resources that are waiting for cleanup.
    Forget(String),
    /// Adds an event.
    Event(Event),
    /// Turns termination protection on or off.
    Protect(bool),
    /// Adds a change set.
    AddChangeSet(Arc<ChangeSet>),
    /// Removes the change set with this name.
    RemoveChangeSet(String),
    /// Drops the template of a stack whose deletion ends, and keeps these inputs to describe it with.
    DropTemplate(Sealed),
}

/// The parameters for starting a stack operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Begin {
    pub operation: Operation,
    /// The service role that the stack uses from this operation on.
    pub role_arn: Option<String>,
    /// The source of the stack's new definition.
    pub source: Source,
}

/// The source of the stack definition that an operation applies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Source {
    /// The stack's current definition.
    Unchanged,
    /// A definition that was passed in the request.
    Given(Arc<Definition>),
    /// The stack definition stored in the change set with this ARN.
    ChangeSet(String),
}

// === impl Command ===

impl Command {
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other edit has details")]
    pub fn level(&self) -> u32 {
        let has_details = self.edits.iter().any(|edit| match edit {
            Edit::AddChangeSet(set) => {
                set.awaits_exports
                    || set.changes.iter().any(|it| it.values.is_some() || !it.causes.is_empty())
            }
            Edit::DropTemplate(_) => true,
            _ => false,
        });
        if has_details { super::DETAILS_LEVEL } else { super::LEVEL }
    }
}
