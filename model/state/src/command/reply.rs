//! The result of applying a command.

use berth_types::core::error::ApiError;
use berth_types::core::id::{Generation, InstanceId, TaskId};
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::resource::Shortage;
use serde::{Deserialize, Serialize};

/// The result of applying a command.
pub type Reply = Result<Outcome, Rejection>;

/// The outcome of a command that was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The state changed.
    Applied,
    /// The command changed nothing, because the state was already as requested.
    Unchanged,
    /// Tasks were started, except for any that did not fit on their instance any more.
    Started {
        /// The tasks that were not started, with the reasons.
        refused: Vec<RejectedTask>,
    },
}

/// A task that did not fit on its chosen instance any more when the command was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedTask {
    pub task: TaskId,
    /// The instance that had been chosen for the task.
    pub instance: InstanceId,
    /// The resources that the instance lacked.
    pub shortages: Vec<Shortage>,
    /// All reasons why the task did not fit.
    #[serde(default)]
    pub reasons: Vec<Reason>,
}

/// The reason why a command was not applied. This is a normal result: the command stays in the log, changes nothing,
/// and the rejection is returned to its proposer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The command failed with an API error.
    #[error(transparent)]
    Refused(#[from] ApiError),
    /// The command was based on an outdated generation of the resource.
    #[error("based on generation {seen}, but the current one is {current}")]
    Stale {
        /// The generation that the command was based on.
        seen: Generation,
        current: Generation,
    },
    /// Another revision of the task definition family was registered in the meantime.
    #[error("revision {tried} is not the next revision, which is {next}")]
    RevisionTaken {
        /// The revision that the command tried to register.
        tried: u32,
        /// The family's next revision.
        next: u32,
    },
    /// The resource that the command refers to does not exist.
    #[error("{kind} {id} does not exist")]
    Gone {
        /// The resource type.
        kind: std::borrow::Cow<'static, str>,
        /// The resource's name or id.
        id: String,
    },
    /// The address block overlaps that of another container instance.
    #[error("instance {instance} already has addresses in {block}")]
    AddressesTaken {
        /// The address block that the command tried to assign.
        block: String,
        /// The instance that already holds all or part of the address block.
        instance: InstanceId,
    },
    /// The command is invalid regardless of the state, which indicates a bug in its proposer.
    #[error("malformed: {0}")]
    Malformed(String),
}
