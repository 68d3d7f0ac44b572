//! Validates the requests that add and remove the domains of a service.

use std::collections::BTreeSet;

use berth_proto::admin::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ServiceKey;
use berth_types::ecs::domain::Domain;
use berth_types::ecs::gateway::Command as Change;
use berth_types::ecs::limits::{DOMAINS, DOMAINS_PER_REQUEST};

use super::express_gateway_service::ensure_gateway;
use super::service;
use crate::acm::domain as certificates;
use crate::acm::domain_name;
use crate::draft::Draft;
use crate::{Admission, MaybeAccepted, check_names};

mod maintenance;
pub(crate) mod render;
mod route;
mod routing;

pub use maintenance::update_maintenance;
pub use render::{is_relevant, judge, list};
pub use routing::{list_routing, update_routing};

/// The infrastructure role of a gateway that is created for a domain. It is only displayed.
const ROLE: &str = "role/ecsInfrastructureRole";

/// Validates AddDomains. Repeating the request changes nothing, unless there is something to repair.
pub fn add(
    request: &pb::AddDomainsRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<ServiceKey> {
    let cluster = &name::active_cluster(Some(&request.cluster), view)?.name;
    let key = name::service(&request.service, cluster, view)?;
    // A service that serves only paths of another one's domains needs the gateway too.
    let names = if request.prepare_only && request.names.is_empty() {
        BTreeSet::new()
    } else {
        names(&request.names)?
    };
    check_available(&names, &key, view)?;
    let redirect_to = redirect_target(request, &names, view)?;
    for name in names.iter().filter(|_| request.prepare_only) {
        certificates::ensure(name, request.dns_validation, view, admission)?;
    }
    route::check_ports(view)?;
    let mut draft = Draft::new(view, admission);
    let role = format!("arn:{}:iam::{}:{ROLE}", view.scope().partition, view.scope().account);
    ensure_gateway(cluster, &role, &mut draft, admission)?;
    if request.prepare_only {
        return Ok((key, draft.finish()));
    }
    let service = service::find(Some(&request.cluster), Some(&request.service), view)?;
    let gateway = route::connect(service, request.port, &mut draft, admission)?;
    for name in names {
        let known = view.gateways().domain(&name);
        // A file states all settings of a domain, and a command only those that it changes.
        let kept = known.filter(|_| !request.from_file);
        let has_dns_validation = request.dns_validation || kept.is_some_and(|it| it.has_dns_validation);
        let certificate = draft.decide(&name, admission, |name, view, admission| {
            certificates::ensure(name, has_dns_validation, view, admission)
        })?;
        if known.is_some_and(|known| known.certificate != certificate) {
            draft.add(Command::Gateway(Change::DeleteDomain(key.clone(), name.clone())))?;
        }
        route::listen(&gateway, &certificate, &mut draft, admission)?;
        let is_from_file = request.from_file || kept.is_some_and(|it| it.is_from_file);
        let (service, gateway) = (key.clone(), gateway.clone());
        let redirect_to = match kept.filter(|_| request.redirect_to.is_none()) {
            Some(kept) => kept.redirect_to.clone(),
            None => redirect_to.clone(),
        };
        let domain =
            Domain { name, service, gateway, certificate, is_from_file, has_dns_validation, redirect_to };
        if known != Some(&domain) {
            draft.add(Command::Gateway(Change::PutDomain(Box::new(domain))))?;
        }
    }
    Ok((key, draft.finish()))
}

/// Validates RemoveDomains. The service stays behind its gateway.
pub fn remove(
    request: &pb::RemoveDomainsRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<ServiceKey> {
    let key = &service::find(Some(&request.cluster), Some(&request.service), view)?.key;
    let mut draft = Draft::new(view, admission);
    for name in names(&request.names)? {
        if view.gateways().domain(&name).is_none_or(|known| known.service != *key) {
            let text = format!("The service {} has no domain {name}.", key.name);
            return Err(ApiError::new(Exception::ResourceNotFound, text));
        }
        draft.add(Command::Gateway(Change::DeleteDomain(key.clone(), name)))?;
    }
    Ok((key.clone(), draft.finish()))
}

fn names(given: &[String]) -> Result<BTreeSet<String>, ApiError> {
    check_names("Domain names", given, DOMAINS_PER_REQUEST)?;
    let parse = |text: &String| {
        let name = domain_name(text).map_err(|error| ApiError::invalid(error.message))?;
        if name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit())) {
            return Err(ApiError::invalid(format!("{name} is an IP address, not a domain name.")));
        }
        Ok(name)
    };
    given.iter().map(parse).collect()
}

/// Returns the name to redirect to. It must not redirect too, which rules out loops.
fn redirect_target(
    request: &pb::AddDomainsRequest,
    from: &BTreeSet<String>,
    view: &State,
) -> Result<Option<String>, ApiError> {
    if request.redirect_to().is_empty() {
        return Ok(None);
    }
    let name = domain_name(request.redirect_to()).map_err(|error| ApiError::invalid(error.message))?;
    if name.starts_with('*') {
        return Err(ApiError::invalid(format!("A redirect cannot go to the wildcard {name}.")));
    }
    // The same deployment may be about to end the target's redirect.
    let known = view.gateways().domain(&name).filter(|_| !request.prepare_only);
    if from.contains(&name) || known.is_some_and(|it| it.redirect_to.is_some()) {
        return Err(ApiError::invalid(format!("A redirect cannot go to {name}, which redirects too.")));
    }
    Ok(Some(name))
}

fn check_available(names: &BTreeSet<String>, key: &ServiceKey, view: &State) -> Result<(), ApiError> {
    let tables = view.gateways();
    if let Some(other) = names.iter().filter_map(|name| tables.domain(name)).find(|it| it.service != *key) {
        return Err(other.taken());
    }
    if let Some((_, route)) = tables.routes().find(|(_, route)| names.contains(&route.host)) {
        return Err(ApiError::invalid(format!("{} is the generated name of a service.", route.host)));
    }
    if tables.domains().filter(|known| !names.contains(&known.name)).count() + names.len() > DOMAINS {
        let text = format!("A region can have at most {DOMAINS} domains.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    Ok(())
}
