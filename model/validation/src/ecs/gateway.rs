//! Validates requests for gateways (automatically managed load balancers). The submodules create a gateway's load
//! balancer and routes, and render responses.

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::arn::resource_part;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ServiceKey;
use berth_types::core::page::{self, Order};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::core::{enums, tag};
use berth_types::ec2::subnet;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::gateway::{Association, Command as Change, Gateway, Route, in_use};
use berth_types::ecs::limits::{GATEWAYS, GATEWAYS_PER_CLUSTER};

use crate::draft::Draft;
use crate::{Accepted, Admission, ListResult, MaybeAccepted, required_text, unsupported};

pub(super) mod load_balancer;
pub(super) mod login;
mod render;
pub(super) mod route;

pub use render::{connections, describe, describe_resources, describe_route};

/// The maximum number of names in a ListGateways request. Source: ECS API, `ListGateways.names`.
const NAMES: usize = 10;
const TLS_PORT: i32 = 443;
const PLAIN_PORT: i32 = 80;

/// Validates CreateGateway and returns the gateway's name. A retry with the same client token changes nothing.
pub fn create(
    request: &pb::CreateGatewayRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let gateway = new(request, view, admission)?;
    if let Some(known) = view.gateways().gateway(&gateway.name) {
        if !gateway.token.is_empty() && known.token == gateway.token {
            return Ok((gateway.name, None));
        }
        return Err(ApiError::invalid(format!("A gateway with the name {} already exists.", gateway.name)));
    }
    if view.gateways().gateways().count() >= GATEWAYS {
        let text = format!("The limit of {GATEWAYS} gateways is reached.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    dry_run(&gateway, view, admission)?;
    let name = gateway.name.clone();
    Ok((name, Some(put(gateway))))
}

/// Builds the gateway (a managed load balancer) that a request describes, without checking whether its name is taken.
pub(super) fn new(
    request: &pb::CreateGatewayRequest,
    view: &State,
    admission: &Admission,
) -> Result<Gateway, ApiError> {
    let name = required_text("name", request.name.as_deref())?;
    if !name::is_name(name) {
        let text =
            format!("Gateway name {name:?} must have 1 to 255 letters, numbers, hyphens and underscores.");
        return Err(ApiError::invalid(text));
    }
    let role = required_text("infrastructureRoleArn", request.infrastructure_role_arn.as_deref())?;
    let own = request.configuration.as_ref().and_then(|given| given.host_shared_alb.clone());
    let own = own.ok_or_else(|| ApiError::invalid("configuration.hostSharedAlb can not be blank."))?;
    let own = configuration(own, view, admission)?;
    let is_internal = own.scheme() == pb::GatewayElbScheme::Internal;
    let access = if is_internal { pb::AccessType::Private } else { pb::AccessType::Public };
    let propagate = enums::member::<pb::PropagateGatewayTags>("propagateTags", request.propagate_tags)?;
    Ok(Gateway {
        name: name.to_owned(),
        created_at: admission.now,
        updated_at: admission.now,
        token: request.client_token().to_owned(),
        spec: Wire::new(pb::Gateway {
            status: Some(pb::GatewayStatus::Active.into()),
            infrastructure_role_arn: Some(role.to_owned()),
            deletion_protection: Some(request.deletion_protection.unwrap_or(true)),
            configuration: Some(pb::DescribeGatewayConfiguration { host_shared_alb: Some(own) }),
            access_type: Some(access.into()),
            propagate_tags: Some(propagate.unwrap_or(pb::PropagateGatewayTags::Gateway).into()),
            tags: tag::render(&tag::parse(&request.tags)?),
            ..pb::Gateway::default()
        }),
        generation: 1,
        ..Gateway::default()
    })
}

/// Validates a gateway's load balancer configuration and fills in defaults. The protocol defaults to HTTPS if the port
/// is 443 or a certificate is available.
fn configuration(
    given: pb::HostSharedAlbConfiguration,
    view: &State,
    admission: &Admission,
) -> Result<pb::DescribeGatewayAlbConfiguration, ApiError> {
    if !given.web_acl_arn().is_empty() {
        return Err(unsupported("A webACLArn"));
    }
    let mut network = given.network_configuration.clone().unwrap_or_default();
    let address_type =
        enums::member::<pb::GatewayElbIpAddressType>("ipAddressType", network.ip_address_type)?;
    network.ip_address_type = Some(address_type.unwrap_or(pb::GatewayElbIpAddressType::Ipv4).into());
    let scheme = enums::member::<pb::GatewayElbScheme>("scheme", given.scheme)?;
    let protocol = enums::member::<pb::GatewayAlbProtocol>("protocol", given.protocol)?;
    let by_itself = || match given.port == Some(TLS_PORT) || load_balancer::has_certificate(view, admission) {
        true => pb::GatewayAlbProtocol::Https,
        false => pb::GatewayAlbProtocol::Http,
    };
    let protocol = protocol.unwrap_or_else(by_itself);
    let port = if protocol == pb::GatewayAlbProtocol::Https { TLS_PORT } else { PLAIN_PORT };
    let most = given.max_alb_count.unwrap_or(1);
    if most < 1 {
        return Err(ApiError::invalid(format!("maxAlbCount must be at least 1, is {most}.")));
    }
    enums::member::<pb::GatewayAlbDesyncMitigationMode>("httpDesync", given.http_desync)?;
    Ok(pb::DescribeGatewayAlbConfiguration {
        network_configuration: Some(network),
        scheme: Some(scheme.unwrap_or(pb::GatewayElbScheme::InternetFacing).into()),
        access_logs: given.access_logs,
        port: Some(given.port.unwrap_or(port)),
        protocol: Some(protocol.into()),
        max_alb_count: Some(most),
        http_desync: given.http_desync.or_else(|| Some(pb::GatewayAlbDesyncMitigationMode::Defensive.into())),
        test_traffic_rules: given.test_traffic_rules,
        ..pb::DescribeGatewayAlbConfiguration::default()
    })
}

/// Checks the configuration of a gateway (a managed load balancer) with a dry run, which creates the load balancer and
/// listener on a discarded copy of the state. Without this check, a bad configuration would fail only when the
/// gateway's first service is created.
fn dry_run(gateway: &Gateway, view: &State, admission: &Admission) -> Result<(), ApiError> {
    let (mut draft, mut admission) = (Draft::new(view, admission), admission.clone());
    draft.add(put(gateway.clone()))?;
    let host = format!("any.{}", load_balancer::domain(view, &admission.domain));
    load_balancer::ensure_listener(gateway, &host, &mut draft, &mut admission)?;
    crate::elbv2::condition::parse(&[route::header_is(&load_balancer::test_header(
        &gateway.alb_configuration(),
    ))])
    .map(drop)
}

/// Validates UpdateGateway and returns the gateway's name. Omitted fields keep their values.
pub fn update(
    request: &pb::UpdateGatewayRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let known = find(request.gateway.as_deref(), view)?;
    let (mut spec, mut own) = (known.spec.to_owned_message(), known.alb_configuration());
    if let Some(change) = request.configuration.as_ref().and_then(|given| given.host_shared_alb.as_ref()) {
        if !change.web_acl_arn().is_empty() {
            return Err(unsupported("A webACLArn"));
        }
        if let Some(group) = change.network_configuration.as_ref().map(|it| &it.inbound_security_group) {
            own.network_configuration.get_or_insert_default().inbound_security_group.clone_from(group);
        }
        own.max_alb_count = change.max_alb_count.or(own.max_alb_count);
        own.access_logs = change.access_logs.clone().or(own.access_logs);
        own.http_desync = change.http_desync.or(own.http_desync);
        own.test_traffic_rules = change.test_traffic_rules.clone().or(own.test_traffic_rules);
    }
    let role = request.infrastructure_role_arn.clone().filter(|role| !role.is_empty());
    spec.infrastructure_role_arn = role.or(spec.infrastructure_role_arn);
    spec.deletion_protection = request.deletion_protection.or(spec.deletion_protection);
    let propagate = enums::member::<pb::PropagateGatewayTags>("propagateTags", request.propagate_tags)?;
    spec.propagate_tags = propagate.map(Into::into).or(spec.propagate_tags);
    spec.configuration = Some(pb::DescribeGatewayConfiguration { host_shared_alb: Some(own) });
    spec.status = Some(pb::GatewayStatus::UpdateComplete.into());
    let next = Gateway { spec: Wire::new(spec), updated_at: admission.now, ..next_generation(known) };
    if next.balancer.is_none() {
        dry_run(&next, view, admission)?;
    }
    let mut draft = Draft::new(view, admission);
    load_balancer::change(known, &next, &mut draft, admission)?;
    let name = next.name.clone();
    draft.add(put(next))?;
    Ok((name, draft.finish()))
}

/// Validates DeleteGateway.
pub fn delete(request: &pb::DeleteGatewayRequest, view: &State) -> Accepted<Gateway> {
    let gateway = find(request.gateway.as_deref(), view)?;
    if gateway.spec.deletion_protection() {
        return Err(ApiError::invalid(format!(
            "The gateway {} cannot be deleted because deletionProtection is enabled.",
            gateway.name
        )));
    }
    if !gateway.clusters.is_empty() {
        return Err(in_use(&gateway.name));
    }
    Ok((gateway.clone(), Command::Gateway(Change::Delete(gateway.name.clone()))))
}

/// A gateway ARN, a cluster ARN and the status of their association.
pub type Pair = (String, String, pb::GatewayClusterAssociationStatus);

/// Validates AssociateGatewayWithCluster.
pub fn associate(request: &pb::AssociateGatewayWithClusterRequest, view: &State) -> MaybeAccepted<Pair> {
    let cluster = cluster(request.cluster.as_deref(), view)?;
    let gateway = find(request.gateway.as_deref(), view)?;
    let pair = pair(gateway, cluster, pb::GatewayClusterAssociationStatus::Active, view);
    if gateway.clusters.get(&cluster.name) == Some(&Association::Active) {
        return Ok((pair, None));
    }
    if view.gateways_of(&cluster.name).count() >= GATEWAYS_PER_CLUSTER {
        return Err(ApiError::invalid(format!(
            "The cluster {} is associated with {GATEWAYS_PER_CLUSTER} gateways, which is the limit.",
            cluster.name
        )));
    }
    let mut next = next_generation(gateway);
    next.clusters.insert(cluster.name.clone(), Association::Active);
    Ok((pair, Some(put(next))))
}

/// Validates DisassociateGatewayFromCluster. Services that use the gateway continue to do so until they are updated.
pub fn disassociate(request: &pb::DisassociateGatewayFromClusterRequest, view: &State) -> Accepted<Pair> {
    let cluster = cluster(request.cluster.as_deref(), view)?;
    let gateway = find(request.gateway.as_deref(), view)?;
    let mut next = next_generation(gateway);
    if next.clusters.remove(&cluster.name).is_none() {
        let text =
            format!("The gateway {} is not associated with the cluster {}.", gateway.name, cluster.name);
        return Err(ApiError::new(Exception::ResourceNotFound, text));
    }
    let uses_it =
        |(key, route): (&ServiceKey, &Route)| key.cluster == cluster.name && route.gateway == gateway.name;
    let is_used = view.gateways().routes().any(uses_it);
    let status = if is_used {
        next.clusters.insert(cluster.name.clone(), Association::Leaving);
        pb::GatewayClusterAssociationStatus::Disassociating
    } else {
        pb::GatewayClusterAssociationStatus::Inactive
    };
    Ok((pair(gateway, cluster, status, view), put(next)))
}

fn pair(
    gateway: &Gateway,
    cluster: &Cluster,
    status: pb::GatewayClusterAssociationStatus,
    view: &State,
) -> Pair {
    (gateway.arn(view.scope()), view.scope().cluster(&cluster.name), status)
}

fn cluster<'a>(reference: Option<&str>, view: &'a State) -> Result<&'a Cluster, ApiError> {
    name::active_cluster(Some(required_text("Cluster", reference)?), view)
}

