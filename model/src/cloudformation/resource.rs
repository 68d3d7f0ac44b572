//! A resource of a stack, and the step that is in progress for it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::stack::Sealed;
use crate::core::time::Timestamp;

/// One physical resource, or the attempt to create it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// Its name in the template.
    pub logical_id: String,
    /// Its type.
    pub type_name: String,
    /// Identifies it from before its creation, and is part of generated names.
    pub token: String,
    /// What was created.
    pub physical: Option<Physical>,
    /// The properties of the last step, as JSON. Dynamic references are not resolved.
    pub properties: Sealed,
    /// The stack's tags in the last step.
    pub tags: BTreeMap<String, String>,
    /// The properties and tags before an update that has not completed.
    pub before: Option<(Sealed, BTreeMap<String, String>)>,
    /// Logical ids of the resources that are deleted after it.
    pub depends_on: Vec<String>,
    /// Its `DeletionPolicy`.
    pub deletion_policy: Policy,
    /// Its `UpdateReplacePolicy`.
    pub replace_policy: Policy,
    /// The id of the operation that made its last step.
    pub operation: String,
    /// Whether it has been part of an operation that succeeded.
    pub is_committed: bool,
    /// Its status.
    pub status: ResourceStatus,
    /// Why it failed, or what it waits for.
    pub reason: Option<String>,
    /// When its status last changed.
    pub updated_at: Timestamp,
    /// The step in progress.
    pub step: Option<Step>,
    /// Why it is no longer the resource of its logical id.
    pub retired: Option<Retired>,
}

/// A resource that exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Physical {
    /// Its physical id.
    pub id: String,
    /// Its attributes, as a JSON object.
    pub attributes: Sealed,
}

/// What happens to a resource that its stack no longer needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    /// It is deleted.
    Delete,
    /// It stays.
    Retain,
    /// It stays, unless the operation that created it is rolled back.
    RetainExceptOnCreate,
}

/// Why a resource waits for the cleanup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retired {
    /// It was replaced, and a rollback would restore it.
    Previous,
    /// It was replaced for good.
    Replaced,
    /// The template no longer has it, or the stack is being deleted.
    Removed,
}

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    Create,
    Update,
    Delete,
}

/// The status of a resource, such as `CREATE_COMPLETE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResourceStatus {
    InProgress(Verb),
    Complete(Verb),
    Failed(Verb),
    DeleteSkipped,
}

/// A step that was recorded and has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// What is called next.
    pub stage: Stage,
    /// When it began.
    pub started_at: Timestamp,
}

/// Which method of the resource's type a step calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    Create,
    Configure,
    Poll,
    Delete,
}

// === impl ResourceStatus ===

impl ResourceStatus {
    /// As AWS spells it.
    pub fn name(self) -> String {
        let (verb, state) = match self {
            Self::InProgress(verb) => (verb, "IN_PROGRESS"),
            Self::Complete(verb) => (verb, "COMPLETE"),
            Self::Failed(verb) => (verb, "FAILED"),
            Self::DeleteSkipped => (Verb::Delete, "SKIPPED"),
        };
        let verb = match verb {
            Verb::Create => "CREATE",
            Verb::Update => "UPDATE",
            Verb::Delete => "DELETE",
        };
        format!("{verb}_{state}")
    }
}
