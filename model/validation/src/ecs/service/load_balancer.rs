//! Validates a service's `loadBalancers`, which connect container ports to target groups.

use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::ecs::service::endpoints::network_aliases;
use berth_types::ecs::task_definition::TaskDefinition;

use crate::elbv2::target_group;
use crate::unsupported;

/// The maximum number of load balancers of a service. Source: ECS API, `CreateService.loadBalancers`.
const MAX_LOAD_BALANCERS: usize = 5;
/// The maximum number of load balancers of a service with network aliases. It is higher than ECS's limit, because a
/// Compose service needs one target group for each published port.
const MAX_LOAD_BALANCERS_WITH_ALIASES: usize = 250;

/// Validates the `loadBalancers` of a service or task set against its task definition and the existing load balancers.
pub(crate) fn check(
    given: &[pb::LoadBalancer],
    definition: &TaskDefinition,
    view: &State,
) -> Result<(), ApiError> {
    if given.len() > MAX_LOAD_BALANCERS {
        return Err(ApiError::invalid(format!(
            "load balancers can have at most {MAX_LOAD_BALANCERS} items."
        )));
    }
    given.iter().try_for_each(|one| check_one(one, definition, view))
}

/// Validates a service's `loadBalancers`. A service without a task definition uses task sets, and must specify load
/// balancers on those instead.
pub(super) fn check_service(
    given: &[pb::LoadBalancer],
    connect: Option<&pb::ServiceConnectConfiguration>,
    definition: Option<&TaskDefinition>,
    view: &State,
) -> Result<(), ApiError> {
    match definition {
        Some(definition)
            if !network_aliases(connect).is_empty() && given.len() <= MAX_LOAD_BALANCERS_WITH_ALIASES =>
        {
            given.iter().try_for_each(|one| check_one(one, definition, view))
        }
        Some(definition) => check(given, definition, view),
        None if given.is_empty() => Ok(()),
        None => Err(ApiError::invalid(
            "With the EXTERNAL deployment controller, specify loadBalancers on the task sets, not on the \
             service.",
        )),
    }
}

fn check_one(given: &pb::LoadBalancer, definition: &TaskDefinition, view: &State) -> Result<(), ApiError> {
    if !given.load_balancer_name().is_empty() {
        return check_classic(given, definition, view);
    }
    let arn = given.target_group_arn();
    let group = target_group::find(arn, view).map_err(|error| ApiError::invalid(error.message))?;
    if view.elb().balancers_using(arn).next().is_none() {
        let text =
            format!("The target group with targetGroupArn {arn} does not have an associated load balancer.");
        return Err(ApiError::invalid(text));
    }
    let message = &definition.definition;
    let has_address = message.network_mode() == pb::NetworkMode::Awsvpc;
    if has_address != (group.spec.target_type() == "ip") {
        let text = format!(
            "The provided target group {arn} has target type {}, which is incompatible with the network mode of the task definition: \
             awsvpc needs ip, and the others need instance.",
            group.spec.target_type()
        );
        return Err(ApiError::invalid(text));
    }
    let name = given.container_name();
    let container = message.container_definitions.iter().find(|container| container.name() == name);
    let container = container.ok_or_else(|| {
        ApiError::invalid(format!("The container {name} does not exist in the task definition."))
    })?;
    let port = given.container_port();
    let protocol = group.spec.protocol();
    if protocol == "TCP_UDP" && !has_address {
        // The TCP and UDP mappings would need the same host port, which only `awsvpc` guarantees.
        return Err(unsupported("A TCP_UDP target group with a network mode other than awsvpc"));
    }
    let fits = |mapping: &pb::PortMapping| {
        let is_udp = mapping.protocol() == pb::TransportProtocol::Udp;
        mapping.container_port == Some(port) && (is_udp || protocol != "UDP")
    };
    if !container.port_mappings.iter().any(fits) {
        return Err(ApiError::invalid(format!(
            "The container {name} did not have a container port {port} defined."
        )));
    }
    Ok(())
}

/// Validates a Classic Load Balancer entry. Such a load balancer forwards to fixed host ports, so the container must
/// use one of those as its host port.
fn check_classic(
    given: &pb::LoadBalancer,
    definition: &TaskDefinition,
    view: &State,
) -> Result<(), ApiError> {
    let (name, message) = (given.load_balancer_name(), &definition.definition);
    if !given.target_group_arn().is_empty() || given.advanced_configuration.is_some() {
        return Err(ApiError::invalid(
            "loadBalancerName names a Classic Load Balancer, and cannot be specified with targetGroupArn or advancedConfiguration.",
        ));
    }
    let classic = view.elb().classic(name).and_then(|balancer| balancer.classic.as_ref());
    let classic = classic
        .ok_or_else(|| ApiError::invalid(format!("The Classic Load Balancer {name} does not exist.")))?;
    if message.network_mode() == pb::NetworkMode::Awsvpc {
        return Err(ApiError::invalid(
            "Classic Load Balancers are not supported with the awsvpc network mode.",
        ));
    }
    let (container, port) = (given.container_name(), given.container_port());
    let found =
        message.container_definitions.iter().find(|known| known.name() == container).ok_or_else(|| {
            ApiError::invalid(format!("The container {container} does not exist in the task definition."))
        })?;
    let is_host_mode = message.network_mode() == pb::NetworkMode::Host;
    let mappings = found.port_mappings.iter().filter(|mapping| {
        mapping.container_port == Some(port) && mapping.protocol() != pb::TransportProtocol::Udp
    });
    let host_ports: Vec<i32> =
        mappings.map(|mapping| if is_host_mode { port } else { mapping.host_port() }).collect();
    if host_ports.is_empty() {
        return Err(ApiError::invalid(format!(
            "The container {container} did not have a container port {port} defined."
        )));
    }
    if !classic.listeners().any(|listener| host_ports.contains(&listener.instance_port())) {
        return Err(ApiError::invalid(format!(
            "Port {port} of the container {container} needs a fixed hostPort that is the InstancePort of a listener of the \
             Classic Load Balancer {name}."
        )));
    }
    Ok(())
}
