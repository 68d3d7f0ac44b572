//! Gives a service with one replica and a volume a lasting host name, as its container has under Docker Compose. Programs
//! such as RabbitMQ store their data under that name, and would start empty with each new task.

use berth_proto::ecs::v1 as ecs;

use super::change::definition_checksum;
use super::deployed::{self, CHECKSUM, tag};
use super::manifest::Manifest;
use super::storage::{self, Storage};
use crate::context::Session;
use crate::failure::Failure;

/// Linux's `HOST_NAME_MAX`, less the suffix.
const KEY_LENGTH: usize = 62;

/// Names the services, except those whose one running task was deployed without a name.
pub(super) fn add(manifest: &mut Manifest, storage: &Storage) {
    for definition in unnamed(manifest) {
        // A service that returns from several replicas to one needs the name that it had before.
        let family = definition.family();
        let is_single = storage.running.contains(family) && !storage.replicated.contains(family);
        let running = storage.definitions.get(family).filter(|_| is_single);
        if running.is_none_or(|before| before.container_definitions.iter().any(has_name)) {
            name(definition);
        }
    }
}

/// Names the other services if their task definitions change anyway, because the name is no reason for a restart. Call this
/// when the task definitions are otherwise complete.
pub(super) async fn add_to_changed(
    session: &Session,
    manifest: &mut Manifest,
    storage: &Storage,
) -> Result<(), Failure> {
    for definition in unnamed(manifest) {
        let Some(before) = storage.definitions.get(definition.family()) else { continue };
        let (_, tags) = deployed::definition(session, before.task_definition_arn()).await?;
        if tag(&tags, CHECKSUM) != Some(&definition_checksum(definition)) {
            name(definition);
        }
    }
    Ok(())
}

/// Returns the task definitions that need a host name, and have none.
fn unnamed(manifest: &mut Manifest) -> impl Iterator<Item = &mut ecs::RegisterTaskDefinitionRequest> {
    let Manifest { services, definitions, .. } = manifest;
    definitions.iter_mut().filter(|definition| {
        let containers = &definition.container_definitions;
        // Replicas that share a volume tell their files apart by their host names.
        let is_single = services.iter().any(|service| {
            service.request.task_definition == definition.family
                && service.request.desired_count() <= 1
                && service.scaling.is_none()
                && !service.is_one_off
        });
        let uses_hosts_name = definition.network_mode() == ecs::NetworkMode::Host
            || containers
                .iter()
                .any(|it| it.docker_options.as_ref().is_some_and(ecs::DockerOptions::host_uts));
        is_single
            && !uses_hosts_name
            && !containers.iter().any(has_name)
            && storage::mounts(containers, &definition.volumes)
                .iter()
                .any(|it| it.is_writable && it.name.is_some())
    })
}

fn has_name(container: &ecs::ContainerDefinition) -> bool {
    container.docker_options.as_ref().and_then(|it| it.names.as_ref()).is_some_and(|it| it.hostname.is_some())
}

/// The name must differ from the service's key. A host name resolves to its own task, and a release command or a one-off
/// task with this definition must still reach the service.
fn name(definition: &mut ecs::RegisterTaskDefinitionRequest) {
    let Some(container) = definition.container_definitions.last_mut() else { return };
    let name = format!("{:.KEY_LENGTH$}-1", container.name().replace(['.', '_'], "-"));
    container.docker_options.get_or_insert_default().names.get_or_insert_default().hostname = Some(name);
}
