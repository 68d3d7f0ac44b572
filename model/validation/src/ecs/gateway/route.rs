//! Routes from a gateway to a service. Their target groups and listener rules are created with ordinary Elastic Load
//! Balancing requests.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_proto::elb::v2 as elb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::enums;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::gateway::{self, Gateway, Route, route_key};
use berth_types::ecs::limits::{GATEWAY_SERVICES_PER_CLUSTER, SERVICES_PER_GATEWAY};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::elbv2::attribute::DEREGISTRATION_DELAY;

use super::{load_balancer, login};
use crate::Admission;
use crate::draft::Draft;
use crate::ecs::service::connect::tcp_port;
use crate::elbv2::{rule, target_group};

/// The maximum number of a service's connectors. Source: ECS quotas, "Target groups per service".
const MAX_CONNECTORS: usize = 5;
/// The allowed deregistration delay, in seconds. Source: ECS API, `GatewayConnectorDeregistrationDelay`.
const DELAY_S: std::ops::RangeInclusive<i32> = 0..=3_600;
/// The maximum number of characters of a service's name that appear in its host name.
const MAX_LABEL_LENGTH: usize = 40;

/// The service to route to, and its task definition.
pub(crate) type RoutedService<'a> = (&'a ServiceKey, &'a TaskDefinition);

/// Creates or updates routes from the cluster's gateways to a port of a service. Returns the resulting entries for the
/// service's `loadBalancers`.
pub(crate) fn connect(
    given: &[pb::GatewayConnector],
    routed_service: RoutedService<'_>,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<Vec<pb::LoadBalancer>, ApiError> {
    let Some((first, further)) = given.split_first() else { return Ok(Vec::new()) };
    if !further.iter().all(pb::GatewayConnector::paths_only) {
        return Err(ApiError::invalid("gatewayConnectors can have at most 1 item."));
    }
    let ports: BTreeSet<String> = given.iter().map(|connector| route_key("", connector)).collect();
    if ports.len() < given.len() || given.len() > MAX_CONNECTORS {
        let text = format!(
            "Domains and their paths can go to at most {MAX_CONNECTORS} different ports of a service."
        );
        return Err(ApiError::invalid(text));
    }
    let login = login::resolve(first.login.as_ref(), routed_service, draft.view(), admission)?;
    let mut balancers = Vec::new();
    for connector in given {
        let connector = pb::GatewayConnector { login: login.clone(), ..connector.clone() };
        balancers.extend(connect_port(&connector, routed_service, draft, admission)?);
    }
    Ok(balancers)
}

fn connect_port(
    connector: &pb::GatewayConnector,
    routed_service: RoutedService<'_>,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<Vec<pb::LoadBalancer>, ApiError> {
    let delay = connector.deregistration_delay.and_then(|delay| delay.timeout_seconds);
    if delay.is_some_and(|delay| !DELAY_S.contains(&delay)) {
        let text = format!("timeoutSeconds of deregistrationDelay must be between 0 and {}.", DELAY_S.end());
        return Err(ApiError::invalid(text));
    }
    let access = connector.filters.as_ref().map(|filters| filters.access_types.as_slice());
    let access = enums::members::<pb::AccessType>("accessTypes", access.unwrap_or_default())?;
    let is_asked = |gateway: &&Gateway| access.is_empty() || access.contains(&gateway.spec.access_type());
    let cluster = &routed_service.0.cluster;
    let gateways: Vec<Gateway> = draft.view().gateways_of(cluster).filter(is_asked).cloned().collect();
    if gateways.is_empty() {
        return Err(ApiError::invalid(format!(
            "No gateway {}is associated with the cluster {cluster}: create one with CreateGateway, then \
             call AssociateGatewayWithCluster.",
            if access.is_empty() { "" } else { "with these accessTypes " }
        )));
    }
    let mut balancers = Vec::new();
    for gateway in &gateways {
        let route = route(gateway, connector, routed_service, draft, admission)?;
        balancers.push(route.balancer.to_owned_message());
        let known =
            draft.view().gateways().routes_of(routed_service.0).find(|known| known.key() == route.key());
        if known != Some(&route) {
            let put = gateway::Command::PutRoute(routed_service.0.clone(), Box::new(route));
            draft.add(Command::Gateway(put))?;
        }
    }
    // A route that the service is leaving still serves its old tasks.
    let others = draft
        .view()
        .gateways()
        .routes_of(routed_service.0)
        .filter(|it| it.connector.login != connector.login);
    for mut route in others.cloned().collect::<Vec<Route>>() {
        let login = connector.login.clone();
        route.connector = Wire::new(pb::GatewayConnector { login, ..route.connector.to_owned_message() });
        draft.add(Command::Gateway(gateway::Command::PutRoute(routed_service.0.clone(), Box::new(route))))?;
    }
    Ok(balancers)
}

