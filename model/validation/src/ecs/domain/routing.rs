//! Validates the routing settings of a service's domains, and connects the ports that their paths go to.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::admin::v1 as pb;
use berth_proto::ecs::v1::GatewayConnector;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::core::wire::Wire;
use berth_types::ecs::gateway::{Command as Change, path_service};
use berth_types::ecs::limits::DOMAIN_PATHS;
use berth_types::ecs::service::{Service, ServiceStatus};

use super::route;
use crate::draft::Draft;
use crate::ecs::express_gateway_service::with_path_ports;
use crate::ecs::service;
use crate::{Admission, MaybeAccepted};

const MAX_TIMEOUT_SECONDS: u32 = 86_400;
/// Source: ELB API, `PathPatternConditionConfig`.
const MAX_PATH_LENGTH: usize = 128;

/// Validates UpdateDomainRouting. Repeating the request changes nothing, unless a path has lost its route.
pub fn update_routing(
    request: &pb::UpdateDomainRoutingRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<ServiceKey> {
    let key = &service::find(Some(&request.cluster), Some(&request.service), view)?.key;
    let routing = normalize(&request.routing.clone().unwrap_or_default(), key, view)?;
    let is_default = routing == pb::DomainRouting { from_file: routing.from_file, ..Default::default() };
    let (known, next) = (view.gateways().routing.get(key), (!is_default).then(|| Wire::new(routing)));
    let targets = known.into_iter().chain(&next).flat_map(|routing| routing.paths.values());
    let affected: BTreeSet<ServiceKey> = targets.map(|target| path_service(key, target)).collect();
    let mut draft = Draft::new(view, admission);
    if known != next.as_ref() {
        draft.add(Command::Gateway(Change::PutRouting(key.clone(), next)))?;
    }
    // A file states the connectors of its services itself.
    if !request.routing.as_ref().is_some_and(|routing| routing.from_file) {
        for service in affected.iter().filter_map(|key| active(key, view)) {
            connect(service, &mut draft, admission)?;
        }
    }
    Ok((key.clone(), draft.finish()))
}

/// Returns the routing settings for ListDomains, by service name.
pub fn list_routing(
    request: &pb::ListDomainsRequest,
    view: &State,
) -> Result<BTreeMap<String, pb::DomainRouting>, ApiError> {
    let cluster = &name::active_cluster(Some(&request.cluster), view)?.name;
    let only =
        (!request.service.is_empty()).then(|| name::service(&request.service, cluster, view)).transpose()?;
    let all = view.gateways().routing.iter();
    let wanted =
        all.filter(|(key, _)| key.cluster == *cluster && only.as_ref().is_none_or(|only| only == *key));
    Ok(wanted.map(|(key, routing)| (key.name.to_string(), routing.to_owned_message())).collect())
}

fn active<'a>(key: &ServiceKey, view: &'a State) -> Option<&'a Service> {
    view.service(key).map(AsRef::as_ref).filter(|service: &&Service| service.status == ServiceStatus::Active)
}

fn normalize(
    given: &pb::DomainRouting,
    owner: &ServiceKey,
    view: &State,
) -> Result<pb::DomainRouting, ApiError> {
    if given.timeout_seconds > MAX_TIMEOUT_SECONDS {
        return Err(ApiError::invalid(format!("The timeout can be at most {MAX_TIMEOUT_SECONDS} seconds.")));
    }
    if given.paths.len().max(given.public_paths.len()) > DOMAIN_PATHS {
        return Err(ApiError::invalid(format!(
            "A service can have at most {DOMAIN_PATHS} routed and {DOMAIN_PATHS} public paths."
        )));
    }
    given.paths.keys().chain(&given.public_paths).try_for_each(|path| check_path(path))?;
    let mut routing = given.clone();
    for (path, target) in &mut routing.paths {
        if !target.service.is_empty() {
            target.service = name::service(&target.service, &owner.cluster, view)?.name.to_string();
        }
        if u16::try_from(target.port).is_err() {
            return Err(ApiError::invalid(format!("The port of the path {path} must be from 1 to 65535.")));
        }
        // A project can be deployed in parts.
        if given.from_file {
            continue;
        }
        let key = path_service(owner, target);
        let missing = || {
            ApiError::invalid(format!(
                "The path {path} goes to the service {}, which does not exist.",
                key.name
            ))
        };
        let service = active(&key, view).ok_or_else(missing)?;
        if target.port == 0 && route::current(service, view).is_none() {
            target.port =
                route::mapping(&key, &service.task_definition, 0, view)?.container_port().unsigned_abs();
        }
    }
    Ok(routing)
}

/// Accepts only paths in the normal form that proxies match requests in, so that every path can match.
fn check_path(path: &str) -> Result<(), ApiError> {
    let is_segment = |segment: &str| {
        !["", ".", ".."].contains(&segment)
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~@:+$".contains(&byte))
    };
    if path.len() <= MAX_PATH_LENGTH
        && path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_segment))
    {
        return Ok(());
    }
    let shown: String = path.chars().take(MAX_PATH_LENGTH).collect();
    Err(ApiError::invalid(format!(
        "{shown:?} is not a valid path. Write one such as /api, without wildcards or a final slash: it includes the paths below it."
    )))
}

/// Gives a service a connector for each port that a path goes to, and removes those of other ports.
fn connect(service: &Service, draft: &mut Draft, admission: &mut Admission) -> Result<(), ApiError> {
    let (key, view) = (&service.key, draft.view());
    let own = route::current(service, view);
    let mut ports = BTreeSet::new();
    for (owner, routing) in &view.gateways().routing {
        let targets =
            routing.paths.values().filter(|target| target.port > 0 && path_service(owner, target) == *key);
        ports.extend(
            targets
                .filter(|target| own.is_none_or(|route| !route.serves(target)))
                .map(|it| it.port.cast_signed()),
        );
    }
    let routes = view
        .gateways()
        .routes_of(key)
        .filter(|route| route.is_in_use(service) && route.connector.paths_only());
    if ports == routes.map(|route| route.balancer.container_port()).collect() {
        return Ok(());
    }
    let mut connectors = Vec::from_iter(own.map(|route| route.connector.to_owned_message()));
    let definition = match view.gateways().express(key) {
        Some(_) => with_path_ports(key, ports.clone(), draft, admission)?,
        None => service.task_definition.clone(),
    };
    for port in ports {
        let connector =
            route::connector(route::mapping(key, &definition, port.unsigned_abs(), draft.view())?);
        connectors.push(GatewayConnector { paths_only: Some(true), ..connector });
    }
    let mut request = route::reconnection(service, connectors);
    request.task_definition = (definition != service.task_definition).then(|| definition.to_string());
    draft.accept(&request, admission, service::update).map(drop)
}
