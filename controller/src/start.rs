//! Assembles a controller, runs it, and shuts it down.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::{self, ClusterIdentity};
use berth_process::net::{self, Connector, Listen, Protocol};
use berth_process::ops::{Metrics, Readiness};
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::tls;
use berth_process::watchdog::Watchdog;
use berth_raft::consensus::Setup;
use berth_raft::membership::MembershipError;
use berth_raft::proposer::ProposeError;
use berth_raft::{ClusterOptions, Consensus, StartError, Storage};
use futures::future::BoxFuture;
use prometheus_client::registry::Registry;

use crate::api::auth::InvalidSealingKey;
use crate::background::BeforeRound;
use crate::config::Config;
use crate::services::aws::acm::acme;
use crate::store::blobs::{self, Blobs};
use crate::store::logs;
use crate::store::metrics::MetricStore;
use crate::threads::Threads;
use crate::threads::pacing::PacedListener;
use crate::{api, backup, web, wiring};

mod audit;
mod bootstrap;
mod certificates;
mod components;
mod serve;

use audit::Audit;
use certificates::Certificates;
use components::Components;
use serve::{
    advertised_address, follow_readiness, listen_error, local_address, record_wait, serve_aws, serve_ops,
    write_ready_file,
};

/// How long calls and sessions may take to finish at shutdown, while Raft still runs. The server gives calls two
/// seconds.
const SERVER_DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// How long the remaining background tasks may take to finish at shutdown, after Raft has stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// A controller's external dependencies, such as network, storage and clock, which a simulation replaces.
pub struct Environment<L> {
    /// The listener for gRPC calls.
    pub listen: L,
    /// The listener for metrics and health checks. `None` in a simulated network.
    pub ops_listen: Option<net::TcpListen>,
    /// The function that opens the AWS endpoint's listener. It is called later in startup, once the API can be served.
    pub bind: fn(SocketAddr) -> io::Result<L>,
    /// The connector for calls to other controllers.
    pub connector: Connector,
    /// The server's TLS certificate. `None` in a simulated network.
    pub certificate: Option<tls::Certificate>,
    /// The storage for the Raft log, the vote and snapshots.
    pub storage: Storage,
    /// The transport for HTTP requests to outside servers. `None` uses the real network.
    pub web: Option<Arc<dyn web::Transport>>,
    /// Replaces the machine drivers of `--drivers` in a simulation.
    pub drivers: Option<berth_driver::Drivers>,
    /// A hook that is called before each run of a background job. Only simulations set it, to inject faults.
    pub before_round: Option<BeforeRound>,
    /// The wall clock.
    pub clock: Clock,
    /// The source of random numbers.
    pub entropy: Entropy,
    /// The shutdown scope. Triggering it stops the controller.
    pub shutdown: Shutdown,
    /// The threads on which handlers and the leader's work run.
    pub threads: Threads,
    /// Completes when `shutdown` is triggered. In a real process, it also triggers `shutdown` on an OS signal.
    pub signal: BoxFuture<'static, ()>,
}

