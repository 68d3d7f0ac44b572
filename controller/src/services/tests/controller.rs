//! A test controller that listens on loopback, and gRPC clients for it.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use berth_process::clock::{Clock, ManualClock};
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::net::{self, Connector, Listen};
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::telemetry::test::{CapturedLogs, capture};
use berth_process::tls::CertificateAuthority;
use berth_process::token::Signer;
use berth_proto::admin::v1::admin_client::AdminClient;
use berth_proto::ecs::v1::clusters_client::ClustersClient;
use berth_proto::ecs::v1::container_instances_client::ContainerInstancesClient;
use berth_proto::ecs::v1::service_deployments_client::ServiceDeploymentsClient;
use berth_proto::ecs::v1::services_client::ServicesClient;
use berth_proto::ecs::v1::task_definitions_client::TaskDefinitionsClient;
use berth_proto::ecs::v1::task_sets_client::TaskSetsClient;
use berth_proto::ecs::v1::tasks_client::TasksClient;
use berth_proto::peer::v1::StoreMetricsRequest;
use berth_proto::scheduler::v1::forecasts_client::ForecastsClient;
use berth_proto::scheduler::v1::quotas_client::QuotasClient;
use berth_proto::scheduler::v1::scheduler_client::SchedulerClient;
use berth_state::command::{Bootstrap, Command};
use berth_state::state::View;
use berth_types::core::arn::Scope;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::{AccessKey, KeyStatus, Role};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use tonic_types::StatusExt;

use super::admin::{FakeAgent, FakeMembership, FakeReconcilers};
use super::consensus::FakeConsensus;
use super::coverage::Kind;
use crate::api::auth::SealingKey;
use crate::api::{Api, Consensus, MetricSource, Parts};
use crate::config::region::Regions;
use crate::services;
use crate::store::metrics::{MetricStore, RegionMetrics};

/// The time on the manual clock at the start of each test.
pub(super) const NOW_MS: i64 = 1_700_000_000_000;

/// A state size budget that is small enough for a test to fill.
pub(super) const STATE_BUDGET_MIB: u64 = 4;

/// A gRPC channel that signs its requests.
pub(super) type SignedChannel = InterceptedService<Channel, Signer>;

/// A single controller under test, with a fake Raft log and a manual clock.
pub(super) struct Controller {
    pub(super) consensus: Arc<FakeConsensus>,
    pub(super) identity: ClusterIdentity,
    pub(super) clock: Clock,
    pub(super) manual_clock: ManualClock,
    pub(super) api: Api,
    /// The log output of the test's thread. Every test must capture logs: if `tracing` first meets a span on a thread
    /// that does not capture, it disables that span for all threads.
    pub(super) logged: CapturedLogs,
    registry: Registry,
    channel: Channel,
    shutdown: Shutdown,
}

/// The CA that issues the certificates of test identity providers, and a TLS connector that trusts it.
pub(super) static PROVIDERS: LazyLock<(CertificateAuthority, berth_process::net::WebConnector)> =
    LazyLock::new(|| {
        let authority =
            CertificateAuthority::generate("identity providers").expect("generating a CA succeeds");
        let web = berth_process::net::WebConnector::new(Some(&authority.certificate_pem))
            .expect("the CA certificate is valid");
        (authority, web)
    });

/// A metric source that uses one local store, without replication.
struct LocalMetrics(MetricStore);

#[tonic::async_trait]
impl MetricSource for LocalMetrics {
    fn for_region(&self, region: &str) -> RegionMetrics {
        self.0.for_region(region)
    }

    async fn put(&self, request: StoreMetricsRequest) -> usize {
        self.0.store(&request)
    }
}

// === impl Controller ===

impl Controller {
    /// Starts a bootstrapped controller that has the cluster `default`.
    pub(super) async fn start() -> Self {
        let controller = Self::start_without_bootstrap().await;
        controller.bootstrap();
        let client = &mut controller.clusters();
        client
            .create_cluster(berth_proto::ecs::v1::CreateClusterRequest::default())
            .await
            .expect("CreateCluster succeeds");
        controller
    }

