//! Prepares a task definition for running: merges the overrides, and precomputes the start order and task-level limits.
//!
//! Tasks of the same definition without overrides share one [`Definition`]. A host with a thousand such tasks, or a
//! process with a million simulated ones, therefore holds a single copy.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::step;
use parking_lot::Mutex;

mod dependencies;
mod overrides;
pub(crate) mod resources;

/// A task definition with its overrides applied, ready to run.
#[derive(Debug)]
pub struct Definition {
    /// The task definition as the controller sent it.
    pub message: ecs::TaskDefinition,
    /// The task's overrides as the controller sent them.
    pub overrides: Option<ecs::TaskOverride>,
    /// The container definitions, with the task's overrides applied.
    pub containers: Vec<ecs::ContainerDefinition>,
    /// The start dependencies of each container, indexed like `containers`.
    pub order: Vec<step::Container>,
    /// The task-level CPU units, if the definition or its overrides set them.
    pub cpu_units: Option<u32>,
    /// The task-level memory, if the definition or its overrides set it.
    pub memory_mib: Option<u32>,
    /// The ephemeral storage limit for all containers of a task, if the definition sets one.
    pub disk_mib: Option<u32>,
    /// The reason why tasks of this definition cannot start, or `None` if the definition is valid.
    pub invalid_reason: Option<String>,
}

/// A cache that deduplicates the task definitions in use.
#[derive(Debug, Default)]
pub struct Interner {
    definitions: Mutex<BTreeMap<String, Weak<Definition>>>,
}

// === impl Definition ===

impl Definition {
    /// Merges the overrides and computes the derived fields. If the definition is invalid, the reason is recorded in
    /// `invalid_reason`, so that its tasks fail instead of the agent.
    #[must_use]
    pub fn new(message: ecs::TaskDefinition, overrides: Option<ecs::TaskOverride>) -> Self {
        let containers = overrides::merge(&message.container_definitions, overrides.as_ref());
        let task_level = |of: fn(&ecs::TaskOverride) -> &Option<String>, own: &Option<String>| {
            let text = overrides.as_ref().and_then(|overrides| of(overrides).clone()).or_else(|| own.clone());
            text.and_then(|text| text.trim().parse().ok())
        };
        let cpu_units = task_level(|overrides| &overrides.cpu, &message.cpu);
        let memory_mib = task_level(|overrides| &overrides.memory, &message.memory);
        let gib = message.ephemeral_storage.and_then(|storage| u32::try_from(storage.size_in_gib()).ok());
        let disk_mib = gib.map(|gib| gib.saturating_mul(1_024));
        let order = dependencies::order(&containers);
        let invalid_reason = dependencies::invalid_reason(&containers, &order);
        Self { message, overrides, containers, order, cpu_units, memory_mib, disk_mib, invalid_reason }
    }

    /// Builds a placeholder definition for an orphan task (one that runs on this host but is not in the manifest). Only
    /// its family, revision and container names are known.
    #[must_use]
    pub fn of_orphan(
        family: &str,
        revision: i32,
        containers: impl IntoIterator<Item = (String, bool)>,
    ) -> Self {
        let container = |(name, is_essential)| ecs::ContainerDefinition {
            name: Some(name),
            essential: Some(is_essential),
            ..ecs::ContainerDefinition::default()
        };
        let message = ecs::TaskDefinition {
            family: Some(family.to_owned()),
            revision: Some(revision),
            container_definitions: containers.into_iter().map(container).collect(),
            ..ecs::TaskDefinition::default()
        };
        Self::new(message, None)
    }

    /// Returns the index of the container with this name.
    #[must_use]
    pub fn position(&self, container: &str) -> Option<usize> {
        self.containers.iter().position(|definition| definition.name() == container)
    }

    /// Returns the resources that a task of this definition holds. A container counts only if `is_live` returns true
    /// for its index.
    #[must_use]
    pub fn requirements(&self, is_live: impl Fn(usize) -> bool) -> Requirements {
        resources::requirements(self, is_live)
    }

    /// Returns the task's network mode, which defaults to `bridge`.
    #[must_use]
    pub fn network_mode(&self) -> ecs::NetworkMode {
        match self.message.network_mode() {
            ecs::NetworkMode::Unspecified => ecs::NetworkMode::Bridge,
            mode => mode,
        }
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        self.message == other.message && self.overrides == other.overrides
    }
}

// === impl Interner ===

impl Interner {
    /// Returns the [`Definition`] for `message`. It is shared with other tasks unless there are overrides.
    pub fn intern(
        &self,
        message: ecs::TaskDefinition,
        overrides: Option<ecs::TaskOverride>,
    ) -> Arc<Definition> {
        let overrides = overrides.filter(|overrides| *overrides != ecs::TaskOverride::default());
        if overrides.is_some() {
            return Arc::new(Definition::new(message, overrides));
        }
        let arn = message.task_definition_arn().to_owned();
        let mut definitions = self.definitions.lock();
        let known = definitions.get(&arn).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.message == message) {
            return known;
        }
        if definitions.len() >= crate::limits::TASKS_PER_INSTANCE {
            definitions.retain(|_, definition| definition.strong_count() > 0);
        }
        let definition = Arc::new(Definition::new(message, None));
        definitions.insert(arn, Arc::downgrade(&definition));
        definition
    }
}