/// Serves ListGateways, which lists the automatically managed load balancers.
pub fn list(request: &pb::ListGatewaysRequest, view: &State) -> ListResult<pb::GatewaySummary> {
    let wanted = enums::members::<pb::GatewayStatus>("status", &request.status)?;
    if request.names.len() > NAMES {
        return Err(ApiError::invalid(format!("names can have at most {NAMES} items.")));
    }
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let all = view.gateways().gateways().filter(|gateway| {
        (request.names.is_empty() || request.names.contains(&gateway.name))
            && (wanted.is_empty() || wanted.contains(&gateway.spec.status()))
    });
    let summary = |gateway: &Gateway| pb::GatewaySummary {
        gateway_arn: Some(gateway.arn(view.scope())),
        name: Some(gateway.name.clone()),
        status: gateway.spec.status,
        created_at: Some(gateway.created_at.to_message()),
    };
    Ok(bounds.paginate(all.map(summary), Order::Ascending, |one| one.name().to_owned()))
}

/// Serves ListGatewayRoutes.
pub fn list_routes(
    request: &pb::ListGatewayRoutesRequest,
    view: &State,
    now: Timestamp,
) -> ListResult<pb::GatewayRouteSummary> {
    let wanted = enums::members::<pb::GatewayRouteStatus>("status", &request.status)?;
    let text = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let gateway = text(&request.gateway).map(|gateway| find(Some(&gateway), view)).transpose()?;
    let cluster = text(&request.cluster).map(|cluster| name::cluster(Some(&cluster), view)).transpose()?;
    let (service, port) = (text(&request.service), text(&request.service_container_port_name));
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let scope = view.scope();
    let all = view.gateways().routes().filter(|(key, route)| {
        gateway.is_none_or(|gateway| gateway.name == route.gateway)
            && cluster.as_ref().is_none_or(|cluster| *cluster == key.cluster)
            && service
                .as_ref()
                .is_none_or(|requested| *requested == *key.name.as_str() || *requested == scope.service(key))
            && port.as_ref().is_none_or(|port| port == route.connector.port_name())
    });
    let summary = |(key, route): (&ServiceKey, &Route)| pb::GatewayRouteSummary {
        gateway_route_arn: Some(route.arn(scope)),
        gateway_arn: view.gateways().gateway(&route.gateway).map(|gateway| gateway.arn(scope)),
        cluster_arn: Some(scope.cluster(&key.cluster)),
        service_arn: Some(scope.service(key)),
        service_container_port_name: route.connector.port_name.clone(),
        status: Some(route::status(route, key, view, now).into()),
    };
    let found = all.map(summary).filter(|one| wanted.is_empty() || wanted.contains(&one.status()));
    Ok(bounds.paginate(found, Order::Ascending, |one| one.gateway_route_arn().to_owned()))
}