    /// Starts a controller that has not been bootstrapped, so its state is empty.
    pub(super) async fn start_without_bootstrap() -> Self {
        let logged = capture();
        let (clock, manual_clock) = Clock::manual(NOW_MS);
        let entropy = Entropy::seeded(1);
        let identity = ClusterIdentity::generate(&entropy, "us-east-1", "000000000000", "aws")
            .expect("generating an identity succeeds");
        let consensus = FakeConsensus::new(clock.clone());
        let shutdown = Shutdown::new();
        let parts = Parts {
            consensus: consensus.clone(),
            membership: Arc::new(FakeMembership),
            reconcilers: Arc::new(FakeReconcilers),
            logs: Arc::new(FakeAgent),
            exec_streams: Arc::new(FakeAgent),
            usage: Arc::new(FakeAgent),
            proxies: Arc::new(FakeAgent),
            metrics: Arc::new(LocalMetrics(MetricStore::open(None))),
            archive: Arc::new(FakeAgent),
            audit: crate::api::audit::Trail::new(None, Default::default(), clock.clone(), entropy.clone()),
            clock: clock.clone(),
            entropy,
            policy: berth_planners::Policy::default(),
            calls_per_key: 1_000,
            state_budget_mib: STATE_BUDGET_MIB,
            host_key_renewal: std::time::Duration::from_secs(3_600),
            regions: Regions::new("us-east-1", &["eu-west-1".to_owned()]),
            addressing: berth_types::ec2::network::AddressingFlags::default(),
            web: crate::web::Client::new(PROVIDERS.1.clone(), clock.clone(), None)
                .expect("the HTTP client can be built"),
            traffic_domain: "localhost".to_owned(),
            pool: berth_types::elbv2::address::Pool::default(),
            acme: crate::api::AcmeConfig::default(),
            aws_address: "127.0.0.1:7402".to_owned(),
            smtp: crate::web::mail::Config::default(),
            aws_tls: false,
            blobs: crate::store::blobs::Blobs::temporary(),
            registry_host: "registry.test:7701".to_owned(),
            registry: None,
            shutdown: shutdown.clone(),
        };
        let mut registry = Registry::default();
        let api = Api::new(parts, &identity, &mut registry).expect("the API can be built");
        let channel = serve(services::routes(&api, Routes::default()), &shutdown);
        Self { consensus, identity, clock, manual_clock, api, logged, registry, channel, shutdown }
    }

    /// Applies the `Bootstrap` command, which is the first command of a new installation.
    pub(super) fn bootstrap(&self) {
        let identity = &self.identity;
        let sealing_key =
            SealingKey::from_hex(&identity.sealing_key_hex).expect("the identity's sealing key is valid hex");
        let key = |key: &berth_process::identity::AccessKey, role| AccessKey {
            id: key.access_key_id.clone(),
            sealed_secret: sealing_key.seal(&key.access_key_id, &key.secret_access_key, &Entropy::seeded(2)),
            role,
            created_at: Timestamp::from_unix_ms(NOW_MS),
            status: KeyStatus::Active,
            last_used_at: None,
            user: None,
            expires_at: None,
            description: String::new(),
        };
        let bootstrap = Bootstrap {
            cluster_id: identity.cluster_id.clone(),
            scope: Scope::default(),
            keys: vec![key(&identity.admin_key, Role::Admin), key(&identity.agent_key, Role::Agent)],
            initial_addressing: None,
        };
        self.consensus.apply(Command::Bootstrap(bootstrap)).expect("the bootstrap command is accepted");
    }

    pub(super) fn view(&self) -> View {
        self.consensus.view()
    }

    /// Returns a channel that does not sign its requests.
    pub(super) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Returns a channel that signs its requests with `key`.
    pub(super) fn signed_by(&self, key: &berth_process::identity::AccessKey) -> SignedChannel {
        let signer = Signer::new(&key.access_key_id, &key.secret_access_key, self.clock.clone());
        InterceptedService::new(self.channel(), signer)
    }

