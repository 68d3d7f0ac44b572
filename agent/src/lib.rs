//! The agent of one host. It runs the tasks that the controllers assign to the host, and reports their status.
//!
//! ```text
//!  controller ⇄ session ─ ledger ─► engine ─► tasks ─► runtime (docker, sim)
//!                  ▲                  │
//!                  └──── outbox ◄─────┘   (once stored in the ledger)
//! ```
//!
//! The agent's only instruction is a manifest: a generation number and the tasks that should be on the host. The ledger
//! validates and stores a manifest before the agent acts on it. This crate makes no placement decisions, and only
//! `runtime::docker` talks to Docker.
#![forbid(unsafe_code)]

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use berth_process::clock::Clock;
use berth_process::credential::Credential;
use berth_process::entropy::Entropy;
use berth_process::identity::Component;
use berth_process::net::{self, Connector, Listen as _};
use berth_process::ops::{self, Readiness};
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::watchdog::Watchdog;
use prometheus_client::registry::Registry;
use tracing::info;

pub mod agent;
mod arn;
pub mod autonomy;
mod boot;
pub mod channels;
pub mod cleanup;
pub mod config;
pub mod controllers;
mod credential;
pub mod definition;
pub mod disk;
mod diversion;
pub mod dns;
pub mod endpoint;
pub mod engine;
pub mod exec_stream;
mod fault;
pub mod file_system;
pub mod firelens;
pub mod health;
pub mod inventory;
mod kernel_table;
pub mod lease;
pub mod ledger;
pub mod limits;
mod listening;
pub mod logs;
pub mod manifest;
mod metadata_server;
pub mod metrics;
pub mod monitor;
pub mod network;
pub mod pause;
mod program;
pub mod pull;
pub mod report;
pub mod reserve;
pub mod runtime;
pub mod sandbox;
mod secret_file;
pub mod session;
pub mod session_counter;
mod stored_file;
pub mod system;
pub mod task;
pub mod task_files;
pub mod usage;
pub mod volume;

use agent::{MakeRuntime, Setup};
use channels::Channels;
use config::{Config, RuntimeKind};
use definition::Interner;
use disk::DiskUsage;
use ledger::Store;
use metrics::Metrics;
use network::{SimulatedNetwork, WatchedName};
use runtime::docker::Docker;
use runtime::sim::{self, Sim};
use session_counter::SessionCounter;

/// The time that sessions and operations get to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of simulated agents that share one connection, each with a separate stream. HTTP/2 servers allow at least
/// 100 streams.
const AGENTS_PER_CONNECTION: usize = 100;
/// The disk usage of a simulated host, low enough not to trigger an early cleanup.
const SIMULATED_DISK: DiskUsage = DiskUsage { total_bytes: 100 << 30, available_bytes: 80 << 30 };

/// Runs the agent, or all simulated agents, until a shutdown signal arrives. Containers keep running after that, unless
/// the whole host is shutting down.
pub async fn run(config: Config) -> anyhow::Result<()> {
    let shutdown = Shutdown::new();
    shutdown.enforce_exit_deadline();
    let credential = Credential::open(Component::Agent, &config.identity, &config.data_dir, Clock::system())
        .context("load the identity")?;
    let mut registry = Registry::default();
    let metrics = Arc::new(Metrics::register(&mut registry));
    let watched = config.sim_watch.as_ref().map(|name| WatchedName::register(name, &mut registry));
    let readiness = Readiness::new();
    let presence = SessionCounter::new(config.sim_count, readiness.clone());
    let listen = net::bind(config.ops_listen).with_context(|| format!("listen on {}", config.ops_listen))?;
    let ops_address = listen.local_addr().context("read the address of the metrics port")?;
    let (scope, ready, watchdog) = (shutdown.clone(), readiness.clone(), Watchdog::start(&shutdown));
    let task_network = Arc::new(OnceLock::new());
    let routes = peers_route(task_network.clone());
    shutdown.spawn("ops", OnError::Shutdown, async move {
        ops::serve_with(listen, registry, ready, routes, &scope).await
    });
    let start = start_all(&config, credential, &metrics, watched, &presence, &shutdown);
    // Use one signal listener for the whole run. A listener created later would miss any signal that had already
    // arrived.
    // The signal ends only this scope, because the agent has more to do if the host is shutting down.
    let signalled = shutdown.child();
    let mut signal = std::pin::pin!(signalled.wait_for_signal());
    let agents = tokio::select! {
        biased;
        () = &mut signal => None,
        agents = start => Some(agents?),
    };
    if let Some(agents) = agents {
        // Only a simulation has more than one agent, so probing the first is enough.
        if let Some(agent) = agents.first() {
            add_probes(agent.clone(), &readiness, &watchdog);
            task_network.get_or_init(|| agent.network.clone());
        }
        let instances: Vec<String> = agents.iter().map(|agent| agent.instance_id.clone()).collect();
        if let Some(path) = &config.ready_file {
            write_ready_file(path, &ops_address.to_string(), &instances)?;
        }
        signal.await;
        if let Some(agent) = agents.first() {
            shutdown
                .token()
                .run_until_cancelled(Box::pin(agent.system.prepare_exit(&agent.engine, &*agent.runtime)))
                .await;
        }
    }
    shutdown.drain(DRAIN_TIMEOUT).await.context("end")?;
    anyhow::ensure!(!shutdown.failed(), "an agent component failed");
    Ok(())
}

