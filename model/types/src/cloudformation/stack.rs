//! A stack, its operation in progress and its change sets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::Vector;
use serde::{Deserialize, Serialize};

use super::resource::{Resource, Verb};
use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

/// Text that is encrypted with the data key of its stack.
pub type Sealed = bytes::Bytes;

/// A CloudFormation stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stack {
    pub name: String,
    /// The stack's ARN.
    pub id: String,
    /// Incremented by every change to the stack, except adding or removing a change set.
    pub generation: Generation,
    /// The stack's data key, encrypted with the installation's encryption key (the sealing key).
    pub sealed_key: Vec<u8>,
    /// The ARNs of the stacks that this stack is nested in, the root first.
    pub ancestors: Vec<String>,
    pub status: Status,
    /// The reason for the status.
    pub reason: Option<String>,
    pub created_at: Timestamp,
    /// When the last update began.
    pub updated_at: Option<Timestamp>,
    /// When the deletion began.
    pub deleted_at: Option<Timestamp>,
    /// Whether termination protection is on.
    pub is_protected: bool,
    /// The service role that the stack's operations use.
    pub role_arn: Option<String>,
    /// The current definition, or the definition that is being applied. `None` in `REVIEW_IN_PROGRESS`.
    pub definition: Option<Arc<Definition>>,
    /// The definition that a rollback restores. Only set while an update has not completed.
    pub stable: Option<Arc<Definition>>,
    /// The latest operation. It is in progress unless its phase is [`Phase::Done`].
    pub operation: Option<Arc<Operation>>,
    /// The current resources, by logical id.
    pub resources: NameMap<Arc<Resource>>,
    /// The replaced or removed resources that are waiting for cleanup, by token.
    pub retired: NameMap<Arc<Resource>>,
    /// The outputs of the last operation that succeeded.
    pub outputs: Arc<Vec<Output>>,
    /// The stack's events, oldest first.
    pub events: Vector<Arc<Event>>,
    /// The change sets, by name.
    pub change_sets: NameMap<Arc<ChangeSet>>,
}

/// The status of a stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    ReviewInProgress,
    CreateInProgress,
    CreateFailed,
    CreateComplete,
    RollbackInProgress,
    RollbackFailed,
    RollbackComplete,
    DeleteInProgress,
    DeleteFailed,
    DeleteComplete,
    UpdateInProgress,
    UpdateCompleteCleanupInProgress,
    UpdateComplete,
    UpdateFailed,
    UpdateRollbackInProgress,
    UpdateRollbackFailed,
    UpdateRollbackCompleteCleanupInProgress,
    UpdateRollbackComplete,
}

/// A template together with all inputs of its evaluation, so that a rollback evaluates the template to the same result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The template as the caller submitted it. Empty in a deleted stack.
    pub template: Sealed,
    /// The parameter values and the results of the template's lookups, as JSON.
    pub inputs: Sealed,
    /// The template's description.
    pub description: Option<String>,
    /// The stack's tags.
    pub tags: BTreeMap<String, String>,
    /// The capabilities that the caller acknowledged.
    pub capabilities: Vec<String>,
    /// The values of the exports that the template imports, by export name.
    pub imports: BTreeMap<String, String>,
}

/// The creation, update or deletion of a stack, including its rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The operation's id, a UUID.
    pub id: String,
    /// Whether the operation creates, updates or deletes the stack.
    pub verb: Verb,
    pub phase: Phase,
    /// The principal that makes the operation's API calls, as serialised by the controller.
    pub actor: String,
    /// The client's request token.
    pub client_token: Option<String>,
    /// The action to take if the operation fails.
    pub on_failure: OnFailure,
    /// Whether a rollback deletes newly created resources regardless of their deletion policy.
    pub retains_except_on_create: bool,
    /// The logical ids of the resources that a rollback skips, or that a deletion retains.
    pub skipped: BTreeSet<String>,
    /// Whether a deletion retains resources that fail to delete.
    pub is_forced: bool,
    /// Whether the operation may import an existing resource instead of creating it. This applies only if the template
    /// gives the resource a custom name and a deletion policy that retains it.
    pub may_import: bool,
    /// The timeout for creating the stack.
    pub timeout_minutes: Option<u32>,
    /// For a nested stack, the parent stack's operation. Cleanup waits for the outcome of that operation.
    pub parent: Option<String>,
    /// The reason why the current phase is ending early. No further step starts once this is set.
    pub stop: Option<String>,
}

/// The phases of a stack operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Resources are created and updated.
    Apply,
    /// Resources are restored to the stack's definition from before the update (its `stable` field).
    Rollback,
    /// A nested stack waits for its parent, which may still roll back.
    Hold,
    /// The phase in which resources that were replaced, or removed from the template, are deleted.
    Cleanup,
    /// The operation has finished.
    Done,
}

/// The action to take when a stack operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnFailure {
    /// Rolls the operation back.
    Rollback,
    /// Leaves the stack as it is.
    DoNothing,
    /// Deletes the stack.
    Delete,
}

/// An output of a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Output {
    /// The output's name in the template.
    pub key: String,
    pub value: String,
    pub description: Option<String>,
    /// The name by which other stacks import the output, if it is exported.
    pub export: Option<String>,
}

/// An event of a stack or of one of its resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The event's sequence number in its stack. `apply` sets this field, as well as the fields `at` and `operation`.
    pub number: u64,
    pub at: Timestamp,
    /// The id and the client request token of the stack operation.
    pub operation: Option<(String, Option<String>)>,
    /// The resource's logical id, or the stack's name for an event of the stack itself.
    pub logical_id: String,
    /// The physical id; empty if the resource has none.
    pub physical_id: String,
    /// The resource type.
    pub type_name: String,
    /// The status, as AWS spells it.
    pub status: String,
    /// The reason for the status.
    pub reason: Option<String>,
}

