//! Gateways, which are automatically managed load balancers, and Express services, which need little more than an
//! image.
//!
//! A service names a port on a gateway, and the resources that route requests to it are created and deleted with the
//! service. They are ordinary load balancers, listeners, rules and target groups, which are visible in the API.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::admin::v1::{DomainRouting, PathTarget};
use berth_proto::ecs::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::error::ApiError;
use crate::core::id::{ClusterName, Generation, ServiceKey};
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::domain::Domain;
use crate::ecs::service::{Service, ServiceStatus};

/// The gateways, gateway routes and Express services of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The gateways (automatically managed load balancers), by name.
    #[serde(default)]
    pub gateways: NameMap<Arc<Gateway>>,
    /// The routes, by service and [`Route::key`].
    #[serde(default)]
    pub routes: OrdMap<(ServiceKey, String), Arc<Route>>,
    /// The services that were created as Express services.
    #[serde(default)]
    pub express: OrdMap<ServiceKey, Express>,
    /// The custom domains of services, by name.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub domains: NameMap<Arc<Domain>>,
    /// The routing settings of services' domains.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub routing: OrdMap<ServiceKey, Wire<DomainRouting>>,
    /// The services whose domains show a maintenance page, each with its own page. An empty one stands for Berth's.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub maintenance: OrdMap<ServiceKey, Arc<str>>,
}

/// A gateway: an automatically managed load balancer that services share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Gateway {
    /// The name, unique in the region.
    pub name: String,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// The client token of the creation request, used to recognise a retry.
    pub token: String,
    /// The ECS gateway's configuration, as the API returns it, but with its names, times and status left empty.
    pub spec: Wire<pb::Gateway>,
    /// The clusters that are associated with the gateway, and the state of each association.
    pub clusters: BTreeMap<ClusterName, Association>,
    /// The ARN of the load balancer that this gateway manages. It exists only while a service uses the gateway.
    pub balancer: Option<String>,
    /// Incremented on every change.
    pub generation: Generation,
}

/// The state of the association between a gateway (an automatically managed load balancer) and a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Association {
    /// The cluster's services may use the gateway (a managed load balancer).
    Active,
    /// The cluster is being disassociated. Services that already use the gateway may keep using it until they are
    /// updated.
    Leaving,
}

/// A route from a gateway to a service, with the load balancer resources created for it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Route {
    /// The id in the route's ARN.
    pub id: u64,
    /// The name of the gateway.
    pub gateway: String,
    /// The gateway connector that the service requested.
    pub connector: Wire<pb::GatewayConnector>,
    /// The host name that routes to this service and no other.
    pub host: String,
    /// The URL at which clients reach the service.
    pub url: String,
    /// The container, target groups and listener rules, in the form of a service's own `loadBalancers` entry.
    pub balancer: Wire<pb::LoadBalancer>,
    /// The ARN of the certificate that was requested specifically for this service's route through the load balancer,
    /// if any.
    pub certificate: Option<String>,
    pub created_at: Timestamp,
}

/// The additional state of an Express service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Express {
    /// The infrastructure role from the request. It is only stored and returned.
    pub infrastructure_role_arn: String,
    pub updated_at: Timestamp,
}

/// A change to gateways, their routes or Express services.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates an ECS gateway (a managed load balancer), or replaces it with its next generation.
    Put(Box<Gateway>),
    /// Deletes the gateway (a managed load balancer) with this name, unless a cluster is associated with it.
    Delete(String),
    /// Creates or replaces a service's route.
    PutRoute(ServiceKey, Box<Route>),
    /// Marks a service as an Express service.
    PutExpress(ServiceKey, Express),
    /// Creates or replaces a domain, unless another service has its name.
    PutDomain(Box<Domain>),
    /// Removes the named domain from a service.
    DeleteDomain(ServiceKey, String),
    /// Replaces or removes the routing settings of a service's domains.
    PutRouting(ServiceKey, Option<Wire<DomainRouting>>),
    /// Shows this maintenance page at a service's domains, or none.
    PutMaintenance(ServiceKey, Option<Arc<str>>),
}

/// Returns the service to which a path of `owner`'s domains goes.
pub fn path_service(owner: &ServiceKey, target: &PathTarget) -> ServiceKey {
    match target.service.as_str() {
        "" => owner.clone(),
        name => ServiceKey { cluster: owner.cluster.clone(), name: name.into() },
    }
}

/// Returns what tells the route of `connector` from the other routes of its service.
pub fn route_key(gateway: &str, connector: &pb::GatewayConnector) -> String {
    if connector.paths_only() { format!("{gateway}/{}", connector.port_name()) } else { gateway.to_owned() }
}

// === impl Command ===

impl Command {
    pub fn has_login(&self) -> bool {
        matches!(self, Self::PutRoute(_, route) if route.connector.login.is_some())
    }

    pub fn has_routing(&self) -> bool {
        matches!(self, Self::PutRouting(..))
            || matches!(self, Self::PutRoute(_, route) if route.connector.paths_only.is_some())
            || matches!(self, Self::PutDomain(domain) if domain.redirect_to.is_some())
    }

    pub fn is_for_domain(&self) -> bool {
        matches!(self, Self::PutDomain(_) | Self::DeleteDomain(..))
    }
}

// === impl Tables ===

impl Tables {
    /// Returns whether there are no gateways, routes or Express services.
    pub fn is_empty(&self) -> bool {
        self.gateways.is_empty()
            && self.routes.is_empty()
            && self.express.is_empty()
            && self.domains.is_empty()
            && self.routing.is_empty()
            && self.maintenance.is_empty()
    }

