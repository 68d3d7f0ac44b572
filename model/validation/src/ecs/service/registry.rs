//! Validates a service's `serviceRegistries`, the Cloud Map services in which its tasks are registered for discovery.

use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::ecs::task_definition::TaskDefinition;

/// The maximum number of service registries. Source: ECS API, `CreateService.serviceRegistries`.
const MAX_REGISTRIES: usize = 1;

/// Validates the `serviceRegistries` of a service or task set against its task definition and the existing Cloud Map
/// services.
pub(crate) fn check(
    given: &[pb::ServiceRegistry],
    definition: &TaskDefinition,
    view: &State,
) -> Result<(), ApiError> {
    if given.len() > MAX_REGISTRIES {
        return Err(ApiError::invalid(format!(
            "service registries can have at most {MAX_REGISTRIES} items."
        )));
    }
    given.iter().try_for_each(|one| check_one(one, definition, view))
}

/// Validates a service's `serviceRegistries`. A service without a task definition uses task sets, and must specify
/// registries on those instead.
pub(super) fn check_service(
    given: &[pb::ServiceRegistry],
    definition: Option<&TaskDefinition>,
    view: &State,
) -> Result<(), ApiError> {
    match definition {
        Some(definition) => check(given, definition, view),
        None if given.is_empty() => Ok(()),
        None => Err(ApiError::invalid(
            "With the EXTERNAL deployment controller, specify serviceRegistries on the task sets, not on \
             the service.",
        )),
    }
}

fn check_one(given: &pb::ServiceRegistry, definition: &TaskDefinition, view: &State) -> Result<(), ApiError> {
    let refuse = |text: String| Err(ApiError::invalid(text));
    let arn = given.registry_arn();
    let Some(name) = view.discovery().registry(arn, view.scope()) else {
        return refuse(format!("The service registry {arn} does not exist."));
    };
    let message = &definition.definition;
    let has_address = message.network_mode() == pb::NetworkMode::Awsvpc;
    let (container, container_port) = (given.container_name(), given.container_port());
    // A name without a port is checked below: only SRV records and the modes bridge and host need the pair. Source: ECS
    // API, `ServiceRegistry`.
    if container.is_empty() && container_port != 0 {
        return refuse(
            "containerName and containerPort of a service registry must be specified together.".to_owned(),
        );
    }
    if container_port != 0 && given.port() != 0 {
        return refuse(
            "A service registry can have a port, or a containerName and a containerPort, but not both."
                .to_owned(),
        );
    }
    if container_port == 0 && !has_address {
        return refuse(
            "With this network mode a service registry needs a containerName and a containerPort.".to_owned(),
        );
    }
    let needs_port = name.records.as_ref().is_some_and(|records| records.ttls_s.contains_key("SRV"));
    if needs_port && container_port == 0 && given.port() == 0 {
        return refuse(format!("The service registry {arn} has SRV records, and needs a port."));
    }
    if name.records.as_ref().is_some_and(|records| records.ttls_s.contains_key("CNAME")) {
        return refuse(format!(
            "The service registry {arn} has a CNAME record, which cannot be used for tasks."
        ));
    }
    if container_port == 0 {
        return Ok(());
    }
    let found = message.container_definitions.iter().find(|known| known.name() == container);
    let Some(found) = found else {
        return refuse(format!("The container {container} does not exist in the task definition."));
    };
    if found.port_mappings.iter().any(|mapping| mapping.container_port == Some(container_port)) {
        return Ok(());
    }
    refuse(format!("The container {container} did not have a container port {container_port} defined."))
}
