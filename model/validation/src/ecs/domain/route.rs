//! Puts a service behind a gateway, and opens the gateway's ports 443 and 80.

use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ServiceKey, TaskDefinitionKey};
use berth_types::ecs::domain::{HTTP_PORT, HTTPS_PORT, LISTENER_TAG};
use berth_types::ecs::gateway::Route;
use berth_types::ecs::service::{Service, ServiceStatus};

use crate::Admission;
use crate::draft::Draft;
use crate::ecs::gateway::load_balancer::not_found_action;
use crate::ecs::gateway::route::is_intact;
use crate::ecs::service;
use crate::ecs::service::connect::tcp_port;
use crate::elbv2::{listener, put};

/// The health check grace period for a service that has none, as for an Express service.
const GRACE_PERIOD_SECONDS: i32 = 120;

/// Checks that only a gateway listens on ports 80 and 443 of the hosts.
pub(super) fn check_ports(view: &State) -> Result<(), ApiError> {
    for balancer in view.elb().balancers().filter(|balancer| balancer.address.is_none()) {
        let arn = Some(balancer.arn(view.scope()));
        if let Some(port) = [HTTP_PORT, HTTPS_PORT].into_iter().find(|port| balancer.has_port(*port))
            && view.gateways().gateways().all(|gateway| gateway.balancer != arn)
        {
            return Err(ApiError::new(
                Exception::ResourceInUse,
                format!(
                    "Domains need the ports 80 and 443, but the load balancer {} uses port {port}. Move it to another \
                 port, or stop publishing that port and give its service a domain.",
                    balancer.name
                ),
            ));
        }
    }
    Ok(())
}

/// Ensures that a service has a gateway route to `port`, or to any port if that is 0. Returns the gateway's name.
pub(super) fn connect(
    service: &Service,
    port: u32,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<String, ApiError> {
    if service.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active());
    }
    let (key, view) = (&service.key, draft.view());
    let connector = match current(service, view) {
        Some(route) if !is_wanted(route.balancer.container_port(), port) => {
            return Err(ApiError::invalid(format!(
                "All domains of a service go to one port, and that of {} is {}.",
                key.name,
                route.balancer.container_port()
            )));
        }
        Some(route) if is_intact(route, view) => return Ok(route.gateway.clone()),
        Some(route) => route.connector.to_owned_message(),
        None => connector(mapping(key, &service.task_definition, port, view)?),
    };
    let mut connectors = view.gateways().connectors(key, &service.spec.load_balancers);
    connectors.retain(pb::GatewayConnector::paths_only);
    connectors.insert(0, connector);
    draft.accept(&reconnection(service, connectors), admission, service::update)?;
    let route = draft.view().service(key).and_then(|service| current(service, draft.view()));
    route
        .map(|route| route.gateway.clone())
        .ok_or_else(|| ApiError::invalid("The service has no gateway route."))
}

/// Returns the update that gives a service these connectors.
pub(super) fn reconnection(service: &Service, items: Vec<pb::GatewayConnector>) -> pb::UpdateServiceRequest {
    let needs_grace = service.spec.health_check_grace_period_seconds() == 0 && !items.is_empty();
    pb::UpdateServiceRequest {
        cluster: Some(service.key.cluster.to_string()),
        service: Some(service.key.name.to_string()),
        gateway_connectors: Some(pb::GatewayConnectorList { items }),
        health_check_grace_period_seconds: needs_grace.then_some(GRACE_PERIOD_SECONDS),
        ..pb::UpdateServiceRequest::default()
    }
}

