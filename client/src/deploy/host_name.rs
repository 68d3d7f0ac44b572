//! Keeps the host name that version 0.5.0 wrote into a task definition. The controllers now give the same name, but a
//! definition without it would count as changed, and restart a database.

use berth_proto::ecs::v1 as ecs;

use super::manifest::Manifest;
use super::storage::{self, Storage};

pub(super) fn keep(desired: &mut Manifest, storage: &Storage) {
    for service in &desired.services {
        // Replicas must not share a name.
        let is_single = service.request.desired_count() <= 1 && service.scaling.is_none();
        if !is_single || service.is_one_off {
            continue;
        }
        let family = service.request.task_definition();
        let Some(definition) =
            desired.definitions.iter_mut().find(|definition| definition.family() == family)
        else {
            continue;
        };
        if !lacks_name(definition) {
            continue;
        }
        let Some(container) = definition.container_definitions.last_mut() else { continue };

        let name = format!("{:.62}-1", container.name().replace(['.', '_'], "-"));
        let deployed = storage.definitions.get(family).and_then(|before| before.container_definitions.last());
        if deployed.and_then(name_of) == Some(&name) {
            let options = container.docker_options.get_or_insert_default();
            options.names.get_or_insert_default().hostname = Some(name);
        }
    }
}

/// Returns whether a task writes to a persistent volume, and has neither a host name of its own nor that of its host.
fn lacks_name(definition: &ecs::RegisterTaskDefinitionRequest) -> bool {
    let containers = &definition.container_definitions;
    let has_own = |container: &ecs::ContainerDefinition| {
        name_of(container).is_some()
            || container.docker_options.as_ref().is_some_and(ecs::DockerOptions::host_uts)
    };
    definition.network_mode() != ecs::NetworkMode::Host
        && !containers.iter().any(has_own)
        && storage::mounts(containers, &definition.volumes)
            .iter()
            .any(|mount| mount.is_writable && mount.name.is_some())
}

fn name_of(container: &ecs::ContainerDefinition) -> Option<&String> {
    container.docker_options.as_ref()?.names.as_ref()?.hostname.as_ref()
}
