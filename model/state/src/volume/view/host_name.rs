//! The lasting host name of a service that writes to a volume. Programs such as RabbitMQ store their data under their host
//! name, and would start empty with each new task.

use berth_proto::ecs::v1 as pb;
use berth_types::core::id::{ServiceKey, ServiceName};
use berth_types::ecs::service::Service;
use berth_types::volume::{Claim, Volume};

use super::writers::PROJECT_TAG;
use crate::state::State;
use crate::volume::view;

/// Linux's `HOST_NAME_MAX`, less the suffix.
const STEM_LENGTH: usize = 62;

/// Returns the host name that a task definition sets itself.
fn given(definition: &pb::TaskDefinition) -> Option<&str> {
    definition.container_definitions.iter().find_map(|container| {
        let extended =
            container.docker_options.as_ref().and_then(|it| it.names.as_ref()?.hostname.as_deref());
        extended.or(container.hostname.as_deref()).filter(|name| !name.is_empty())
    })
}

/// Returns the name for a task that is being placed, if it needs one.
pub(crate) fn choose(
    view: &State,
    service: &Service,
    definition: &pb::TaskDefinition,
    claims: &[Claim],
) -> Option<String> {
    let written = || claims.iter().filter(|claim| claim.is_writable);
    written().next()?;
    let mut options = definition.container_definitions.iter().filter_map(|it| it.docker_options.as_ref());
    // The CLI of 0.5.0 writes this name into task definitions by itself, which must not replace an inherited one.
    let first = first(service, definition);
    let is_chosen = |name: &str| name != first || !is_in_project(service);
    if definition.network_mode() == pb::NetworkMode::Host
        || options.any(pb::DockerOptions::host_uts)
        || given(definition).is_some_and(is_chosen)
    {
        return None;
    }
    let volumes = || written().filter_map(|claim| view.volume(&service.key.cluster, &claim.name));
    let own = volumes().find_map(|it| it.writers.as_ref()?.host_names.get(&service.key.name).cloned());
    let is_new = volumes().all(|it| !it.services.contains(&service.key.name));
    let name =
        own.or_else(|| volumes().filter(|_| is_new).find_map(|it| inherited(view, it))).unwrap_or(first);
    // Replicas tell their files apart by their host names, so only one of them has this one.
    let mut tasks = volumes().flat_map(|it| view::users(view, it)).map(|(task, _)| task);
    let is_taken = tasks.any(|task| {
        task.scheduling.host_name.as_deref() == Some(&name) && task.service().as_ref() == Some(&service.key)
    });
    (!is_taken).then_some(name)
}

/// Returns the one name that the volume's earlier writers had, if all of them have left. A renamed service keeps it.
fn inherited(view: &State, volume: &Volume) -> Option<String> {
    // A writer that has had no new task since version 0.5.0 has its name only in its task definition.
    let unrecorded = |name: &ServiceName| {
        let service = view.service(&ServiceKey { cluster: volume.cluster.clone(), name: name.clone() })?;
        let definition = &view.task_definition(&service.task_definition)?.definition;
        let own =
            given(definition).filter(|it| is_in_project(service) && *it == first(service, definition))?;
        Some((name.clone(), own.to_owned()))
    };
    let recorded = volume.writers.as_ref().map(|it| it.host_names.clone()).filter(|it| !it.is_empty());
    let names = recorded.unwrap_or_else(|| volume.services.iter().filter_map(unrecorded).collect());
    let name = names.values().next()?;
    let have_left = view::mounting_services(view, volume).all(|(it, _)| !names.contains_key(&it.key.name));
    (have_left && names.values().all(|other| other == name)).then(|| name.clone())
}

/// Returns the host name for a writer that inherits none. The suffix keeps it from hiding the service's own DNS name.
/// In a project, it must be the name that the CLI of 0.5.0 wrote into task definitions.
fn first(service: &Service, definition: &pb::TaskDefinition) -> String {
    let container = definition.container_definitions.last().filter(|_| is_in_project(service));
    let stem = container.map_or_else(|| service.key.name.as_str(), pb::ContainerDefinition::name);
    format!("{:.STEM_LENGTH$}-1", stem.replace(['.', '_'], "-"))
}

fn is_in_project(service: &Service) -> bool {
    service.spec.tags.iter().any(|tag| tag.key() == PROJECT_TAG)
}

/// Writes the name into the task definition that an agent gets, in a form that older agents obey too.
pub fn set(definition: &mut pb::TaskDefinition, name: &str) {
    let is_shared = definition.network_mode() == pb::NetworkMode::Awsvpc;
    let containers = &mut definition.container_definitions;
    for names in containers.iter_mut().filter_map(|it| it.docker_options.as_mut()?.names.as_mut()) {
        names.hostname = None;
    }
    if !is_shared {
        return containers.iter_mut().for_each(|container| container.hostname = Some(name.to_owned()));
    }
    // The task's network namespace takes the names of the first container that has any.
    let at = containers.iter().position(|it| it.docker_options.as_ref().is_some_and(|it| it.names.is_some()));
    if let Some(container) = containers.get_mut(at.unwrap_or_default()) {
        container.docker_options.get_or_insert_default().names.get_or_insert_default().hostname =
            Some(name.to_owned());
    }
}
