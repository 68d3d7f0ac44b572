//! A stack, its operation in progress and its change sets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use super::resource::{Resource, Verb};
use crate::core::id::Generation;
use crate::core::time::Timestamp;

/// A text that is encrypted with the data key of its stack.
pub type Sealed = bytes::Bytes;

/// A stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stack {
    /// Its name.
    pub name: String,
    /// Its ARN.
    pub id: String,
    /// Counts its changes, except those of its change sets.
    pub generation: Generation,
    /// Its data key, encrypted with the sealing key.
    pub sealed_key: Vec<u8>,
    /// The ARNs of the stacks that it is nested in, the root first.
    pub ancestors: Vec<String>,
    /// Its status.
    pub status: Status,
    /// Why.
    pub reason: Option<String>,
    /// When it was created.
    pub created_at: Timestamp,
    /// When the last update began.
    pub updated_at: Option<Timestamp>,
    /// When its deletion began.
    pub deleted_at: Option<Timestamp>,
    /// Whether termination protection is on.
    pub is_protected: bool,
    /// The service role of its operations.
    pub role_arn: Option<String>,
    /// What it is, or is becoming. `None` in `REVIEW_IN_PROGRESS`.
    pub definition: Option<Arc<Definition>>,
    /// What a rollback returns to, while an update has not completed.
    pub stable: Option<Arc<Definition>>,
    /// Its newest operation. It is in progress unless its phase is [`Phase::Done`].
    pub operation: Option<Arc<Operation>>,
    /// By logical id.
    pub resources: OrdMap<String, Arc<Resource>>,
    /// The resources that wait for a cleanup, by token.
    pub retired: OrdMap<String, Arc<Resource>>,
    /// The outputs of the last operation that succeeded.
    pub outputs: Arc<Vec<Output>>,
    /// Oldest first.
    pub events: Vector<Arc<Event>>,
    /// By name.
    pub change_sets: OrdMap<String, Arc<ChangeSet>>,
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

/// A template with all that its evaluation needs, so that it has the same result in a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The template as it was given.
    pub template: Sealed,
    /// The parameters and the results of lookups, as JSON.
    pub inputs: Sealed,
    /// The template's description.
    pub description: Option<String>,
    /// The stack's tags.
    pub tags: BTreeMap<String, String>,
    /// The capabilities that the caller acknowledged.
    pub capabilities: Vec<String>,
    /// The values of the exports that it imports, by name.
    pub imports: BTreeMap<String, String>,
}

/// A creation, update or deletion, with its rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// A UUID.
    pub id: String,
    /// What was requested.
    pub verb: Verb,
    /// How far it is.
    pub phase: Phase,
    /// The principal of its calls, in the controller's form.
    pub actor: String,
    /// The client's request token.
    pub client_token: Option<String>,
    /// What follows a failure.
    pub on_failure: OnFailure,
    /// Whether a rollback deletes new resources whatever their deletion policy.
    pub retains_except_on_create: bool,
    /// Logical ids that a rollback skips, or a deletion retains.
    pub skipped: BTreeSet<String>,
    /// Whether a deletion retains resources that fail to delete.
    pub is_forced: bool,
    /// Whether retained resources with custom names are adopted if they exist.
    pub may_import: bool,
    /// The timeout of a creation.
    pub timeout_minutes: Option<u32>,
    /// The operation of the parent stack whose outcome it waits for before its cleanup.
    pub parent: Option<String>,
    /// Why the current phase ends early. No step starts once this is set.
    pub stop: Option<String>,
}

/// The phases of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Resources are created and updated.
    Apply,
    /// They are returned to the stable definition.
    Rollback,
    /// A nested stack waits for its parent, which may still roll back.
    Hold,
    /// Retired resources are deleted.
    Cleanup,
    /// It has ended.
    Done,
}

/// What follows a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnFailure {
    /// A rollback.
    Rollback,
    /// Nothing.
    DoNothing,
    /// The deletion of the stack.
    Delete,
}

/// An output of a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Output {
    /// Its name in the template.
    pub key: String,
    /// Its value.
    pub value: String,
    /// Its description.
    pub description: Option<String>,
    /// The name by which other stacks import it.
    pub export: Option<String>,
}

/// An event of a stack or of one of its resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Counts the stack's events. Set when it is applied, as are the time and the operation.
    pub number: u64,
    /// When.
    pub at: Timestamp,
    /// The id of the operation, and its client's request token.
    pub operation: Option<(String, Option<String>)>,
    /// The logical id, or the name of the stack.
    pub logical_id: String,
    /// The physical id, if there is one.
    pub physical_id: String,
    /// The type.
    pub type_name: String,
    /// The status, as AWS spells it.
    pub status: String,
    /// Why.
    pub reason: Option<String>,
}

/// A change set. An operation on the stack removes all but the one that it executes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSet {
    /// Its name.
    pub name: String,
    /// Its ARN.
    pub id: String,
    /// Its description.
    pub description: Option<String>,
    /// The client's token.
    pub client_token: Option<String>,
    /// When it was created.
    pub created_at: Timestamp,
    /// What the stack would be.
    pub definition: Arc<Definition>,
    /// The service role.
    pub role_arn: Option<String>,
    /// Its `OnStackFailure`.
    pub on_failure: Option<OnFailure>,
    /// Its `ImportExistingResources`.
    pub may_import: bool,
    /// What would change.
    pub changes: Vec<PlannedChange>,
    /// Why it cannot be executed.
    pub failure: Option<String>,
    /// The id of the operation that executes it.
    pub executed_by: Option<String>,
}

/// What a change set would do to one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    /// The resource's name in the template.
    pub logical_id: String,
    /// Its physical id, if it exists.
    pub physical_id: Option<String>,
    /// Its type.
    pub type_name: String,
    /// Whether it is added, modified or removed.
    pub verb: Verb,
    /// The properties that change, and whether each replaces the resource.
    pub properties: Vec<(String, Replacement)>,
    /// Whether the stack's tags change.
    pub has_new_tags: bool,
    /// Whether the old resource is retained, if it is removed or replaced.
    pub is_retained: bool,
}

/// Whether a change replaces a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Replacement {
    /// It does not.
    Never,
    /// It depends on a value that is not known yet.
    Conditional,
    /// It does.
    Always,
}

// === impl Stack ===

impl Stack {
    /// The associated data of the encryption of a stack's data key and of its texts.
    pub fn seal_of(name: &str) -> String {
        format!("stack:{name}")
    }

    /// The operation in progress.
    pub fn running(&self) -> Option<&Arc<Operation>> {
        self.operation.as_ref().filter(|operation| operation.phase != Phase::Done)
    }

    /// The size of its templates and parameters, those of its change sets included.
    pub fn stored_bytes(&self) -> usize {
        let pending = self.change_sets.values().filter(|set| set.executed_by.is_none());
        let all = self.definition.iter().chain(&self.stable).chain(pending.map(|set| &set.definition));
        all.map(|definition| definition.stored_bytes()).sum()
    }
}

// === impl Definition ===

impl Definition {
    /// The size of its template and parameters.
    pub fn stored_bytes(&self) -> usize {
        self.template.len() + self.inputs.len()
    }
}

// === impl Status ===

impl Status {
    /// As AWS spells it.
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

    /// Whether a stack in this status can be updated.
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
