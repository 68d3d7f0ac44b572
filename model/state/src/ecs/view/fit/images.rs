//! Looks up the architectures of a task's images in the built-in registry.
//!
//! Only planners use this. `apply` does not check it again, because a tag may move between a plan and its command.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::digest::Digest;
use berth_types::ecr::{Reference, platform};
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;

use crate::ecr::view::resolve;
use crate::state::State;

/// The images that a task would run. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Images<'a> {
    definition: Option<&'a TaskDefinition>,
    /// The digests that a service revision has pinned, by container name.
    pinned: Option<&'a BTreeMap<String, String>>,
}

/// An image with known architectures.
pub(super) struct BuiltImage {
    /// The repository's name.
    pub(super) name: String,
    pub(super) architectures: BTreeSet<String>,
}

// === impl Images ===

impl<'a> Images<'a> {
    /// The images as the task definition names them.
    pub fn of_definition(definition: &'a TaskDefinition) -> Self {
        Self { definition: Some(definition), pinned: None }
    }

    /// The images of an existing task.
    pub fn of_task(view: &'a State, task: &'a Task) -> Self {
        let definition = view.task_definition(&task.definition).map(|definition| &**definition);
        Self { definition, pinned: task.images.as_deref() }
    }

    /// The images of a deployment's next task.
    pub fn of_deployment(view: &'a State, service: &'a Service, deployment: &Deployment) -> Self {
        let definition = view.task_definition(&deployment.task_definition).map(|definition| &**definition);
        let revision = service.records.revisions.get(&deployment.id);
        Self { definition, pinned: revision.map(|revision| &revision.images) }
    }

    /// The images of the next task of a service's primary deployment.
    pub fn of_service(view: &'a State, service: &'a Service) -> Self {
        service.primary().map(|primary| Self::of_deployment(view, service, primary)).unwrap_or_default()
    }

    /// Returns the images whose architectures the registry has recorded.
    pub(super) fn look_up(self, view: &State) -> Vec<BuiltImage> {
        let Some(definition) = self.definition else { return Vec::new() };
        let containers = definition.definition.container_definitions.iter();
        containers
            .filter_map(|container| {
                let local = resolve(container.image(), view)?;
                let pinned =
                    self.pinned.and_then(|pinned| pinned.get(container.name())?.parse::<Digest>().ok());
                let reference = pinned.map_or(local.reference, Reference::Digest);
                let (_, image) = view.ecr().repositories.get(&local.repository)?.find(&reference)?;
                let architectures = image.manifest.architectures.clone();
                (!architectures.is_empty()).then_some(BuiltImage { name: local.repository, architectures })
            })
            .collect()
    }
}

// === impl BuiltImage ===

impl BuiltImage {
    /// Returns whether the image is known not to run on a host of this architecture.
    pub(super) fn excludes(&self, architecture: &str) -> bool {
        !self.architectures.contains(architecture) && platform::is_known(architecture)
    }
}
