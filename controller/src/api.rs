//! The middleware of the API, and what the handlers of all services share.
//!
//! ```text
//! request ► edge (id, count) ► load (bound) ► authenticate ► usage (bound a key) ► region ► authorise ► trace ► lengths ► handler
//!   handler: linearized view ► validate ► propose ► view at that revision ► render
//! ```
//!
//! Handlers decide nothing: what a request means is in the model's `validate`, what an answer looks like in `render`. They
//! know their caller from the [`auth::Principal`] in the request's extensions and nothing of the transport, so that the
//! AWS JSON endpoint calls the same [`Routes`] in-process.
//!
//! **Architecture invariant:** nothing here knows the reconcilers, the sessions or Raft. What the API needs of them is
//! the traits below.

use std::sync::Arc;

use axum::routing::Route;
use berth_model::ec2::network::Addressing;
use berth_model::plan::Policy;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::shutdown::Shutdown;
use prometheus_client::registry::Registry;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tower::layer::layer_fn;

pub mod audit;
pub mod auth;
pub(crate) mod authorization;
pub(crate) mod chain;
pub mod dependencies;
pub(crate) mod descriptors;
pub mod edge;
pub(crate) mod error;
mod exclusive;
pub(crate) mod handlers;
pub mod lengths;
pub(crate) mod load;
mod metrics;
mod reflection;
mod region;
pub(crate) mod scope;
mod state_budget;
pub(crate) mod trace;
pub(crate) mod transport;
pub(crate) mod usage;

use auth::{Authenticator, NotASealingKey};
use authorization::{Authorizer, Operations};
use chain::Next;
pub use dependencies::{
    Basis, Condition, ConduitSource, Consensus, LogSource, Membership, MetricSource, ProposeError,
    ProxySource, Reconcilers, RemoveError, UsageSource,
};
use edge::Edge;
use handlers::Handlers;
use load::Load;
use metrics::Metrics;
use state_budget::StateBudget;
use usage::Usage;

use crate::region::Regions;
use crate::store::logs::LogArchive;

/// What the API is made of.
pub struct Parts {
    /// Where state is read and commands go.
    pub consensus: Arc<dyn Consensus>,
    /// Who the controllers are.
    pub membership: Arc<dyn Membership>,
    /// What the reconcilers do.
    pub reconcilers: Arc<dyn Reconcilers>,
    /// Where containers' output comes from.
    pub logs: Arc<dyn LogSource>,
    /// The way into containers.
    pub conduits: Arc<dyn ConduitSource>,
    /// What containers use.
    pub usage: Arc<dyn UsageSource>,
    /// How targets of load balancers are.
    pub proxies: Arc<dyn ProxySource>,
    /// What was measured.
    pub metrics: Arc<dyn MetricSource>,
    /// Where logs are kept.
    pub archive: Arc<dyn LogArchive>,
    /// The audit trail.
    pub audit: audit::Trail,
    /// The wall clock without its jumps. Credentials go by [`Clock::host`].
    pub clock: Clock,
    /// Where ids come from.
    pub entropy: Entropy,
    /// What operators set about planning, for those who ask what would be planned.
    pub policy: Policy,
    /// Calls a second that each access key may make.
    pub calls_per_key: u32,
    /// The size of the state from which requests that add to it are rejected.
    pub state_budget_mib: u64,
    /// The age at which a host's key is renewed.
    pub host_key_renewal: std::time::Duration,
    /// Regions that calls may be in.
    pub regions: Regions,
    /// The addresses that tasks have.
    pub addressing: Addressing,
    /// The client for outside servers.
    pub web: crate::web::Client,
    /// How email is sent.
    pub smtp: crate::mail::Config,
    /// The domain in which load balancers have their names.
    pub traffic_domain: String,
    /// Addresses that new load balancers get.
    pub pool: berth_model::elbv2::address::Pool,
    /// Whether there is an ACME server for them.
    pub issues_certificates: bool,
    /// Where others find what is served to AWS clients and browsers.
    pub aws_address: String,
    /// Whether they are to speak TLS there.
    pub aws_tls: bool,
    /// The content of images and objects.
    pub blobs: crate::store::blobs::Blobs,
    /// The host in the `repositoryUri` of the built-in registry.
    pub registry_host: String,
    /// The outside registry for which GetAuthorizationToken returns credentials instead.
    pub registry: Option<dependencies::Registry>,
    /// Ends what goes on after a call.
    pub shutdown: Shutdown,
}