/// Returns the service's route through `gateway`. An existing route is updated to match `connector` if all its
/// resources still exist. Otherwise a new route is created.
fn route(
    gateway: &Gateway,
    connector: &pb::GatewayConnector,
    (key, definition): RoutedService<'_>,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<Route, ApiError> {
    let (container, mapping) = tcp_port(definition, connector.port_name())?;
    let known = draft
        .view()
        .gateways()
        .routes_of(key)
        .find(|known| known.key() == route_key(&gateway.name, connector))
        .cloned();
    let mut route = match known {
        Some(known) if is_intact(&known, draft.view()) => {
            if *known.connector != *connector {
                change_groups(&known, connector, draft, admission)?;
            }
            known
        }
        // The route is new, or some of its resources were deleted. A recreated route keeps its id, so its host name
        // does not change.
        known => {
            for arn in known.iter().flat_map(Route::groups) {
                let request = elb::DeleteTargetGroupRequest { target_group_arn: Some(arn.to_owned()) };
                // Ignore errors: a target group that is still in use elsewhere is not deleted.
                let _ =
                    draft.decide(&request, admission, |request, view, _| target_group::delete(request, view));
            }
            let id = known.map_or_else(|| admission.ids.short(), |known| known.id);
            create(gateway, (connector, id), (key, definition), draft, admission)?
        }
    };
    route.connector = Wire::new(connector.clone());
    let mut balancer = route.balancer.to_owned_message();
    balancer.container_name = Some(container.to_owned());
    balancer.container_port = mapping.container_port;
    route.balancer = Wire::new(balancer);
    Ok(route)
}

/// Returns whether all of a route's target groups and listener rules still exist.
pub(crate) fn is_intact(route: &Route, view: &State) -> bool {
    let (tables, scope) = (view.elb(), view.scope());
    let has_groups = route.groups().iter().all(|arn| tables.group(arn, scope).is_some());
    has_groups && route.rules().iter().all(|arn| tables.rule(arn, scope).is_some())
}

fn create(
    gateway: &Gateway,
    (connector, id): (&pb::GatewayConnector, u64),
    (key, definition): RoutedService<'_>,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<Route, ApiError> {
    check_room(&gateway.name, key, draft.view())?;
    let label = label(key.name.as_str(), MAX_LABEL_LENGTH);
    let host = format!(
        "{label}-{:08x}.{}",
        id & 0xffff_ffff,
        load_balancer::domain(draft.view(), &admission.domain)
    );
    let (_, mapping) = tcp_port(definition, connector.port_name())?;
    let groups = [1, 2].map(|number| format!("ecs-gw-{:016x}-{number}", admission.ids.short()));
    let request = group_request(connector, mapping, definition);
    let mut arns = Vec::new();
    for name in groups {
        let request = elb::CreateTargetGroupRequest { name: Some(name), ..request.clone() };
        let name = draft.decide(&request, admission, target_group::create)?;
        let view = draft.view();
        arns.extend(
            view.elb().groups().find(|known| known.name == name).map(|group| group.arn(view.scope())),
        );
    }
    let (front, certificate) = load_balancer::ensure_listener(gateway, &host, draft, admission)?;
    let priority = front.free_priority(draft.view());
    let header = load_balancer::test_header(&gateway.alb_configuration());
    let mut rules = Vec::new();
    for (priority, conditions) in
        [(priority, vec![host_is(&host), header_is(&header)]), (priority + 1, vec![host_is(&host)])]
    {
        let request = elb::CreateRuleRequest {
            listener_arn: Some(front.listener.clone()),
            priority: Some(priority),
            conditions,
            actions: vec![forward(&arns)],
            ..elb::CreateRuleRequest::default()
        };
        rules.push(draft.accept(&request, admission, rule::create)?);
    }
    let mut arns = arns.into_iter();
    let balancer = pb::LoadBalancer {
        target_group_arn: arns.next(),
        advanced_configuration: Some(pb::AdvancedConfiguration {
            alternate_target_group_arn: arns.next(),
            test_listener_rule: rules.first().cloned(),
            production_listener_rule: rules.pop(),
            role_arn: gateway.spec.infrastructure_role_arn.clone(),
        }),
        ..pb::LoadBalancer::default()
    };
    let route = Route {
        id,
        gateway: gateway.name.clone(),
        connector: Wire::default(),
        url: front.url(&host),
        host,
        balancer: Wire::new(balancer),
        certificate,
        created_at: admission.now,
    };
    set_delay(&route, connector, draft, admission)?;
    Ok(route)
}

