//! The result of applying a command.

use serde::{Deserialize, Serialize};

use crate::core::error::ApiError;
use crate::core::id::{Generation, InstanceId, TaskId};
use crate::ecs::placement::refusal::Reason;
use crate::ecs::resource::Shortage;

/// What became of a command.
pub type Reply = Result<Outcome, Rejection>;

/// A command was carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The state changed.
    Applied,
    /// It was so already.
    Unchanged,
    /// Tasks were started, but for those that no longer fit.
    Started {
        /// The tasks that were not started, and what was in the way.
        refused: Vec<RefusedTask>,
    },
}

/// A task that was placed and did not fit any more when its command was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedTask {
    /// The task.
    pub task: TaskId,
    /// Where it was to go.
    pub instance: InstanceId,
    /// What was in the way of resources.
    pub shortages: Vec<Shortage>,
    /// All that was in the way.
    #[serde(default)]
    pub reasons: Vec<Reason>,
}

/// A command that was not carried out. A normal answer: it is in the log, it changed nothing, and its proposer is told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The API refuses it.
    #[error(transparent)]
    Refused(#[from] ApiError),
    /// Decided from a generation that is no longer the newest.
    #[error("based on generation {seen}, but the current one is {current}")]
    Stale {
        /// The generation it was decided from.
        seen: Generation,
        /// The generation now.
        current: Generation,
    },
    /// The family has come further meanwhile.
    #[error("revision {tried} is not the next revision, which is {next}")]
    RevisionTaken {
        /// The revision that was to be registered.
        tried: u32,
        /// The one that would be.
        next: u32,
    },
    /// What it is about is not there.
    #[error("{kind} {id} does not exist")]
    Gone {
        /// The kind of thing.
        kind: std::borrow::Cow<'static, str>,
        /// Its name or id.
        id: String,
    },
    /// Another instance has these addresses.
    #[error("instance {instance} already has addresses in {block}")]
    AddressesTaken {
        /// The block that was to be given.
        block: String,
        /// Who has it, or part of it.
        instance: InstanceId,
    },
    /// It does not make sense in itself; a defect of whoever proposed it.
    #[error("malformed: {0}")]
    Malformed(String),
}
