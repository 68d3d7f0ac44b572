//! CloudFormation: stacks, their resources, events and change sets.
//!
//! The model only records stacks. The controller evaluates templates and decides each step, because both need the API
//! (docs/design/cloudformation.md).

mod command;
pub mod limits;
mod resource;
mod stack;

use std::sync::Arc;

use imbl::Vector;
use serde::{Deserialize, Serialize};

use crate::core::name_map::NameMap;

pub use command::{Begin, Command, Edit, Origin, Source};
pub use resource::{PhysicalResource, Policy, Resource, ResourceStatus, RetireReason, Stage, Step, Verb};
pub use stack::{
    Cause, ChangeSet, Definition, Event, OnFailure, Operation, Output, Phase, PlannedChange, Replacement,
    Sealed, Stack, Status,
};

/// The feature level that stacks require.
pub const LEVEL: u32 = 16;
/// The feature level of the causes and values of changes, of change sets that await exports, and of the parameters of
/// deleted stacks.
pub const DETAILS_LEVEL: u32 = 23;

/// The stacks of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The existing stacks, by name.
    pub stacks: NameMap<Arc<Stack>>,
    /// The most recently deleted stacks, oldest first, without their templates.
    pub deleted: Vector<Arc<Stack>>,
}

// === impl Tables ===

impl Tables {
    /// Returns whether there are no stacks, not even deleted ones.
    pub fn is_empty(&self) -> bool {
        self.stacks.is_empty() && self.deleted.is_empty()
    }

    /// Returns the existing stacks, ordered by name.
    pub fn stacks(&self) -> impl Iterator<Item = &Arc<Stack>> {
        self.stacks.values()
    }

    /// Returns the recently deleted stacks, oldest first.
    pub fn deleted(&self) -> impl Iterator<Item = &Arc<Stack>> {
        self.deleted.iter()
    }

    /// Returns the stack with this name or ARN. A deleted stack can only be found by its ARN.
    pub fn stack(&self, reference: &str) -> Option<&Arc<Stack>> {
        if !reference.starts_with("arn:") {
            return self.stacks.get(reference);
        }
        let named = reference.split('/').nth(1).and_then(|name| self.stacks.get(name));
        named.into_iter().chain(&self.deleted).find(|stack| stack.id == reference)
    }

    /// Returns the stack that exports `name`, and the exported output.
    pub fn export(&self, name: &str) -> Option<(&Arc<Stack>, &Output)> {
        self.exports().find(|(_, output)| output.export.as_deref() == Some(name))
    }

    /// Returns all exported outputs, each with its stack.
    pub fn exports(&self) -> impl Iterator<Item = (&Arc<Stack>, &Output)> {
        let outputs = self.stacks().flat_map(|stack| stack.outputs.iter().map(move |output| (stack, output)));
        outputs.filter(|(_, output)| output.export.is_some())
    }

    /// Returns the stacks that import `name`, or would import it after a rollback.
    pub fn importers<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Stack>> {
        self.stacks().filter(move |stack| {
            let imports = |definition: &Arc<Definition>| definition.imports.contains_key(name);
            stack.status != Status::RollbackComplete
                && stack.definition.iter().chain(&stack.stable).any(imports)
        })
    }
}
