//! CloudFormation: stacks, their resources, events and change sets.
//!
//! The model only records. The controller reads templates and decides each step, because both need the API (ADR 48).

pub mod apply;
mod command;
pub mod limits;
mod resource;
mod stack;
pub mod view;

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

pub use command::{Begin, Command, Edit, Origin, Source};
pub use resource::{Physical, Policy, Resource, ResourceStatus, Retired, Stage, Step, Verb};
pub use stack::{
    ChangeSet, Definition, Event, OnFailure, Operation, Output, Phase, PlannedChange, Replacement, Sealed,
    Stack, Status,
};

/// The feature level of stacks.
pub const LEVEL: u32 = 16;

/// The stacks of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// By name.
    pub(crate) stacks: OrdMap<String, Arc<Stack>>,
    /// The most recently deleted ones, oldest first, without their templates.
    pub(crate) deleted: Vector<Arc<Stack>>,
}

// === impl Tables ===

impl Tables {
    /// Whether there are no stacks, deleted ones included.
    pub fn is_empty(&self) -> bool {
        self.stacks.is_empty() && self.deleted.is_empty()
    }

    /// The stacks that exist, by name.
    pub fn stacks(&self) -> impl Iterator<Item = &Arc<Stack>> {
        self.stacks.values()
    }

    /// The stacks that were deleted recently, oldest first.
    pub fn deleted(&self) -> impl Iterator<Item = &Arc<Stack>> {
        self.deleted.iter()
    }

    /// The stack with this name or ARN. Only its ARN finds a deleted one.
    pub fn stack(&self, reference: &str) -> Option<&Arc<Stack>> {
        if !reference.starts_with("arn:") {
            return self.stacks.get(reference);
        }
        let named = reference.split('/').nth(1).and_then(|name| self.stacks.get(name));
        named.into_iter().chain(&self.deleted).find(|stack| stack.id == reference)
    }

    /// The stack that exports this name, and the output.
    pub fn export(&self, name: &str) -> Option<(&Arc<Stack>, &Output)> {
        self.exports().find(|(_, output)| output.export.as_deref() == Some(name))
    }

    /// All exported outputs.
    pub fn exports(&self) -> impl Iterator<Item = (&Arc<Stack>, &Output)> {
        let outputs = self.stacks().flat_map(|stack| stack.outputs.iter().map(move |output| (stack, output)));
        outputs.filter(|(_, output)| output.export.is_some())
    }

    /// The stacks that import this name, or would after a rollback.
    pub fn importers<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Stack>> {
        self.stacks().filter(move |stack| {
            let imports = |definition: &Arc<Definition>| definition.imports.contains_key(name);
            stack.status != Status::RollbackComplete
                && stack.definition.iter().chain(&stack.stable).any(imports)
        })
    }
}
