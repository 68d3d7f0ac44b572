//! The API: what is served, and the layers before it.
//!
//! ```text
//! request ► edge (id, count) ► load (bound) ► authenticate ► usage (bound a key) ► authorise ► region ► trace ► lengths ► handler
//!   handler: linearized view ► model::validate ► propose ► view at that revision ► render
//! ```
//!
//! Handlers decide nothing: what a request means is in `model::validate`, what an answer looks like in `render`. They
//! know their caller from the [`auth::Principal`] in the request's extensions and nothing of the transport, so that the
//! AWS JSON endpoint calls the same [`Routes`] in-process.
//!
//! **Architecture invariant:** nothing here knows the reconcilers, the sessions or Raft. What the API needs of them is
//! the traits below.

use std::sync::Arc;

use axum::middleware::{from_fn, from_fn_with_state};
use berth_model::ec2::network::Addressing;
use berth_model::plan::Policy;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::net::Web;
use berth_process::shutdown::Shutdown;
use berth_proto::DESCRIPTOR_SET;
use berth_proto::acm::v1::certificates_server::CertificatesServer;
use berth_proto::admin::v1::admin_server::AdminServer;
use berth_proto::agent::v1::task_endpoints_server::TaskEndpointsServer;
use berth_proto::autoscaling::v1::scalable_targets_server::ScalableTargetsServer;
use berth_proto::cloudwatch::v1::alarms_server::AlarmsServer;
use berth_proto::cloudwatch::v1::metrics_server::MetricsServer;
use berth_proto::codedeploy::v1::deployment_groups_server::DeploymentGroupsServer;
use berth_proto::codedeploy::v1::deployments_server::DeploymentsServer;
use berth_proto::discovery::v1::instances_server::InstancesServer;
use berth_proto::discovery::v1::namespaces_server::NamespacesServer;
use berth_proto::discovery::v1::services_server::ServicesServer as NamesServer;
use berth_proto::ec2::v1::networks_server::NetworksServer;
use berth_proto::ec2::v1::security_groups_server::SecurityGroupsServer;
use berth_proto::ec2::v1::tags_server::TagsServer as Ec2TagsServer;
use berth_proto::ecr::v1::registries_server::RegistriesServer;
use berth_proto::ecs::v1::account_settings_server::AccountSettingsServer;
use berth_proto::ecs::v1::capacity_providers_server::CapacityProvidersServer;
use berth_proto::ecs::v1::clusters_server::ClustersServer;
use berth_proto::ecs::v1::commands_server::CommandsServer;
use berth_proto::ecs::v1::container_instances_server::ContainerInstancesServer;
use berth_proto::ecs::v1::daemons_server::DaemonsServer;
use berth_proto::ecs::v1::express_gateway_services_server::ExpressGatewayServicesServer;
use berth_proto::ecs::v1::gateways_server::GatewaysServer;
use berth_proto::ecs::v1::service_deployments_server::ServiceDeploymentsServer;
use berth_proto::ecs::v1::services_server::ServicesServer;
use berth_proto::ecs::v1::state_changes_server::StateChangesServer;
use berth_proto::ecs::v1::tags_server::TagsServer;
use berth_proto::ecs::v1::task_definitions_server::TaskDefinitionsServer;
use berth_proto::ecs::v1::task_protections_server::TaskProtectionsServer;
use berth_proto::ecs::v1::task_sets_server::TaskSetsServer;
use berth_proto::ecs::v1::tasks_server::TasksServer;
use berth_proto::elb::v2::listeners_server::ListenersServer;
use berth_proto::elb::v2::load_balancers_server::LoadBalancersServer;
use berth_proto::elb::v2::rules_server::RulesServer;
use berth_proto::elb::v2::tags_server::TagsServer as ElbTagsServer;
use berth_proto::elb::v2::target_groups_server::TargetGroupsServer;
use berth_proto::iam::v1::identity_providers_server::IdentityProvidersServer;
use berth_proto::iam::v1::roles_server::RolesServer;
use berth_proto::logs::v1::logs_server::LogsServer;
use berth_proto::scheduler::v1::scheduler_server::SchedulerServer;
use berth_proto::secretsmanager::v1::secrets_server::SecretsServer;
use berth_proto::ssm::v1::parameters_server::ParametersServer;
use berth_proto::ssm::v1::sessions_server::SessionsServer;
use berth_proto::sts::v1::security_tokens_server::SecurityTokensServer;
use berth_proto::volume::v1::volumes_server::VolumesServer;
use prometheus_client::registry::Registry;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

pub mod auth;
pub mod dependencies;
pub mod edge;
pub(crate) mod error;
pub(crate) mod handlers;
pub mod lengths;
pub(crate) mod load;
mod metrics;
mod region;
mod scope;
pub(crate) mod trace;
pub(crate) mod usage;

use auth::{Authenticator, NotASealingKey};
pub use dependencies::{
    Basis, ConduitSource, Consensus, LogSource, Membership, MetricSource, ProposeError, ProxySource,
    Reconcilers, RemoveError, UsageSource,
};
use edge::Edge;
use handlers::Handlers;
use load::Load;
use metrics::Metrics;
use usage::Usage;

