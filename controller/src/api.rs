//! The API's middleware, and the code that the handlers of all services share.
//!
//! ```text
//! request ► edge (id, metrics) ► load (limit) ► authenticate ► usage (limit per key) ► region ► authorise ► trace ► lengths ► handler
//!   handler: linearized view ► validate ► propose ► view at that revision ► render
//! ```
//!
//! Handlers make no decisions: the model's `validate` interprets a request, and `render` builds the response. Handlers
//! get their caller from the [`auth::Principal`] in the request's extensions and are independent of the transport, so
//! the AWS JSON endpoint calls the same [`Routes`] in-process.
//!
//! **Architecture invariant:** this module does not depend on the reconcilers, the sessions or Raft. It reaches them
//! only through the traits in [`dependencies`].

use std::sync::Arc;

use axum::routing::Route;
use berth_planners::Policy;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::shutdown::Shutdown;
use berth_types::ec2::network::AddressingFlags;
use prometheus_client::registry::Registry;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tower::layer::layer_fn;

pub mod audit;
pub mod auth;
pub(crate) mod authorization;
pub(crate) mod chain;
pub(crate) mod client;
pub(crate) mod concurrency;
pub mod dependencies;
#[cfg(test)]
pub(crate) mod descriptors;
pub(crate) mod document;
pub mod edge;
pub(crate) mod error;
mod expiring;
pub(crate) mod handlers;
pub(crate) mod keyed_lock;
pub mod lengths;
mod metrics;
mod reflection;
mod region;
pub(crate) mod scope;
pub(crate) mod scratch;
mod state_budget;
pub(crate) mod tagging;
pub(crate) mod trace;
pub(crate) mod transaction;
pub(crate) mod transport;
pub(crate) mod usage;

use crate::config::region::Regions;
use crate::store::logs::LogArchive;
use auth::{Authenticator, InvalidSealingKey};
use authorization::{Authorizer, Operations};
use chain::Next;
use concurrency::ConcurrencyLimits;
pub use dependencies::{
    Basis, Condition, Consensus, ExecStreamSource, LogSource, Membership, MetricSource, ProposeError,
    ProxySource, Reconcilers, RemoveError, UsageSource,
};
use edge::Edge;
use handlers::Handlers;
use metrics::Metrics;
use state_budget::StateBudget;
use usage::Usage;

/// The dependencies and settings of the [`Api`].
#[derive(Clone)]
pub struct Parts {
    /// Reads the replicated state and proposes commands.
    pub consensus: Arc<dyn Consensus>,
    /// The controllers that are members of the Raft cluster.
    pub membership: Arc<dyn Membership>,
    /// The status of the reconcilers.
    pub reconcilers: Arc<dyn Reconcilers>,
    /// Streams container output from agents.
    pub logs: Arc<dyn LogSource>,
    /// Opens exec, copy and port forwarding streams to containers.
    pub exec_streams: Arc<dyn ExecStreamSource>,
    /// Reads the resource usage of containers from agents.
    pub usage: Arc<dyn UsageSource>,
    /// The health of load balancer targets, as the proxies report it.
    pub proxies: Arc<dyn ProxySource>,
    /// The stored CloudWatch metrics.
    pub metrics: Arc<dyn MetricSource>,
    /// The store of log events.
    pub archive: Arc<dyn LogArchive>,
    pub audit: audit::Trail,
    /// The wall clock, with jumps filtered out. Credentials are checked against [`Clock::host`] instead.
    pub clock: Clock,
    /// The source of randomness for generated ids.
    pub entropy: Entropy,
    /// The operator's scheduling policy, for requests that preview a scheduling decision.
    pub policy: Policy,
    /// The number of calls per second that each access key may make.
    pub calls_per_key: u32,
    /// The size limit of the replicated state, in MiB. At this size, requests that add to the state are rejected.
    pub state_budget_mib: u64,
    /// The age at which a host's key is renewed.
    pub host_key_renewal: std::time::Duration,
    /// The regions that requests may address.
    pub regions: Regions,
    /// The configuration of task IP addresses.
    pub addressing: AddressingFlags,
    /// The HTTP client for external servers.
    pub web: crate::web::Client,
    /// The SMTP settings for sending email.
    pub smtp: crate::web::mail::Config,
    /// The DNS domain of load balancer names.
    pub traffic_domain: String,
    /// The pool of virtual IPs for new load balancers.
    pub pool: berth_types::elbv2::address::Pool,
    pub acme: AcmeConfig,
    /// The advertised address of the endpoint for AWS clients and browsers.
    pub aws_address: String,
    /// Whether clients must use TLS at `aws_address`.
    pub aws_tls: bool,
    /// The blob store for the content of images and S3 objects.
    pub blobs: crate::store::blobs::Blobs,
    /// The host in the `repositoryUri` of the built-in registry.
    pub registry_host: String,
    /// The external registry for which GetAuthorizationToken returns credentials, instead of the built-in registry.
    pub registry: Option<dependencies::Registry>,
    /// The shutdown scope of background work that outlives a call.
    pub shutdown: Shutdown,
}