fn check_room(gateway: &str, key: &ServiceKey, view: &State) -> Result<(), ApiError> {
    let others = || view.gateways().routes().filter(|(of, route)| *of != key && route.gateway == gateway);
    let full = if others().filter(|(of, _)| of.cluster == key.cluster).count() >= GATEWAY_SERVICES_PER_CLUSTER
    {
        format!(
            "The cluster {} has {GATEWAY_SERVICES_PER_CLUSTER} services behind the gateway {gateway}",
            key.cluster
        )
    } else if others().count() >= SERVICES_PER_GATEWAY {
        format!("The gateway {gateway} has {SERVICES_PER_GATEWAY} services")
    } else {
        return Ok(());
    };
    Err(ApiError::invalid(format!(
        "{full}, which is the limit. Remove one with `berth service delete` or `berth compose down`."
    )))
}

fn forward(groups: &[String]) -> elb::Action {
    // The first target group gets all traffic until a deployment shifts it.
    let tuple = |(group, weight): (&String, i32)| elb::TargetGroupTuple {
        target_group_arn: Some(group.clone()),
        weight: Some(weight),
    };
    let target_groups = groups.iter().zip([100, 0]).map(tuple).collect();
    elb::Action {
        r#type: Some("forward".to_owned()),
        forward_config: Some(elb::ForwardConfig { target_groups, ..elb::ForwardConfig::default() }),
        ..elb::Action::default()
    }
}

/// Returns the listener rule condition that matches requests for `host`.
pub(super) fn host_is(host: &str) -> elb::RuleCondition {
    let values = vec![host.to_owned()];
    elb::RuleCondition { field: Some("host-header".to_owned()), values, ..elb::RuleCondition::default() }
}

/// Returns the listener rule condition that matches requests with the test traffic header.
pub(super) fn header_is(header: &pb::GatewayTestTrafficHeader) -> elb::RuleCondition {
    elb::RuleCondition {
        field: Some("http-header".to_owned()),
        http_header_config: Some(elb::HttpHeaderConfig {
            http_header_name: header.name.clone(),
            values: header.values.clone(),
            ..elb::HttpHeaderConfig::default()
        }),
        ..elb::RuleCondition::default()
    }
}

fn group_request(
    connector: &pb::GatewayConnector,
    mapping: &pb::PortMapping,
    definition: &TaskDefinition,
) -> elb::CreateTargetGroupRequest {
    let version = match mapping.app_protocol() {
        pb::ApplicationProtocol::Http2 => "HTTP2",
        pb::ApplicationProtocol::Grpc => "GRPC",
        pb::ApplicationProtocol::Http | pb::ApplicationProtocol::Unspecified => "HTTP1",
    };
    let has_address = definition.definition.network_mode() == pb::NetworkMode::Awsvpc;
    let check = health_check(connector);
    elb::CreateTargetGroupRequest {
        protocol: Some("HTTP".to_owned()),
        protocol_version: Some(version.to_owned()),
        port: mapping.container_port,
        target_type: Some(if has_address { "ip" } else { "instance" }.to_owned()),
        health_check_protocol: check.health_check_protocol,
        health_check_port: check.health_check_port,
        health_check_path: check.health_check_path,
        health_check_interval_seconds: check.health_check_interval_seconds,
        health_check_timeout_seconds: check.health_check_timeout_seconds,
        healthy_threshold_count: check.healthy_threshold_count,
        unhealthy_threshold_count: check.unhealthy_threshold_count,
        matcher: check.matcher,
        ..elb::CreateTargetGroupRequest::default()
    }
}

