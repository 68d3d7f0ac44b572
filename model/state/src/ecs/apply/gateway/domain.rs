//! Stores domains, and removes them with what only they used.

use std::sync::Arc;

use berth_proto::admin::v1::DomainRouting;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::core::wire::Wire;
use berth_types::ecs::domain::{Domain, HTTPS_PORT, LISTENER_TAG};
use berth_types::ecs::service::ServiceStatus;

use super::drop_certificate;
use crate::apply::{APPLIED, UNCHANGED, gone};
use crate::command::Reply;
use crate::state::State;

pub(super) fn put(state: &mut State, domain: &Domain) -> Reply {
    if state.service(&domain.service).is_none_or(|service| service.status != ServiceStatus::Active) {
        return Err(ApiError::service_not_active().into());
    }
    if let Some(other) = state.gateways.domain(&domain.name).filter(|known| known.service != domain.service) {
        return Err(other.taken().into());
    }
    if state.certificate(&domain.certificate).is_none() {
        return Err(gone("certificate", &domain.certificate));
    }
    state.gateways.domains.insert(domain.name.clone(), Arc::new(domain.clone()));
    APPLIED
}

pub(super) fn put_routing(
    state: &mut State,
    key: &ServiceKey,
    routing: Option<&Wire<DomainRouting>>,
) -> Reply {
    if state.service(key).is_none_or(|service| service.status != ServiceStatus::Active) {
        return Err(ApiError::service_not_active().into());
    }
    match routing {
        Some(routing) => state.gateways.routing.insert(key.clone(), routing.clone()),
        None => state.gateways.routing.remove(key),
    };
    APPLIED
}

pub(super) fn put_maintenance(state: &mut State, key: &ServiceKey, page: Option<&Arc<str>>) -> Reply {
    if state.service(key).is_none_or(|service| service.status != ServiceStatus::Active) {
        return Err(ApiError::service_not_active().into());
    }
    match page {
        Some(page) => state.gateways.maintenance.insert(key.clone(), Arc::clone(page)),
        None => state.gateways.maintenance.remove(key),
    };
    APPLIED
}

pub(super) fn delete(state: &mut State, service: &ServiceKey, name: &str) -> Reply {
    let Some(domain) = state.gateways.domain(name).filter(|known| known.service == *service).cloned() else {
        return UNCHANGED;
    };
    remove(state, &domain);
    APPLIED
}

/// Removes the domains of a deleted service at once, so that another can take them while it drains.
pub(crate) fn remove_all(state: &mut State, service: &ServiceKey) {
    state.gateways.routing.remove(service);
    state.gateways.maintenance.remove(service);
    let own: Vec<Domain> =
        state.gateways.domains().filter(|domain| domain.service == *service).cloned().collect();
    for domain in &own {
        remove(state, domain);
    }
}

fn remove(state: &mut State, domain: &Domain) {
    state.gateways.domains.remove(&domain.name);
    detach(state, domain);
    // A certificate from an ACME server stays until it is due, because CAs limit how often they issue one for a name.
    let worthless = state.certificate(&domain.certificate).filter(|certificate| {
        state.is_abandoned(certificate) && (certificate.is_private() || !certificate.is_issued())
    });
    if let Some(id) = worthless.map(|certificate| certificate.id.clone()) {
        state.certificates.remove(&id);
    }
}

/// Takes a removed domain's certificate and listeners off the load balancer, unless other names need them.
fn detach(state: &mut State, domain: &Domain) {
    let Some(mut next) = state.gateway_balancer(&domain.gateway).cloned() else { return };
    let others: Vec<&Domain> =
        state.gateways.domains().filter(|other| other.gateway == domain.gateway).collect();
    let certificate = state.certificate(&domain.certificate);
    let is_needed = others.iter().any(|other| other.certificate == domain.certificate)
        || state
            .gateways
            .routes()
            .any(|(_, route)| certificate.is_some_and(|certificate| certificate.covers(&route.host)));

    if !is_needed {
        for listener in next.listeners.iter_mut().filter(|listener| listener.port == HTTPS_PORT) {
            drop_certificate(listener, &domain.certificate);
        }
    }
    if others.is_empty() {
        next.listeners.retain(|listener| {
            !listener.settings.tags.contains_key(LISTENER_TAG) || !listener.rules.is_empty()
        });
    }
    next.generation += 1;
    state.elb.balancers.insert(next.name.clone(), Arc::new(next));
}