/// The API, ready to be served.
pub struct Api {
    handlers: Handlers,
    authenticator: Arc<Authenticator>,
    edge: Edge,
    load: Load,
    usage: Usage,
    budget: StateBudget,
    regions: Regions,
    health: HealthReporter,
}

/// Why the API cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The identity file holds no usable sealing key.
    #[error("cannot use the sealing key of the identity file")]
    SealingKey(#[from] NotASealingKey),
}

// === impl Api ===

impl Api {
    /// Puts the API together. Callers are known by the keys in the state, whose secrets the identity unseals.
    pub fn new(parts: Parts, identity: &ClusterIdentity, registry: &mut Registry) -> Result<Self, Error> {
        let authenticator = Authenticator::new(Arc::clone(&parts.consensus), identity, parts.clock.clone())?;
        let authenticator = Arc::new(authenticator);
        let edge = Edge { entropy: parts.entropy.clone(), metrics: Metrics::register(registry) };
        parts.audit.register_metrics(registry);
        let load = Load::new();
        let usage = Usage::new(parts.calls_per_key, parts.clock.clone());
        let budget = StateBudget::new(parts.state_budget_mib, Arc::clone(&parts.consensus));
        registry.register_collector(Box::new(budget.clone()));
        let regions = parts.regions.clone();
        let handlers = Handlers::new(parts, load.clone(), Arc::clone(&authenticator));
        Ok(Self {
            handlers,
            authenticator,
            edge,
            load,
            usage,
            budget,
            regions,
            health: HealthReporter::new(),
        })
    }

    /// Says of the standard health service whether this controller should be asked. It is serving until told otherwise.
    pub fn health(&self) -> &HealthReporter {
        &self.health
    }

    /// How much each key is used.
    pub(crate) fn usage(&self) -> Usage {
        self.usage.clone()
    }

    /// The audit trail.
    pub(crate) fn audit(&self) -> audit::Trail {
        self.handlers.shared().parts.audit.clone()
    }

    /// Which regions calls may be in.
    pub(crate) fn regions(&self) -> Regions {
        self.regions.clone()
    }

    /// Who knows callers by their keys.
    pub(crate) fn authenticator(&self) -> Arc<Authenticator> {
        Arc::clone(&self.authenticator)
    }

    /// What decides about requests, by the declarations in `operations`.
    pub(crate) fn authorizer(&self, operations: &'static Operations) -> Authorizer {
        let parts = &self.handlers.shared().parts;
        Authorizer {
            consensus: Arc::clone(&parts.consensus),
            clock: parts.clock.host(),
            operations,
            budget: self.budget.clone(),
        }
    }

    /// The way into containers, and to sessions at other controllers.
    pub(crate) fn conduits(&self) -> Arc<dyn ConduitSource> {
        Arc::clone(&self.handlers.shared().parts.conduits)
    }

    /// The value on which every service implements its handlers.
    pub(crate) fn handlers(&self) -> &Handlers {
        &self.handlers
    }

    /// The sessions whose data channel is here.
    pub(crate) fn sessions(&self) -> auth::grant::Sessions {
        self.handlers.shared().sessions.clone()
    }

    /// Adds health and reflection to `routes` and puts the middleware in front. The layer added last runs first.
    pub(crate) fn routes(
        &self,
        routes: Routes,
        operations: &'static Operations,
        is_throttled: edge::IsThrottled,
    ) -> Routes {
        let health = HealthServer::new(HealthService::from_health_reporter(self.health.clone()));
        let router = reflection::add_to(routes.add_service(health).into_axum_router());
        let (authenticator, authorizer) = (self.authenticator(), self.authorizer(operations));
        let (audit, regions, usage) = (self.audit(), self.regions(), self.usage());
        let (load, edge) = (self.load.clone(), self.edge.clone());
        let chain = layer_fn(move |route: Route| {
            Next::to(route)
                .behind((), trace::trace)
                .behind(Arc::clone(&authenticator), auth::host::confine)
                .behind(authorizer.clone(), authorization::authorize)
                .behind(regions.clone(), region::choose)
                .behind((audit.clone(), regions.clone()), audit::record)
                .behind((usage.clone(), is_throttled), usage::limit)
                .behind(Arc::clone(&authenticator), auth::authenticate)
                .behind(audit.clone(), audit::failures)
                .behind((load.clone(), is_throttled), load::bound)
                .behind((edge.clone(), is_throttled), edge::edge)
        });
        Routes::from(router.layer(lengths::layer()).layer(chain)).prepare()
    }
}