/// Serves ListGatewayClusterAssociations.
pub fn list_associations(
    request: &pb::ListGatewayClusterAssociationsRequest,
    view: &State,
) -> ListResult<pb::GatewayClusterAssociationSummary> {
    let wanted = enums::members::<pb::GatewayClusterAssociationStatus>("status", &request.status)?;
    let text = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let gateway = text(&request.gateway).map(|gateway| find(Some(&gateway), view)).transpose()?;
    let cluster = text(&request.cluster).map(|cluster| name::cluster(Some(&cluster), view)).transpose()?;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let gateways =
        view.gateways().gateways().filter(|one| gateway.is_none_or(|requested| requested.name == one.name));
    let all = gateways.flat_map(|gateway| gateway.clusters.iter().map(move |of| (gateway, of)));
    let found = all.filter(|(_, (name, _))| cluster.as_ref().is_none_or(|requested| requested == *name));
    let summary = found.map(|(gateway, (cluster, association))| pb::GatewayClusterAssociationSummary {
        gateway_arn: Some(gateway.arn(view.scope())),
        cluster_arn: Some(view.scope().cluster(cluster)),
        status: Some(match association {
            Association::Active => pb::GatewayClusterAssociationStatus::Active.into(),
            Association::Leaving => pb::GatewayClusterAssociationStatus::Disassociating.into(),
        }),
    });
    let summary = summary.filter(|one| wanted.is_empty() || wanted.contains(&one.status()));
    let key =
        |one: &pb::GatewayClusterAssociationSummary| format!("{} {}", one.gateway_arn(), one.cluster_arn());
    Ok(bounds.paginate(summary, Order::Ascending, key))
}

/// Finds a gateway by name or ARN.
pub fn find<'a>(reference: Option<&str>, view: &'a State) -> Result<&'a Gateway, ApiError> {
    let reference = required_text("Gateway", reference)?;
    name::check_scope(reference, view)?;
    let found = resource_part("gateway", reference).ok().and_then(|name| view.gateways().gateway(name));
    found.ok_or_else(|| ApiError::new(Exception::GatewayNotFound, format!("Gateway not found: {reference}.")))
}

fn next_generation(gateway: &Gateway) -> Gateway {
    Gateway { generation: gateway.generation + 1, ..gateway.clone() }
}

pub(super) fn put(gateway: Gateway) -> Command {
    Command::Gateway(Change::Put(Box::new(gateway)))
}

/// Returns the default subnets for a request that specifies none: one for every zone that has an instance.
pub(super) fn every_subnet(view: &State) -> Vec<String> {
    let zones = view.instances().map(|instance| instance.zone().to_owned());
    let zones: std::collections::BTreeSet<String> = zones.collect();
    zones.iter().map(|zone| subnet::id("subnet", zone)).collect()
}
