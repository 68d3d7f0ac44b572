//! Applies gateway commands. When a service stops using a gateway route, removes that route's load balancer resources.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::id::{ClusterName, ServiceKey};
use berth_types::core::wire::Wire;
use berth_types::ecs::gateway::{Association, Command, Gateway, Route, in_use};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::elbv2::{Listener, LoadBalancer};

use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};

pub(super) mod domain;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::Put(gateway) => put(context, gateway),
        Command::Delete(name) => delete(context, name),
        Command::PutDomain(new) => domain::put(context.state, new),
        Command::DeleteDomain(service, name) => domain::delete(context.state, service, name),
        Command::PutRouting(service, routing) => {
            domain::put_routing(context.state, service, routing.as_ref())
        }
        Command::PutMaintenance(service, page) => {
            domain::put_maintenance(context.state, service, page.as_ref())
        }
        Command::PutRoute(service, route) => {
            let key = (service.clone(), route.key());
            context.state.gateways.routes.insert(key, Arc::new(Route::clone(route)));
            APPLIED
        }
        Command::PutExpress(service, express) => {
            if context.state.service(service).is_none() {
                return Err(gone("service", service));
            }
            context.state.gateways.express.insert(service.clone(), express.clone());
            APPLIED
        }
    }
}

/// Stores a gateway. The command is rejected as stale unless the gateway's generation is one higher than the stored
/// generation.
fn put(context: &mut Context<'_>, gateway: &Gateway) -> Reply {
    let tables = &mut context.state.gateways;
    let current = tables.gateway(&gateway.name).map_or(0, |known| known.generation);
    if gateway.generation != current + 1 {
        return Err(Rejection::Stale { seen: gateway.generation.saturating_sub(1), current });
    }
    tables.gateways.insert(gateway.name.clone(), Arc::new(gateway.clone()));
    APPLIED
}

fn delete(context: &mut Context<'_>, name: &str) -> Reply {
    let tables = &mut context.state.gateways;
    let known = tables.gateway(name).ok_or_else(|| gone("gateway", name))?;
    if !known.clusters.is_empty() {
        return Err(in_use(name).into());
    }
    tables.gateways.remove(name);
    APPLIED
}

/// Removes a deleted cluster's association with every gateway.
pub(super) fn detach_cluster(context: &mut Context<'_>, cluster: &ClusterName) {
    let tables = &mut context.state.gateways;
    let of_cluster = tables.gateways().filter(|gateway| gateway.clusters.contains_key(cluster)).cloned();
    for mut gateway in of_cluster.collect::<Vec<_>>() {
        gateway.clusters.remove(cluster);
        gateway.generation += 1;
        tables.gateways.insert(gateway.name.clone(), Arc::new(gateway));
    }
}

/// Removes a service's ECS gateway routes that none of its deployments uses, along with the listener rules, target
/// groups and certificates created for them.
pub(super) fn remove_unused_routes(context: &mut Context<'_>, key: &ServiceKey) {
    let state = &*context.state;
    let mut routes = state.gateways.routes_of(key).peekable();
    if routes.peek().is_none() {
        return;
    }

    let used = state.service(key).map(|service| groups(service)).unwrap_or_default();
    let unused: Vec<Route> =
        routes.filter(|route| !used.contains(route.balancer.target_group_arn())).cloned().collect();
    for route in &unused {
        remove_route(context, key, route);
    }
}

/// Returns the ARNs of the target groups that a service and its deployments use.
fn groups(service: &Service) -> BTreeSet<&str> {
    if service.status == ServiceStatus::Inactive {
        return BTreeSet::new();
    }
    let revisions =
        service.deployments.iter().filter_map(|deployment| service.records.revisions.get(&deployment.id));
    let balancers = revisions.flat_map(|service_revision| &service_revision.spec.load_balancers);
    balancers.chain(&service.spec.load_balancers).map(|balancer| balancer.target_group_arn()).collect()
}

fn remove_route(context: &mut Context<'_>, key: &ServiceKey, route: &Route) {
    let state = &mut *context.state;
    state.gateways.routes.remove(&(key.clone(), route.key()));

    let is_used = state.gateways.routes().any(|(_, other)| other.gateway == route.gateway);
    let balancer = state.gateways.gateway(&route.gateway).and_then(|gateway| gateway.balancer.clone());
    let balancer = balancer.and_then(|arn| state.elb.balancer(&arn, &state.scope)).cloned();
    if let Some(balancer) = balancer {
        if is_used {
            let next = without_route(&balancer, route, state);
            state.elb.balancers.insert(balancer.name, Arc::new(next));
        } else {
            state.elb.balancers.remove(&balancer.name);
            state.elb.release_login_key();
        }
    }

    for arn in route.groups() {
        // Delete the target group only if it is unused, because a user may have attached it elsewhere.
        if state.elb.balancers_using(arn).next().is_none()
            && let Some(name) = state.elb.group(arn, &state.scope).map(|group| group.name.clone())
        {
            state.elb.groups.remove(&name);
        }
    }
    if let Some(arn) = &route.certificate
        && state.certificate_users(arn).next().is_none()
        && let Some(id) = state.certificate(arn).map(|certificate| certificate.id.clone())
    {
        state.certificates.remove(&id);
    }

    let tables = &mut context.state.gateways;
    let is_left = tables
        .routes()
        .any(|(service, other)| other.gateway == route.gateway && service.cluster == key.cluster);
    if let Some(gateway) = tables.gateways.get_mut(&route.gateway) {
        let gateway = Arc::make_mut(gateway);
        gateway.generation += 1;
        if !is_used {
            gateway.balancer = None;
        }
        if !is_left && gateway.clusters.get(&key.cluster) == Some(&Association::Leaving) {
            gateway.clusters.remove(&key.cluster);
        }
    }
}

/// Returns an updated copy of a load balancer, with a route's listener rules and certificate removed and its generation
/// incremented.
fn without_route(balancer: &LoadBalancer, route: &Route, state: &crate::state::State) -> LoadBalancer {
    let mut next = LoadBalancer { generation: balancer.generation + 1, ..balancer.clone() };
    for listener in &mut next.listeners {
        let before = listener.clone();
        let is_of_route = |id| route.rules().contains(&balancer.rule_arn(&before, id, &state.scope).as_str());
        listener.rules.retain(|_, rule| !is_of_route(rule.id));
        if let Some(certificate) = &route.certificate {
            drop_certificate(listener, certificate);
        }
    }
    next
}

/// Removes a certificate from a listener. If it was the default, another of the listener's certificates becomes the
/// default.
fn drop_certificate(listener: &mut Listener, arn: &str) {
    listener.certificates.retain(|known| known != arn);
    if listener.spec.certificates.iter().all(|default| default.certificate_arn() != arn) {
        return;
    }
    if !listener.certificates.is_empty() {
        let next = listener.certificates.remove(0);
        let mut spec = listener.spec.to_owned_message();
        for default in &mut spec.certificates {
            default.certificate_arn = Some(next.clone());
        }
        listener.spec = Wire::new(spec);
    }
}