/// A change set. Starting an operation removes all of the stack's change sets, except the one being executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSet {
    pub name: String,
    /// The change set's ARN.
    pub id: String,
    pub description: Option<String>,
    /// The client's idempotency token.
    pub client_token: Option<String>,
    pub created_at: Timestamp,
    /// The definition that the stack has after the change set is executed.
    pub definition: Arc<Definition>,
    /// The service role.
    pub role_arn: Option<String>,
    /// The `OnStackFailure` parameter.
    pub on_failure: Option<OnFailure>,
    /// The `ImportExistingResources` parameter.
    pub may_import: bool,
    /// The resource changes that executing the change set would make.
    pub changes: Vec<PlannedChange>,
    /// The reason why the change set cannot be executed, if it failed.
    pub failure: Option<String>,
    /// The id of the stack operation that executes the change set.
    pub executed_by: Option<String>,
    /// Whether the template imports values that were not exported yet. They are read when the change set is executed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_exports: bool,
}

/// The change that a change set would make to one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    /// The resource's name in the template.
    pub logical_id: String,
    /// The physical id, if the resource exists.
    pub physical_id: Option<String>,
    pub type_name: String,
    /// Whether the resource is added, modified or removed.
    pub verb: Verb,
    /// The properties that change, and whether each change requires replacing the resource.
    pub properties: Vec<(String, Replacement)>,
    /// Whether the stack's tags change.
    pub has_new_tags: bool,
    /// Whether the old resource is retained when it is removed or replaced.
    pub is_retained: bool,
    /// Why properties change, by name. A property without an entry was edited in the template.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<(String, Cause)>,
    /// The properties before and after the change, as a JSON pair in which secrets are masked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<Sealed>,
}

/// Why a property changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// It was edited in the template.
    Template,
    /// This parameter changes.
    Parameter(String),
    /// The resource with this logical id is replaced.
    Resource(String),
    /// This attribute may change. It is named `LOGICALID.ATTRIBUTE`.
    Attribute(String),
}

/// Whether a property change requires replacing the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Replacement {
    /// The resource is updated in place.
    Never,
    /// Replacement depends on a value that is not known yet.
    Conditional,
    /// The resource is replaced.
    Always,
}

// === impl Stack ===

impl Stack {
    /// Returns the associated data (AAD) for encrypting the data key and the encrypted texts of the stack `name`.
    pub fn associated_data(name: &str) -> String {
        format!("stack:{name}")
    }

    /// Returns the operation in progress, if any.
    pub fn running(&self) -> Option<&Arc<Operation>> {
        self.operation.as_ref().filter(|operation| operation.phase != Phase::Done)
    }

    /// Returns the size of the stack's templates and parameters, including those of its pending change sets.
    pub fn stored_bytes(&self) -> usize {
        let pending = self.change_sets.values().filter(|set| set.executed_by.is_none());
        let all = self.definition.iter().chain(&self.stable).chain(pending.map(|set| &set.definition));
        let values = self.change_sets.values().flat_map(|set| &set.changes).flat_map(|change| &change.values);
        all.map(|definition| definition.stored_bytes()).chain(values.map(Sealed::len)).sum()
    }
}

// === impl Definition ===

impl Definition {
    /// Returns the size of the template and the parameters.
    pub fn stored_bytes(&self) -> usize {
        self.template.len() + self.inputs.len()
    }
}

// === impl Status ===

impl Status {
    /// Returns the status as AWS spells it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReviewInProgress => "REVIEW_IN_PROGRESS",
            Self::CreateInProgress => "CREATE_IN_PROGRESS",
            Self::CreateFailed => "CREATE_FAILED",
            Self::CreateComplete => "CREATE_COMPLETE",
            Self::RollbackInProgress => "ROLLBACK_IN_PROGRESS",
            Self::RollbackFailed => "ROLLBACK_FAILED",
            Self::RollbackComplete => "ROLLBACK_COMPLETE",
            Self::DeleteInProgress => "DELETE_IN_PROGRESS",
            Self::DeleteFailed => "DELETE_FAILED",
            Self::DeleteComplete => "DELETE_COMPLETE",
            Self::UpdateInProgress => "UPDATE_IN_PROGRESS",
            Self::UpdateCompleteCleanupInProgress => "UPDATE_COMPLETE_CLEANUP_IN_PROGRESS",
            Self::UpdateComplete => "UPDATE_COMPLETE",
            Self::UpdateFailed => "UPDATE_FAILED",
            Self::UpdateRollbackInProgress => "UPDATE_ROLLBACK_IN_PROGRESS",
            Self::UpdateRollbackFailed => "UPDATE_ROLLBACK_FAILED",
            Self::UpdateRollbackCompleteCleanupInProgress => "UPDATE_ROLLBACK_COMPLETE_CLEANUP_IN_PROGRESS",
            Self::UpdateRollbackComplete => "UPDATE_ROLLBACK_COMPLETE",
        }
    }

    /// Returns whether a stack in this status can be updated.
    pub const fn allows_update(self) -> bool {
        matches!(
            self,
            Self::CreateComplete
                | Self::CreateFailed
                | Self::UpdateComplete
                | Self::UpdateFailed
                | Self::UpdateRollbackComplete
        )
    }
}