    /// Returns all ECS gateways (managed load balancers), ordered by name.
    pub fn gateways(&self) -> impl Iterator<Item = &Gateway> {
        self.gateways.values().map(AsRef::as_ref)
    }

    pub fn gateway(&self, name: &str) -> Option<&Gateway> {
        self.gateways.get(name).map(AsRef::as_ref)
    }

    /// Returns every route, with the key of its service.
    pub fn routes(&self) -> impl Iterator<Item = (&ServiceKey, &Route)> {
        self.routes.iter().map(|((service, _), route)| (service, route.as_ref()))
    }

    /// Returns the routes of a service, ordered by gateway name.
    pub fn routes_of<'a>(&'a self, service: &'a ServiceKey) -> impl Iterator<Item = &'a Route> {
        let routes = self.routes.range((service.clone(), String::new())..);
        routes.take_while(move |((of, _), _)| of == service).map(|(_, route)| route.as_ref())
    }

    /// Returns all domains, ordered by name.
    pub fn domains(&self) -> impl Iterator<Item = &Domain> {
        self.domains.values().map(AsRef::as_ref)
    }

    pub fn domain(&self, name: &str) -> Option<&Domain> {
        self.domains.get(name).map(AsRef::as_ref)
    }

    /// Returns the route that a domain's requests take.
    pub fn route_of(&self, domain: &Domain) -> Option<&Route> {
        self.routes.get(&(domain.service.clone(), domain.gateway.clone())).map(AsRef::as_ref)
    }

    /// Returns the route that the requests for a path of `owner`'s domains take through `gateway`.
    pub fn route_of_path(&self, owner: &ServiceKey, gateway: &str, target: &PathTarget) -> Option<&Route> {
        let service = path_service(owner, target);
        let routes = self.routes.range((service.clone(), gateway.to_owned())..);
        let mut routes = routes.take_while(|((of, _), _)| *of == service).map(|(_, route)| route.as_ref());
        routes.find(|route| route.gateway == gateway && route.serves(target))
    }

    /// Reconstructs the `gatewayConnectors` of the request that produced the service's `balancers`.
    pub fn connectors(
        &self,
        service: &ServiceKey,
        balancers: &[pb::LoadBalancer],
    ) -> Vec<pb::GatewayConnector> {
        // Every gateway of the cluster has a route for each connector.
        let mut distinct = BTreeMap::new();
        for route in self.routes_of(service).filter(|route| route.is_used_by(balancers)) {
            distinct
                .entry(route_key("", &route.connector))
                .or_insert_with(|| route.connector.to_owned_message());
        }
        distinct.into_values().collect()
    }

    /// Returns a service's Express state, or `None` if it is not an Express service.
    pub fn express(&self, service: &ServiceKey) -> Option<&Express> {
        self.express.get(service)
    }
}

// === impl Gateway ===

impl Gateway {
    pub fn arn(&self, scope: &Scope) -> String {
        scope.gateway(format_args!("gateway/{}", self.name))
    }

    /// Returns the configuration of the gateway's Application Load Balancer.
    pub fn alb_configuration(&self) -> pb::DescribeGatewayAlbConfiguration {
        let configuration = self.spec.configuration.as_ref();
        configuration.and_then(|configuration| configuration.host_shared_alb.clone()).unwrap_or_default()
    }

    /// Returns whether clients connect to the gateway over HTTPS.
    pub fn is_secure(&self) -> bool {
        self.alb_configuration().protocol() == pb::GatewayAlbProtocol::Https
    }
}

// === impl Route ===

impl Route {
    pub fn key(&self) -> String {
        route_key(&self.gateway, &self.connector)
    }

    /// Returns whether this route of a path's service goes to the path's port.
    pub fn serves(&self, target: &PathTarget) -> bool {
        match target.port {
            0 => !self.connector.paths_only(),
            port => u32::try_from(self.balancer.container_port()) == Ok(port),
        }
    }

    pub fn arn(&self, scope: &Scope) -> String {
        scope.gateway(format_args!("gateway-route/{}/{:016x}", self.gateway, self.id))
    }

    /// Returns the ARNs of the route's primary and alternate target groups.
    pub fn groups(&self) -> [&str; 2] {
        [self.balancer.target_group_arn(), self.pair().alternate_target_group_arn()]
    }

    /// Returns the ARNs of the route's production and test listener rules.
    pub fn rules(&self) -> [&str; 2] {
        [self.pair().production_listener_rule(), self.pair().test_listener_rule()]
    }

    fn pair(&self) -> &pb::AdvancedConfiguration {
        const NONE: &pb::AdvancedConfiguration = &pb::AdvancedConfiguration {
            alternate_target_group_arn: None,
            production_listener_rule: None,
            test_listener_rule: None,
            role_arn: None,
        };
        self.balancer.advanced_configuration.as_ref().unwrap_or(NONE)
    }

    /// Returns whether one of these load balancer entries uses this route's target group.
    pub fn is_used_by(&self, balancers: &[pb::LoadBalancer]) -> bool {
        balancers.iter().any(|one| one.target_group_arn() == self.balancer.target_group_arn())
    }

    /// Returns whether the service is active and its current configuration still uses this route.
    pub fn is_in_use(&self, service: &Service) -> bool {
        service.status == ServiceStatus::Active && self.is_used_by(&service.spec.load_balancers)
    }
}

/// Returns the error for deleting an ECS gateway that is associated with clusters.
pub fn in_use(name: &str) -> ApiError {
    ApiError::invalid(format!("The gateway {name} is associated with clusters. Disassociate them first."))
}