    /// Returns a channel that signs its requests with the administrator's key.
    pub(super) fn signed(&self) -> SignedChannel {
        self.signed_by(&self.identity.admin_key)
    }

    pub(super) fn clusters(&self) -> ClustersClient<SignedChannel> {
        ClustersClient::new(self.signed())
    }

    pub(super) fn task_definitions(&self) -> TaskDefinitionsClient<SignedChannel> {
        TaskDefinitionsClient::new(self.signed())
    }

    pub(super) fn tasks(&self) -> TasksClient<SignedChannel> {
        TasksClient::new(self.signed())
    }

    pub(super) fn services(&self) -> ServicesClient<SignedChannel> {
        ServicesClient::new(self.signed())
    }

    pub(super) fn service_deployments(&self) -> ServiceDeploymentsClient<SignedChannel> {
        ServiceDeploymentsClient::new(self.signed())
    }

    pub(super) fn task_sets(&self) -> TaskSetsClient<SignedChannel> {
        TaskSetsClient::new(self.signed())
    }

    pub(super) fn instances(&self) -> ContainerInstancesClient<SignedChannel> {
        ContainerInstancesClient::new(self.signed())
    }

    pub(super) fn scheduler(&self) -> SchedulerClient<SignedChannel> {
        SchedulerClient::new(self.signed())
    }

    pub(super) fn forecasts(&self) -> ForecastsClient<SignedChannel> {
        ForecastsClient::new(self.signed())
    }

    pub(super) fn quotas(&self) -> QuotasClient<SignedChannel> {
        QuotasClient::new(self.signed())
    }

    pub(super) fn admin(&self) -> AdminClient<SignedChannel> {
        AdminClient::new(self.signed())
    }

    /// Advances the manual clock.
    pub(super) fn advance_clock(&self, seconds: u64) {
        self.manual_clock.advance(Duration::from_secs(seconds));
    }

    /// Returns the controller's metrics in the Prometheus text format.
    pub(super) fn metrics(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("writing to a string cannot fail");
        text
    }

    /// Asserts, from the API metrics, that `operation` was called with the outcome `kind`.
    pub(super) fn check_called(&self, operation: &str, kind: Kind) {
        let metrics = self.metrics();
        let of_operation = metrics
            .lines()
            .filter(|line| line.starts_with("api_calls_total") && line.contains(&format!("/{operation}\"")));
        let kinds: Vec<Kind> = of_operation
            .map(|line| if line.contains("code=\"Ok\"") { Kind::Succeeded } else { Kind::Rejected })
            .collect();
        assert!(kinds.contains(&kind), "{operation} was not {kind:?}:\n{metrics}");
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.shutdown.trigger();
    }
}

fn serve(routes: Routes, shutdown: &Shutdown) -> Channel {
    let listen = net::bind("127.0.0.1:0".parse().expect("the address is a valid constant"))
        .expect("a loopback port is free");
    let address = listen.local_addr().expect("the listener is bound").to_string();
    let scope = shutdown.clone();
    shutdown.spawn(
        "server",
        OnError::Shutdown,
        async move { net::serve(routes, listen, None, &scope).await },
    );
    Connector::tcp(None).channel(&address)
}

/// Returns the AWS exception name and the message of a failed call. Panics if the call succeeded.
pub(super) fn exception_and_message<T: std::fmt::Debug>(
    response: Result<Response<T>, Status>,
) -> (String, String) {
    let status = response.expect_err("the call is rejected");
    let reason = status.get_details_error_info().expect("every error has a reason");
    assert_eq!(reason.domain, "berth.ecs");
    (reason.reason, status.message().to_owned())
}

/// Returns the AWS exception name of a failed call. Panics if the call succeeded.
pub(super) fn exception<T: std::fmt::Debug>(response: Result<Response<T>, Status>) -> String {
    exception_and_message(response).0
}

/// Returns the gRPC code of a failed call, and whether the error tells the client to retry.
pub(super) fn code_and_retry<T: std::fmt::Debug>(response: Result<Response<T>, Status>) -> (Code, bool) {
    let status = response.expect_err("the call is rejected");
    (status.code(), status.get_details_retry_info().is_some())
}
