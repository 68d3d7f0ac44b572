//! A resource of a stack, and the step that is in progress for it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::stack::Sealed;
use crate::core::time::Timestamp;

/// One physical resource of a stack, or the attempt to create it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// The resource's name in the template.
    pub logical_id: String,
    pub type_name: String,
    /// A unique token that is assigned before the resource is created. It is part of the names that are generated for
    /// the resource.
    pub token: String,
    /// The physical resource; `None` until it has been created.
    pub physical: Option<PhysicalResource>,
    /// The properties, as JSON, that the resource's last create, update or delete step used. Dynamic references are not
    /// resolved.
    pub properties: Sealed,
    /// The stack tags that the resource's last create, update or delete step used.
    pub tags: BTreeMap<String, String>,
    /// The resource's properties and tags from before an update. Set only until the update completes.
    pub before: Option<(Sealed, BTreeMap<String, String>)>,
    /// The logical ids of the resources that this resource depends on. They are deleted after it.
    pub depends_on: Vec<String>,
    /// The resource's `DeletionPolicy`.
    pub deletion_policy: Policy,
    /// The resource's `UpdateReplacePolicy`.
    pub replace_policy: Policy,
    /// The id of the stack operation that ran the resource's last step.
    pub operation: String,
    /// Whether the resource has been part of a stack operation that succeeded.
    pub is_committed: bool,
    pub status: ResourceStatus,
    /// The status reason: why the resource failed, or what it is waiting for.
    pub reason: Option<String>,
    /// When the status last changed.
    pub updated_at: Timestamp,
    /// The step that is currently being performed on the resource, if any.
    pub step: Option<Step>,
    /// Why the resource is waiting for cleanup; `None` while it is the current resource for its logical id.
    pub retired: Option<RetireReason>,
}

/// The id and attributes of a resource that has been created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PhysicalResource {
    /// The resource's CloudFormation physical id.
    pub id: String,
    /// The resource's attributes, as a JSON object.
    pub attributes: Sealed,
}

/// A `DeletionPolicy` or `UpdateReplacePolicy`: what happens to a resource when its stack does not need it any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    /// The resource is deleted.
    Delete,
    /// The resource is retained.
    Retain,
    /// The resource is retained, unless the operation that created it is rolled back.
    RetainExceptOnCreate,
}

/// The reason why a resource is waiting for cleanup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetireReason {
    /// The resource was replaced, but a rollback would still restore it.
    Previous,
    /// The resource was replaced, and the replacement is final.
    Replaced,
    /// The resource was removed from the template, or the stack is being deleted.
    Removed,
}

/// The kind of change that a step or an operation makes.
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

/// An unfinished create, update or delete step on a resource, as recorded in the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The method that this step calls next on the resource type's implementation.
    pub stage: Stage,
    pub started_at: Timestamp,
}

/// The stage of a step in a stack operation, which selects the method to call on the resource type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    Create,
    Configure,
    Poll,
    Delete,
}

// === impl ResourceStatus ===

impl ResourceStatus {
    /// Returns the status as AWS spells it.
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