/// Converts a connector's health check settings to a target group request. Omitted settings stay unset, so the target
/// group's values apply.
fn health_check(connector: &pb::GatewayConnector) -> elb::ModifyTargetGroupRequest {
    let given = connector.health_check.clone().unwrap_or_default();
    let protocol = match given.health_check_protocol() {
        pb::GatewayConnectorHealthCheckProtocol::Https => Some("HTTPS".to_owned()),
        pb::GatewayConnectorHealthCheckProtocol::Http => Some("HTTP".to_owned()),
        pb::GatewayConnectorHealthCheckProtocol::Unspecified => None,
    };
    elb::ModifyTargetGroupRequest {
        health_check_protocol: protocol,
        health_check_port: given.health_check_port.map(|port| port.to_string()),
        health_check_path: given.health_check_path,
        health_check_interval_seconds: given.health_check_interval_seconds,
        health_check_timeout_seconds: given.health_check_timeout_seconds,
        healthy_threshold_count: given.healthy_threshold_count,
        unhealthy_threshold_count: given.unhealthy_threshold_count,
        matcher: given
            .matcher
            .map(|matcher| elb::Matcher { http_code: matcher.http_code, grpc_code: matcher.grpc_code }),
        ..elb::ModifyTargetGroupRequest::default()
    }
}

/// Applies changes in the connector's health check and deregistration delay to both target groups of a route.
fn change_groups(
    route: &Route,
    connector: &pb::GatewayConnector,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    if route.connector.health_check != connector.health_check {
        for arn in route.groups() {
            let arn = Some(arn.to_owned());
            let request = elb::ModifyTargetGroupRequest { target_group_arn: arn, ..health_check(connector) };
            draft.accept(&request, admission, |request, view, _| target_group::modify(request, view))?;
        }
    }
    if route.connector.deregistration_delay == connector.deregistration_delay {
        return Ok(());
    }
    set_delay(route, connector, draft, admission)
}

fn set_delay(
    route: &Route,
    connector: &pb::GatewayConnector,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    let Some(delay) = connector.deregistration_delay.and_then(|delay| delay.timeout_seconds) else {
        return Ok(());
    };
    for arn in route.groups() {
        let request = elb::ModifyTargetGroupAttributesRequest {
            target_group_arn: Some(arn.to_owned()),
            attributes: vec![elb::Attribute {
                key: Some(DEREGISTRATION_DELAY.to_owned()),
                value: Some(delay.to_string()),
            }],
        };
        draft
            .accept(&request, admission, |request, view, _| target_group::modify_attributes(request, view))?;
    }
    Ok(())
}

/// Converts a name to a DNS label of at most `most` characters: lower-case letters and digits, separated by hyphens.
pub(super) fn label(name: &str, most: usize) -> String {
    let letters = name.to_lowercase();
    let words = letters.split(|char: char| !char.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut label = words.collect::<Vec<_>>().join("-");
    label.truncate(most);
    let label = label.trim_end_matches('-');
    if label.is_empty() { "service".to_owned() } else { label.to_owned() }
}

/// Returns a route's status. It depends on whether the service still uses the route, and on whether the route's
/// certificate has been issued.
pub(super) fn status(
    route: &Route,
    key: &ServiceKey,
    view: &State,
    now: Timestamp,
) -> pb::GatewayRouteStatus {
    let certificate = route.certificate.as_ref().and_then(|arn| view.certificate(arn));
    if !view.service(key).is_some_and(|service| route.is_in_use(service)) {
        return pb::GatewayRouteStatus::DeleteInProgress;
    }
    match certificate {
        Some(known) if known.has_timed_out(now) => pb::GatewayRouteStatus::CreateFailed,
        Some(known) if !known.is_issued() => pb::GatewayRouteStatus::CreateInProgress,
        _ => pb::GatewayRouteStatus::Active,
    }
}