/// Removes the agent's network configuration, DNS resolver and injected faults from a host that is being retired.
/// Containers are not removed.
pub async fn leave_host() -> Result<(), String> {
    network::remove_all().await?;
    system::addresses::accept(&[]).await;
    if endpoint::is_served() {
        tracing::info!("another agent on this host is serving the task endpoint; leaving it in place");
    } else {
        endpoint::remove_leftovers().await?;
        dns::remove().await;
    }
    fault::remove_all().await
}

/// Returns the route `/peers`, which shows the latest probes of other hosts once `task_network` is set.
fn peers_route(task_network: Arc<OnceLock<Option<Arc<network::Network>>>>) -> axum::Router {
    let respond = move || {
        let json = network::probe::report_json(task_network.get().and_then(|it| it.as_deref()));
        std::future::ready(([(http::header::CONTENT_TYPE, "application/json")], json))
    };
    axum::Router::new().route("/peers", axum::routing::get(respond))
}

/// Connects `/readyz` to the host's health checks, and has the watchdog check that the session loop and the task loop
/// make progress.
fn add_probes(agent: agent::Agent, readiness: &Readiness, watchdog: &Watchdog) {
    let health = agent.health.clone();
    readiness.set_probe(move || Box::pin(std::future::ready(health.readiness())));
    let health = agent.health.clone();
    watchdog.require("the session loop", move || {
        let health = health.clone();
        Box::pin(async move { health.progress().await })
    });
    watchdog.require("the task loop", move || {
        let agent = agent.clone();
        Box::pin(async move { drop(agent.engine.active().await) })
    });
}

async fn start_all(
    config: &Config,
    credential: Credential,
    metrics: &Arc<Metrics>,
    watched: Option<Arc<WatchedName>>,
    presence: &Arc<SessionCounter>,
    shutdown: &Shutdown,
) -> anyhow::Result<Vec<agent::Agent>> {
    let (clock, entropy) = (Clock::system(), Entropy::system());
    let connector = Connector::trusting(credential.trust());
    let signer = credential.signer().in_region(config.region.as_deref());
    let deployment = format!("{}/{}", credential.cluster_id(), config.region.as_deref().unwrap_or_default());
    credential::maintain(credential, shutdown);
    let interner = Arc::new(Interner::default());
    let mut channels = Arc::new(Channels::new(connector.clone()));
    let mut instances = Vec::new();
    for number in 0..config.sim_count {
        if number > 0 && (config.sim_full || number % AGENTS_PER_CONNECTION == 0) {
            channels = Arc::new(Channels::new(connector.clone()));
        }
        let (store, runtime) = store_and_runtime(config, &clock, &entropy)?;
        let simulated_network =
            config.sim_full.then(|| SimulatedNetwork::new(number, config.address, watched.clone()));
        let setup = Setup {
            options: agent::Options {
                deployment: deployment.clone(),
                simulated_network,
                ..config.options(number)
            },
            store,
            runtime,
            channels: channels.clone(),
            signer: signer.clone(),
            interner: interner.clone(),
            clock: clock.clone(),
            entropy: entropy.clone(),
            metrics: metrics.clone(),
            session_counter: presence.clone(),
        };
        instances.push(agent::start(setup, shutdown).await.context("start the agent")?);
    }
    Ok(instances)
}

fn store_and_runtime(
    config: &Config,
    clock: &Clock,
    entropy: &Entropy,
) -> anyhow::Result<(Box<dyn Store>, MakeRuntime)> {
    let clock = clock.clone();
    match config.runtime {
        RuntimeKind::Docker => {
            let store = ledger::repair::open(&config.data_dir)?;
            let endpoint = config.docker_host.clone();
            info!(docker_host = endpoint, "using the container engine");
            let reserve = config.reserve();
            let pulls = config.data_dir.join("pulls");
            let (parent, docker_config) = (config.docker_cgroup_parent.clone(), config.docker_config.clone());
            let runtime: MakeRuntime = Box::new(move |id| {
                let docker = Docker::new(endpoint, id, clock).with_cgroups(parent, reserve);
                Arc::new(docker.with_config(docker_config).with_pull_records(pulls))
            });
            Ok((Box::new(store), runtime))
        }
        RuntimeKind::Sim => {
            let start_latency = Duration::from_millis(config.sim_start_latency_ms);
            // Give the simulated host a disk, without which it produces no host usage samples.
            let disk = config.sim_full.then_some(SIMULATED_DISK);
            let options = sim::Options { start_latency, disk, ..sim::Options::default() };
            let entropy = entropy.clone();
            let runtime: MakeRuntime = Box::new(move |_| Arc::new(Sim::new(options, clock, entropy)));
            Ok((Box::new(ledger::memory::NullStore), runtime))
        }
    }
}

/// Writes the ready file through a temporary file and a rename, so that a reader never sees partial content.
fn write_ready_file(path: &Path, ops: &str, instances: &[String]) -> anyhow::Result<()> {
    let content = serde_json::json!({ "ops": ops, "container_instances": instances });
    let beside = path.with_extension("tmp");
    std::fs::write(&beside, content.to_string()).with_context(|| format!("write {}", beside.display()))?;
    std::fs::rename(&beside, path).with_context(|| format!("write {}", path.display()))
}