/// Why a controller failed to start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The identity file cannot be used.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    #[error("cannot listen on {address}")]
    Listen {
        address: String,
        #[source]
        source: io::Error,
    },
    /// Consensus cannot start.
    #[error(transparent)]
    Consensus(#[from] StartError),
    /// The log archive cannot be opened.
    #[error(transparent)]
    Archive(#[from] logs::OpenError),
    /// The blob store cannot be used.
    #[error(transparent)]
    Blobs(#[from] blobs::StartError),
    /// The configuration file of the machine drivers cannot be loaded.
    #[error(transparent)]
    Drivers(#[from] berth_driver::ConfigError),
    /// The API server could not be set up.
    #[error(transparent)]
    Api(#[from] api::Error),
    #[error("cannot bootstrap the cluster")]
    Bootstrap(#[source] MembershipError),
    #[error("cannot write the initial state of the new cluster")]
    InitialState(#[source] ProposeError),
    #[error("cannot use the sealing key of the identity file")]
    SealingKey(#[from] InvalidSealingKey),
    /// The credentials for ACME external account binding cannot be read.
    #[error(transparent)]
    AcmeBinding(#[from] acme::BindingError),
    #[error("cannot load the CA certificates in {path} (--webhook-ca)")]
    WebhookCa {
        path: std::path::PathBuf,
        #[source]
        source: io::Error,
    },
    /// A TLS certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] certificates::Error),
    /// The ready file, which lists the controller's addresses, cannot be written.
    #[error("cannot write {path}")]
    ReadyFile {
        path: std::path::PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Runs a controller until its shutdown is triggered or a part of it fails.
pub async fn run<L: Listen>(
    config: &Config,
    identity: &ClusterIdentity,
    environment: Environment<L>,
) -> Result<(), Error> {
    let Environment {
        listen,
        ops_listen,
        bind,
        connector,
        certificate,
        storage,
        web,
        drivers,
        before_round,
        clock,
        entropy,
        shutdown,
        threads,
        mut signal,
    } = environment;
    let address = local_address(&listen, "--listen")?;
    let advertise = if config.advertise.is_empty() { address.clone() } else { config.advertise.clone() };
    let ops_address = ops_listen.as_ref().map(|it| local_address(it, "--ops-listen")).transpose()?;
    // Serve health checks first, so that a controller that has not joined the Raft cluster can report why.
    let (readiness, served_metrics) = (Readiness::new(), Metrics::default());
    if let Some(listen) = ops_listen {
        serve_ops(listen, served_metrics.clone(), readiness.clone(), &shutdown);
    }
    let (watchdog, directory) = (Watchdog::start(&shutdown), storage.directory().map(Path::to_owned));
    let archive = wiring::open_archive(&storage, config, &entropy, &shutdown)?;
    let metrics = MetricStore::open(storage.directory());
    let certificates = Certificates::new(config, identity, certificate, directory.as_deref())?;
    backup::restore_blobs(config.restore.as_deref(), directory.as_deref(), &identity.cluster_id).await?;
    let setup = Setup {
        storage,
        address: advertise.clone(),
        config: config.consensus(),
        clock: clock.clone(),
        entropy: entropy.clone(),
        connector,
        peer_key: certificates.peer_key(),
        cluster: origin(config, identity),
        readiness: readiness.clone(),
        shutdown: shutdown.clone(),
    };
    let consensus = tokio::select! {
        biased;
        // Never cancelled, because the other branch does not end.
        started = Consensus::start(setup) => started?,
        // Cancel-safe: it only observes.
        never = record_wait(&readiness) => match never {},
    };
    let audit =
        Audit::start((directory.as_deref(), config.audit_mib), identity, &consensus, &entropy, &shutdown)?;
    let mut registry = Registry::default();
    consensus.register_metrics(&mut registry);
    let (settings, cluster_id) = (config.blob.settings(), &identity.cluster_id);
    let blobs =
        Blobs::start(&settings, directory.as_deref(), cluster_id, &consensus, &shutdown, &mut registry)?;
    let watched = consensus.clone();
    watchdog.require("Raft or its state machine", move || Box::pin(watched.clone().shows_progress()));
    let watched = threads.clone();
    watchdog.require("the handlers' threads", move || Box::pin(watched.clone().shows_progress()));
    // From here on, use the cluster's clock, which ignores jumps of the host's clock.
    let clock = consensus.clock().clone();
    let aws_listen = {
        let _entered = threads.enter();
        bind(config.aws_listen).map_err(|source| listen_error(config.aws_listen, source))?
    };
    let aws_address = local_address(&aws_listen, "--aws-listen")?;
    let parts = Components::new(
        config,
        identity,
        &consensus,
        (clock.clone(), entropy.clone(), web),
        (archive, &audit, metrics, blobs.clone(), advertised_address(&aws_address, &advertise)),
        &shutdown,
        &mut registry,
    )?;
    served_metrics.set(registry);
    let serving = shutdown.child();
    let routes = threads.route(crate::store::warning::report(parts.routes.clone()), &serving);
    serve_aws(
        aws_listen,
        crate::store::warning::report(parts.aws.clone()),
        certificates.aws(),
        &threads,
        &serving,
    );
    let (served, certificate) = (serving.clone(), certificates.grpc());
    certificates.follow(&consensus, &shutdown);
    serving.spawn("server", OnError::Shutdown, async move {
        net::serve_with(Protocol::Http2, routes, PacedListener::new(listen), certificate, &served).await
    });
    follow_readiness(&consensus, readiness, &shutdown);
    let addresses = serde_json::json!({ "grpc": address, "ops": ops_address, "aws": aws_address });
    let entering = async {
        write_ready_file(config.ready_file.as_deref(), &addresses)?;
        bootstrap::bootstrap_or_join(config, identity, &consensus, (&clock, &entropy)).await
    };
    let entered = tokio::select! {
        // Poll `signal` first, so that signal handlers are installed before the ready file exists.
        biased;
        // Cancel-safe: `signal` is awaited again below.
        () = &mut signal => Ok(()),
        // Not cancel-safe, which is fine: it is cancelled only when the process exits.
        entered = entering => entered,
    };
    if entered.is_ok() {
        if let Some(schedule) = config.backups() {
            let writing = backup::run(schedule, consensus.clone(), blobs);
            let token = shutdown.token().clone();
            shutdown.spawn("backups", OnError::Log, async move {
                token.run_until_cancelled_owned(writing).await;
                Ok::<(), std::convert::Infallible>(())
            });
        }
        parts.start(&consensus, (before_round, drivers), &threads, &shutdown);
        if !shutdown.token().is_cancelled() {
            signal.await;
        }
    }
    // Calls in flight depend on Raft, so drain them before stopping it.
    drain_within(SERVER_DRAIN_TIMEOUT, &serving).await;
    audit.stop().await;
    consensus.stop().await;
    drain_within(DRAIN_TIMEOUT, &shutdown).await;
    entered
}

/// Builds the Raft cluster options from the command-line flags and the identity file, before any stored data is read.
fn origin(config: &Config, identity: &ClusterIdentity) -> ClusterOptions {
    ClusterOptions {
        cluster_id: identity.cluster_id.clone(),
        seeds: config.join.iter().chain(&identity.endpoints).cloned().collect(),
        joins: !config.join.is_empty(),
        recovery: config.recovery_source(),
        drop_after: config.drop_after,
    }
}

async fn drain_within(time: Duration, scope: &Shutdown) {
    if let Err(error) = scope.drain(time).await {
        tracing::warn!(%error, "shutdown timed out");
    }
}
