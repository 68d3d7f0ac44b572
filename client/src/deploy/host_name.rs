//! Keeps the host name that version 0.5.0 wrote into a task definition. The controllers now give the same name, but a
//! definition without it would count as changed, and restart a database.

use berth_proto::ecs::v1 as ecs;

use super::manifest::Manifest;
use super::storage::{self, Storage};

pub(super) fn keep(manifest: &mut Manifest, storage: &Storage) {
    // Replicas must not share a name.
    let single = manifest
        .services
        .iter()
        .filter(|it| it.request.desired_count() <= 1 && it.scaling.is_none() && !it.is_one_off);
    for family in single.map(|it| it.request.task_definition()) {
        let wanted =
            manifest.definitions.iter_mut().find(|it| it.family() == family).filter(|it| lacks_name(it));
        let Some(container) = wanted.and_then(|it| it.container_definitions.last_mut()) else { continue };
        let name = format!("{:.62}-1", container.name().replace(['.', '_'], "-"));
        if storage.definitions.get(family).and_then(|it| name_of(it.container_definitions.last()?))
            == Some(&name)
        {
            container.docker_options.get_or_insert_default().names.get_or_insert_default().hostname =
                Some(name);
        }
    }
}

fn lacks_name(definition: &ecs::RegisterTaskDefinitionRequest) -> bool {
    let containers = &definition.container_definitions;
    let has_own = |it: &ecs::ContainerDefinition| {
        name_of(it).is_some() || it.docker_options.as_ref().is_some_and(ecs::DockerOptions::host_uts)
    };
    definition.network_mode() != ecs::NetworkMode::Host
        && !containers.iter().any(has_own)
        && storage::mounts(containers, &definition.volumes)
            .iter()
            .any(|it| it.is_writable && it.name.is_some())
}

fn name_of(container: &ecs::ContainerDefinition) -> Option<&String> {
    container.docker_options.as_ref()?.names.as_ref()?.hostname.as_ref()
}
