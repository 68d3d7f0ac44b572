//! Gateways: load balancers that make themselves. A service names a port, and what brings requests there is made and taken away with it. So are
//! Express services, which name little more than an image.
//!
//! Everything a gateway makes is an ordinary load balancer, with listeners, rules and target groups that anybody can look at.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::error::ApiError;
use crate::core::id::{ClusterName, Generation, ServiceKey};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::service::{Service, ServiceStatus};

/// Everything of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// By name.
    #[serde(default)]
    pub(crate) gateways: OrdMap<String, Arc<Gateway>>,
    /// By service, and the name of the gateway.
    #[serde(default)]
    pub(crate) routes: OrdMap<(ServiceKey, String), Arc<Route>>,
    /// The services that were made as Express services.
    #[serde(default)]
    pub(crate) express: OrdMap<ServiceKey, Express>,
}

/// A gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Gateway {
    /// Unique in the region.
    pub name: String,
    /// When it was made, and when it last changed.
    pub created_at: Timestamp,
    /// See above.
    pub updated_at: Timestamp,
    /// By which a repeated creation is known.
    pub token: String,
    /// What it is configured with, as it is shown; without names, times and status.
    pub spec: Wire<pb::Gateway>,
    /// The clusters whose services may use it, and how that is.
    pub clusters: BTreeMap<ClusterName, Association>,
    /// ARN of its load balancer, as long as a service uses it.
    pub balancer: Option<String>,
    /// Counts up with every change.
    pub generation: Generation,
}

/// How a gateway and a cluster belong together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Association {
    /// Services may use it.
    Active,
    /// Those that do may go on until they are updated.
    Leaving,
}

/// The way from a gateway to a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Route {
    /// Stands in its ARN.
    pub id: u64,
    /// Name of the gateway.
    pub gateway: String,
    /// What the service asked for.
    pub connector: Wire<pb::GatewayConnector>,
    /// The host under which the service is reached, and no other.
    pub host: String,
    /// Where people find it.
    pub url: String,
    /// Containers, target groups and rules, as a service has them that names them itself.
    pub balancer: Wire<pb::LoadBalancer>,
    /// The certificate that was requested for it alone.
    pub certificate: Option<String>,
    /// When it was made.
    pub created_at: Timestamp,
}

/// What only Express services have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Express {
    /// Echoed.
    pub infrastructure_role_arn: String,
    /// When it last changed.
    pub updated_at: Timestamp,
}

/// A change of the tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Makes a gateway, or replaces it by its next generation.
    Put(Box<Gateway>),
    /// Takes out one that no cluster uses.
    Delete(String),
    /// Makes the route of a service, or replaces it.
    PutRoute(ServiceKey, Box<Route>),
    /// Says that a service is an Express service.
    PutExpress(ServiceKey, Express),
}

// === impl Tables ===

impl Tables {
    /// Whether there is nothing.
    pub fn is_empty(&self) -> bool {
        self.gateways.is_empty() && self.routes.is_empty() && self.express.is_empty()
    }

    /// Every gateway, by name.
    pub fn gateways(&self) -> impl Iterator<Item = &Gateway> {
        self.gateways.values().map(AsRef::as_ref)
    }

    /// A gateway by its name.
    pub fn gateway(&self, name: &str) -> Option<&Gateway> {
        self.gateways.get(name).map(AsRef::as_ref)
    }

    /// Every route, with its service.
    pub fn routes(&self) -> impl Iterator<Item = (&ServiceKey, &Route)> {
        self.routes.iter().map(|((service, _), route)| (service, route.as_ref()))
    }

    /// The routes of a service, by gateway.
    pub fn routes_of<'a>(&'a self, service: &'a ServiceKey) -> impl Iterator<Item = &'a Route> {
        let routes = self.routes.range((service.clone(), String::new())..);
        routes.take_while(move |((of, _), _)| of == service).map(|(_, route)| route.as_ref())
    }

    /// What only an Express service has.
    pub fn express(&self, service: &ServiceKey) -> Option<&Express> {
        self.express.get(service)
    }
}

// === impl Gateway ===

impl Gateway {
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        scope.gateway(format_args!("gateway/{}", self.name))
    }

    /// How its load balancer is configured.
    pub fn balancing(&self) -> pb::DescribeGatewayAlbConfiguration {
        let configuration = self.spec.configuration.as_ref();
        configuration.and_then(|configuration| configuration.host_shared_alb.clone()).unwrap_or_default()
    }

    /// Whether clients speak TLS.
    pub fn is_secure(&self) -> bool {
        self.balancing().protocol() == pb::GatewayAlbProtocol::Https
    }
}

// === impl Route ===

impl Route {
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        scope.gateway(format_args!("gateway-route/{}/{:016x}", self.gateway, self.id))
    }

    /// Its two target groups.
    pub fn groups(&self) -> [&str; 2] {
        [self.balancer.target_group_arn(), self.pair().alternate_target_group_arn()]
    }

    /// Its rules: for everybody, and for tests.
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

    /// Whether one of these is what it brings requests by.
    pub fn is_among(&self, balancers: &[pb::LoadBalancer]) -> bool {
        balancers.iter().any(|one| one.target_group_arn() == self.balancer.target_group_arn())
    }

    /// Whether the service still wants it.
    pub fn is_wanted(&self, service: &Service) -> bool {
        service.status == ServiceStatus::Active && self.is_among(&service.spec.load_balancers)
    }
}

/// The refusal to delete a gateway that clusters use.
pub(crate) fn in_use(name: &str) -> ApiError {
    ApiError::invalid(format!("The gateway {name} is associated with clusters. Disassociate them first."))
}
