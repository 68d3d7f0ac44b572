//! The parts that a registered task definition and a request for one have in common.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_client::deploy::storage::{self, Mounted};
use berth_proto::ecs::v1 as ecs;

#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    pub(crate) containers: Arc<[ecs::ContainerDefinition]>,
    volumes: Arc<[ecs::Volume]>,
    network_mode: ecs::NetworkMode,
}

impl Layout {
    pub(crate) fn of(definition: &ecs::TaskDefinition) -> Self {
        Self {
            containers: definition.container_definitions.as_slice().into(),
            volumes: definition.volumes.as_slice().into(),
            network_mode: definition.network_mode(),
        }
    }

    pub(crate) fn requested(request: &ecs::RegisterTaskDefinitionRequest) -> Self {
        Self {
            containers: request.container_definitions.as_slice().into(),
            volumes: request.volumes.as_slice().into(),
            network_mode: request.network_mode(),
        }
    }

    pub(crate) fn mounts(&self) -> Vec<Mounted<'_>> {
        storage::mounts(&self.containers, &self.volumes)
    }

    /// Returns the persistent volumes that the containers write to.
    pub(crate) fn written(&self) -> BTreeSet<String> {
        storage::written(&self.containers, &self.volumes)
    }

    pub(crate) fn has_persistent_volume(&self) -> bool {
        self.volumes.iter().any(|volume| storage::persistent_name(&self.containers, volume).is_some())
    }

    /// Returns the fixed ports that a task takes on its host.
    pub(crate) fn host_ports(&self) -> impl Iterator<Item = i32> {
        let mappings = self.containers.iter().flat_map(|container| &container.port_mappings);
        let ports = mappings.filter_map(|mapping| match self.network_mode {
            ecs::NetworkMode::Awsvpc => None,
            ecs::NetworkMode::Host => mapping.container_port,
            _ => mapping.host_port,
        });
        ports.filter(|port| *port > 0)
    }
}
