//! Renders gateways and their routes for API responses.

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ServiceKey;
use berth_types::core::page::{self, Order, Page};
use berth_types::core::time::Timestamp;
use berth_types::ecs::gateway::{Gateway, Route};

use super::{find, route};
use crate::required_text;

/// The page size, in load balancers. Source: ECS API, `DescribeGatewayResources.maxResults`.
const PAGE: usize = 10;

/// Serves DescribeGateway, which describes an automatically managed load balancer.
pub fn describe(request: &pb::DescribeGatewayRequest, view: &State) -> Result<pb::Gateway, ApiError> {
    let gateway = find(request.gateway.as_deref(), view)?;
    let mut own = gateway.alb_configuration();
    own.current_alb_count = Some(i32::from(gateway.balancer.is_some()));
    Ok(pb::Gateway {
        gateway_arn: Some(gateway.arn(view.scope())),
        name: Some(gateway.name.clone()),
        configuration: Some(pb::DescribeGatewayConfiguration { host_shared_alb: Some(own) }),
        created_at: Some(gateway.created_at.to_message()),
        updated_at: Some(gateway.updated_at.to_message()),
        ..gateway.spec.to_owned_message()
    })
}

/// Serves DescribeGatewayResources, which returns the gateway's load balancer, if it has one.
pub fn describe_resources(
    request: &pb::DescribeGatewayResourcesRequest,
    view: &State,
) -> Result<(String, Page<pb::ElbGatewayResources>), ApiError> {
    let gateway = find(request.gateway.as_deref(), view)?;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, PAGE)?;
    let routes = view.gateways().routes().filter(|(_, route)| route.gateway == gateway.name);
    let made = gateway.balancer.as_ref().map(|arn| pb::ElbGatewayResources {
        load_balancer_arn: Some(arn.clone()),
        listener_arn: listener(gateway, view),
        security_group: group(gateway),
        gateway_route_arns: routes.map(|(_, route)| route.arn(view.scope())).collect(),
    });
    let page = bounds.paginate(made, Order::Ascending, |one| one.load_balancer_arn().to_owned());
    Ok((gateway.arn(view.scope()), page))
}

/// Serves DescribeGatewayRoute.
pub fn describe_route(
    request: &pb::DescribeGatewayRouteRequest,
    view: &State,
    now: Timestamp,
) -> Result<pb::GatewayRoute, ApiError> {
    let arn = required_text("Gateway route", request.gateway_route_arn.as_deref())?;
    name::check_scope(arn, view)?;
    let found = view.gateways().routes().find(|(_, route)| route.arn(view.scope()) == arn);
    let missing = || ApiError::new(Exception::ResourceNotFound, format!("Gateway route not found: {arn}."));
    let (key, route) = found.ok_or_else(missing)?;
    let gateway = view.gateways().gateway(&route.gateway);
    let [rule, test_rule] = route.rules().map(str::to_owned);
    Ok(pb::GatewayRoute {
        gateway_route_arn: Some(arn.to_owned()),
        service_arn: Some(view.scope().service(key)),
        service_container_port_name: route.connector.port_name.clone(),
        status: Some(route::status(route, key, view, now).into()),
        service_url: Some(route.url.clone()),
        resources: Some(pb::GatewayRouteResources {
            host_shared_alb: vec![pb::GatewayRouteAlbResources {
                acm_certificate_arn: route.certificate.clone(),
                load_balancer_arn: gateway.and_then(|gateway| gateway.balancer.clone()),
                listener_arn: gateway.and_then(|gateway| listener(gateway, view)),
                listener_rule_arn: Some(rule),
                test_listener_rule_arns: vec![test_rule],
                load_balancer_security_groups: gateway
                    .and_then(group)
                    .map(|arn| pb::GatewayRouteLoadBalancerSecurityGroup {
                        arn: Some(arn),
                        rule_arns: Vec::new(),
                    })
                    .into_iter()
                    .collect(),
                service_security_group_arn: None,
            }],
        }),
    })
}

/// Renders a service's ECS gateway connections: one for each of its routes on a gateway (a managed load balancer) that
/// appears in `balancers`.
pub fn connections(
    key: &ServiceKey,
    balancers: &[pb::LoadBalancer],
    view: &State,
    now: Timestamp,
) -> Vec<pb::GatewayConnection> {
    let used = view.gateways().routes_of(key).filter(|route| route.is_used_by(balancers));
    used.map(|route| connection(key, route, view, now)).collect()
}

fn connection(key: &ServiceKey, route: &Route, view: &State, now: Timestamp) -> pb::GatewayConnection {
    let gateway = view.gateways().gateway(&route.gateway);
    let ([rule, test_rule], [one, other]) =
        (route.rules().map(str::to_owned), route.groups().map(str::to_owned));
    pb::GatewayConnection {
        gateway_arn: gateway.map(|gateway| gateway.arn(view.scope())),
        gateway_route_arn: Some(route.arn(view.scope())),
        port_name: route.connector.port_name.clone(),
        service_url: (!route.connector.paths_only()).then(|| route.url.clone()),
        access_type: gateway.and_then(|gateway| gateway.spec.access_type),
        status: Some(route::status(route, key, view, now).into()),
        resources: Some(pb::GatewayConnectionResources {
            host_shared_alb: vec![pb::GatewayConnectionAlbResources {
                acm_certificate_arn: route.certificate.clone(),
                load_balancer_arn: gateway.and_then(|gateway| gateway.balancer.clone()),
                load_balancer_security_group_arns: gateway.and_then(group).into_iter().collect(),
                listener_arn: gateway.and_then(|gateway| listener(gateway, view)),
                listener_rule_arn: Some(rule),
                test_listener_rule_arn: Some(test_rule),
                target_group_arn: Some(one),
                alternate_target_group_arn: Some(other),
            }],
        }),
    }
}

fn group(gateway: &Gateway) -> Option<String> {
    gateway.alb_configuration().network_configuration.and_then(|network| network.inbound_security_group)
}

fn listener(gateway: &Gateway, view: &State) -> Option<String> {
    let balancer = view.elb().balancer(gateway.balancer.as_ref()?, view.scope())?;
    let port = gateway.alb_configuration().port();
    let found = balancer.listeners.iter().find(|listener| i32::from(listener.port) == port)?;
    Some(balancer.listener_arn(found, view.scope()))
}