/// Ensures that a gateway listens on ports 80 and 443, and offers `certificate` there.
pub(super) fn listen(
    gateway: &str,
    certificate: &str,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    for (port, protocol, certificate) in [(HTTP_PORT, "HTTP", None), (HTTPS_PORT, "HTTPS", Some(certificate))]
    {
        let view = draft.view();
        let balancer = view.gateway_balancer(gateway);
        let balancer =
            balancer.ok_or_else(|| ApiError::invalid("The gateway's load balancer no longer exists."))?;
        let next = match (balancer.listeners.iter().find(|known| known.port == port), certificate) {
            (Some(known), _) if known.spec.protocol() != protocol => {
                let text = format!("Domains need {protocol} on port {port} of the gateway {gateway}.");
                return Err(ApiError::invalid(text));
            }
            (Some(known), Some(arn)) if known.certificates().all(|has| has != arn) => {
                listener::changed(balancer, known.id, |listener| listener.certificates.push(arn.to_owned()))
            }
            (Some(_), _) => continue,
            (None, _) => {
                // Without a pool, a port that is taken is an error, and does not move the gateway to another address.
                let (pool, actions) = (std::mem::take(&mut admission.pool), [not_found_action()]);
                let next = listener::with_new_listener(
                    balancer,
                    port.into(),
                    certificate,
                    &actions,
                    view,
                    admission,
                );
                admission.pool = pool;
                let mut next = next?;
                if let Some(new) = next.listeners.last_mut() {
                    new.settings.tags.insert(LISTENER_TAG.to_owned(), "true".to_owned());
                }
                next
            }
        };
        draft.add(put(next))?;
    }
    Ok(())
}

/// Returns the route that a service uses. Of several, that through the gateway which has the ports of domains.
pub(super) fn current<'a>(service: &'a Service, view: &'a State) -> Option<&'a Route> {
    view.gateways()
        .routes_of(&service.key)
        .filter(|route| route.is_in_use(service) && !route.connector.paths_only())
        .max_by_key(|route| {
            view.gateway_balancer(&route.gateway)
                .map(|it| [HTTPS_PORT, HTTP_PORT].map(|port| it.has_port(port)))
        })
}

fn is_wanted(port: i32, requested: u32) -> bool {
    requested == 0 || u32::try_from(port) == Ok(requested)
}

/// Returns a service's mapping of `port`, or its only mapping if that is 0.
pub(super) fn mapping<'a>(
    service: &ServiceKey,
    definition: &TaskDefinitionKey,
    port: u32,
    view: &'a State,
) -> Result<&'a pb::PortMapping, ApiError> {
    let name = &service.name;
    let definition = view.task_definition(definition);
    let definition =
        definition.ok_or_else(|| ApiError::invalid(format!("{name} has no task definition.")))?;
    let all =
        definition.definition.container_definitions.iter().flat_map(|container| &container.port_mappings);
    let found: Vec<&pb::PortMapping> = all
        .filter(|mapping| mapping.protocol() != pb::TransportProtocol::Udp)
        .filter(|mapping| mapping.container_port.is_some_and(|own| is_wanted(own, port)))
        .collect();
    Err(ApiError::invalid(match found[..] {
        // An empty name refers to the first mapping that has none.
        [only] if tcp_port(definition, only.name()).is_ok_and(|(_, named)| named == only) => {
            return Ok(only);
        }
        [only] => format!("Port {} of {name} needs a name in its task definition.", only.container_port()),
        [] if port == 0 => {
            format!("The service {name} has no TCP port mapping. In a Compose file, add `expose`.")
        }
        [] => format!("The service {name} has no mapping for TCP port {port}."),
        _ => format!("The service {name} has several ports. Specify the one that serves HTTP."),
    }))
}

/// The application has named no health check path, so any response other than a server error counts as healthy.
pub(super) fn connector(mapping: &pb::PortMapping) -> pb::GatewayConnector {
    let matcher =
        pb::GatewayConnectorHealthCheckMatcher { http_code: Some("200-499".to_owned()), grpc_code: None };
    let health_check = pb::GatewayConnectorHealthCheck {
        health_check_interval_seconds: Some(10),
        healthy_threshold_count: Some(2),
        matcher: Some(matcher),
        ..pb::GatewayConnectorHealthCheck::default()
    };
    pb::GatewayConnector {
        port_name: Some(mapping.name().to_owned()),
        health_check: Some(health_check),
        ..Default::default()
    }
}