use crate::limits::REQUEST_BYTES;
use crate::region::Regions;
use crate::services::volume;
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
    /// The wall clock.
    pub clock: Clock,
    /// Where ids come from.
    pub entropy: Entropy,
    /// What operators set about planning, for those who ask what would be planned.
    pub policy: Policy,
    /// Calls a second that each access key may make.
    pub calls_per_key: u32,
    /// Regions that calls may be in.
    pub regions: Regions,
    /// The addresses that tasks have.
    pub addressing: Addressing,
    /// How identity providers are asked.
    pub web: Web,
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
    /// The registry that clients of ECR are let into.
    pub registry: Option<dependencies::Registry>,
    /// Ends what goes on after a call.
    pub shutdown: Shutdown,
}

/// The API, ready to be served.
pub struct Api {
    pub(crate) handlers: Handlers,
    authenticator: Arc<Authenticator>,
    edge: Edge,
    load: Load,
    usage: Usage,
    regions: Regions,
    health: HealthReporter,
}

/// Why the API cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The identity file holds no usable sealing key.
    #[error("cannot use the sealing key of the identity file")]
    SealingKey(#[from] NotASealingKey),
    /// The schema cannot be described to clients that ask for it.
    #[error("cannot serve the schema")]
    Reflection(#[from] tonic_reflection::server::Error),
}

// === impl Api ===

impl Api {
    /// Puts the API together. Callers are known by the keys in the state, whose secrets the identity unseals.
    pub fn new(parts: Parts, identity: &ClusterIdentity, registry: &mut Registry) -> Result<Self, Error> {
        let authenticator = Authenticator::new(Arc::clone(&parts.consensus), identity, parts.clock.clone())?;
        let authenticator = Arc::new(authenticator);
        let edge = Edge { entropy: parts.entropy.clone(), metrics: Metrics::register(registry) };
        let load = Load::new();
        let usage = Usage::new(parts.calls_per_key, parts.clock.clone());
        let regions = parts.regions.clone();
        let handlers = Handlers::new(parts, load.clone(), Arc::clone(&authenticator));
        Ok(Self { handlers, authenticator, edge, load, usage, regions, health: HealthReporter::new() })
    }

    /// Says of the standard health service whether this controller should be asked. It is serving until told otherwise.
    pub fn health(&self) -> &HealthReporter {
        &self.health
    }

    /// How much each key is used.
    pub(crate) fn usage(&self) -> Usage {
        self.usage.clone()
    }

    /// Which regions calls may be in.
    pub(crate) fn regions(&self) -> Regions {
        self.regions.clone()
    }

    /// Who knows callers by their keys.
    pub(crate) fn authenticator(&self) -> Arc<Authenticator> {
        Arc::clone(&self.authenticator)
    }

    /// The way into containers, and to sessions at other controllers.
    pub(crate) fn conduits(&self) -> Arc<dyn ConduitSource> {
        Arc::clone(&self.handlers.shared().parts.conduits)
    }

    /// What carries out volume operations on the leader.
    pub(crate) fn volume_worker(&self) -> volume::Worker {
        volume::Worker::new(&self.handlers)
    }

    /// The sessions whose data channel is here.
    pub(crate) fn sessions(&self) -> auth::grant::Sessions {
        self.handlers.shared().sessions.clone()
    }

    /// Everything that is served on one port: the API, health, reflection, and `others` (agents' sessions, peers),
    /// behind the same layers. The layer added last runs first.
    pub fn routes(&self, others: Routes) -> Result<Routes, Error> {
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
        };
        let health = HealthServer::new(HealthService::from_health_reporter(self.health.clone()));
        let routes = self.add_handlers(others).add_service(health);
        // Some clients, including Python's, only know v1alpha.
        let routes = routes.add_service(reflection().build_v1()?).add_service(reflection().build_v1alpha()?);
        let router = routes
            .into_axum_router()
            .layer(lengths::layer())
            .layer(from_fn(trace::trace))
            .layer(from_fn_with_state(self.regions.clone(), region::choose))
            .layer(from_fn(auth::authorise))
            .layer(from_fn_with_state(self.usage.clone(), usage::limit))
            .layer(from_fn_with_state(Arc::clone(&self.authenticator), auth::authenticate))
            .layer(from_fn_with_state(self.load.clone(), load::bound))
            .layer(from_fn_with_state(self.edge.clone(), edge::edge));
        Ok(Routes::from(router).prepare())
    }

    fn add_handlers(&self, routes: Routes) -> Routes {
        let handlers = || self.handlers.clone();
        routes
            .add_service(ClustersServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(TaskDefinitionsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(TasksServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(ServicesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(ServiceDeploymentsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(TaskSetsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(ContainerInstancesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(SchedulerServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(CapacityProvidersServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(TaskProtectionsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(TagsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(AccountSettingsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(CommandsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(DaemonsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(
                ExpressGatewayServicesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES),
            )
            .add_service(GatewaysServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(StateChangesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(SecurityTokensServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(NetworksServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(SecurityGroupsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(Ec2TagsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(RolesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(IdentityProvidersServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(LoadBalancersServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(ListenersServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(TargetGroupsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(CertificatesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(RulesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(ElbTagsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(NamespacesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(NamesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(InstancesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(MetricsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(AlarmsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(ScalableTargetsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(DeploymentGroupsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(DeploymentsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(RegistriesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(ParametersServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(SessionsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(SecretsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(LogsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(TaskEndpointsServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(VolumesServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
            .add_service(AdminServer::new(handlers()).max_decoding_message_size(REQUEST_BYTES))
    }
}