/// What this controller's own configuration says about certificates and DNS.
#[derive(Clone, Debug, Default)]
pub struct AcmeConfig {
    /// The ACME directory to use until settings are stored.
    pub directory: Option<String>,
    /// The only folder from which DNS programs are run.
    pub dns_dir: std::path::PathBuf,
    /// The file that lists the host's DNS servers. Without it, only a configured resolver is asked.
    pub resolv_conf: Option<std::path::PathBuf>,
}

/// The controller's API: its handlers and the state of its middleware.
pub struct Api {
    handlers: Handlers,
    authenticator: Arc<Authenticator>,
    edge: Edge,
    concurrency: ConcurrencyLimits,
    usage: Usage,
    budget: StateBudget,
    regions: Regions,
    health: HealthReporter,
}

/// An error in setting up the API.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot use the sealing key of the identity file")]
    SealingKey(#[from] InvalidSealingKey),
}

// === impl Api ===

impl Api {
    /// Assembles the API. Callers are authenticated with the access keys in the state. `identity` decrypts the secrets
    /// of those keys.
    pub fn new(parts: Parts, identity: &ClusterIdentity, registry: &mut Registry) -> Result<Self, Error> {
        let authenticator = Authenticator::new(Arc::clone(&parts.consensus), identity, parts.clock.clone())?;
        let authenticator = Arc::new(authenticator);
        let edge = Edge { entropy: parts.entropy.clone(), metrics: Metrics::register(registry) };
        parts.audit.register_metrics(registry);
        let concurrency = ConcurrencyLimits::new();
        let usage = Usage::new(parts.calls_per_key, parts.clock.clone());
        let budget = StateBudget::new(parts.state_budget_mib, Arc::clone(&parts.consensus));
        registry.register_collector(Box::new(budget.clone()));
        let regions = parts.regions.clone();
        let handlers = Handlers::new(parts, concurrency.clone(), budget.clone(), Arc::clone(&authenticator));
        Ok(Self {
            handlers,
            authenticator,
            edge,
            concurrency,
            usage,
            budget,
            regions,
            health: HealthReporter::new(),
        })
    }

    /// Returns the reporter that sets this controller's status in the standard gRPC health service. The initial status
    /// is serving.
    pub fn health(&self) -> &HealthReporter {
        &self.health
    }

    /// Returns the per-key usage counters and rate limits.
    pub(crate) fn usage(&self) -> Usage {
        self.usage.clone()
    }

    pub(crate) fn audit(&self) -> audit::Trail {
        self.handlers.shared().parts.audit.clone()
    }

    /// Returns the regions that requests may address.
    pub(crate) fn regions(&self) -> Regions {
        self.regions.clone()
    }

    /// Returns the authenticator, which identifies callers by their access keys.
    pub(crate) fn authenticator(&self) -> Arc<Authenticator> {
        Arc::clone(&self.authenticator)
    }

    /// Returns an authorizer that checks requests against the declarations in `operations`.
    pub(crate) fn authorizer(&self, operations: &'static Operations) -> Authorizer {
        let parts = &self.handlers.shared().parts;
        Authorizer {
            consensus: Arc::clone(&parts.consensus),
            clock: parts.clock.host(),
            operations,
            budget: self.budget.clone(),
        }
    }

    /// Returns the handle that opens exec streams to containers, even if their agent's session is with another
    /// controller.
    pub(crate) fn exec_streams(&self) -> Arc<dyn ExecStreamSource> {
        Arc::clone(&self.handlers.shared().parts.exec_streams)
    }

    /// Returns the shared `Handlers` value, on which every service implements its gRPC methods.
    pub(crate) fn handlers(&self) -> &Handlers {
        &self.handlers
    }

    /// Returns the Session Manager sessions whose data channel this controller serves.
    pub(crate) fn sessions(&self) -> auth::grant::Sessions {
        self.handlers.shared().sessions.clone()
    }

    /// Adds the gRPC health and reflection services to `routes`, and wraps them all in the middleware. The layer added
    /// last runs first.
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
        let (load, edge) = (self.concurrency.clone(), self.edge.clone());
        let chain = layer_fn(move |route: Route| {
            Next::to(route)
                .wrapped_in((), trace::trace)
                .wrapped_in(Arc::clone(&authenticator), auth::host::restrict_to_own_resources)
                .wrapped_in(authorizer.clone(), authorization::authorize)
                .wrapped_in(regions.clone(), region::choose)
                .wrapped_in((audit.clone(), regions.clone()), audit::record)
                .wrapped_in((usage.clone(), is_throttled), usage::limit)
                .wrapped_in(Arc::clone(&authenticator), auth::authenticate)
                .wrapped_in(audit.clone(), audit::record_auth_failures)
                .wrapped_in((load.clone(), is_throttled), concurrency::limit_calls)
                .wrapped_in((edge.clone(), is_throttled), edge::edge)
        });
        Routes::from(router.layer(lengths::layer()).layer(chain)).prepare()
    }
}
