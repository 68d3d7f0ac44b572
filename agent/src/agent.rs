//! One agent: a ledger, an engine, a session and a cleanup, wired together.
//!
//! A process has one, or thousands with the simulated runtime. Everything that reaches outside comes in through
//! [`Setup`], so a simulation runs the same agent over its own network, clock and runtime.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use berth_model::ec2::network::{TASK_ENI, VPC_CAPABILITY};
use berth_model::ecs::task_definition::{DOCKER_OPTIONS, SECRET_FILES};
use berth_model::ecs::view::fargate::{SANDBOX, SHARED};
use berth_process::backoff::Backoff;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::token::Signer;

use crate::answers;
use crate::channels::Channels;
use crate::cleanup::{self, Cleanup};
use crate::conduit::{self, Conduits};
use crate::controllers::Controllers;
use crate::definition::Interner;
use crate::endpoint;
use crate::engine::{self, Engine};
use crate::fault::{self, Faults};
use crate::file_system::FileSystems;
use crate::firelens;
use crate::health::Health;
use crate::inventory::{Declared, Inventory};
use crate::lease::{Guarded, Lease};
use crate::ledger::{self, Ledger, Store};
use crate::logs::{self, Logs};
use crate::metrics::Metrics;
use crate::names::Names;
use crate::network::{Network, SimulatedNetwork};
use crate::pause::Pauses;
use crate::presence::Presence;
use crate::pull;
use crate::report::Outbox;
use crate::runtime::{Host, Runtime};
use crate::session::{self, Session};
use crate::task::hooks::image::{Images, PullBehavior};
use crate::task::hooks::secrets;
use crate::task_files::TaskFiles;
use crate::usage::{Usage, Watcher};
use crate::volume::{self, registry::Registry};

/// How an agent behaves.
#[derive(Clone, Debug)]
pub struct Options {
    /// Addresses of controllers, `host:port`.
    pub controllers: Vec<String>,
    /// What the operator says of the instance.
    pub declared: Declared,
    /// Between SIGTERM and SIGKILL when the task definition does not say.
    pub stop_timeout: Duration,
    /// What the runtime keeps of the log of a container in blocking mode.
    pub log_spool_bytes: u64,
    /// Where the file systems of the network are.
    pub file_systems: FileSystems,
    /// Containers that are created and started at a time.
    pub launch_concurrency: usize,
    /// Images that are pulled at a time.
    pub pull_concurrency: usize,
    /// When an image is pulled.
    pub pull_behavior: PullBehavior,
    /// How long a task waits for resources that others still hold.
    pub admission_timeout: Duration,
    /// How often everything is compared with the runtime.
    pub resync_period: Option<Duration>,
    /// How long reports gather before they are sent.
    pub report_delay: Duration,
    /// Whether it is looked what containers use.
    pub watches_usage: bool,
    /// How long the first sample waits. Simulated instances start together, and real ones do not sample in step.
    pub usage_delay: Duration,
    /// What replaces the task network and the resolver on a simulated instance.
    pub simulated_network: Option<Arc<SimulatedNetwork>>,
    /// When things are cleaned up.
    pub cleanup: cleanup::Options,
    /// The agent's data directory and the engine's address, unless containers are simulated.
    pub docker: Option<(PathBuf, String)>,
    /// Where the network of tasks keeps its key; none: tasks have no addresses of their own.
    pub task_network_dir: Option<PathBuf>,
    /// Where other hosts reach this one; none: where it is seen from, by the controllers.
    pub address: Option<Ipv4Addr>,
    /// Where the endpoint that tasks ask keeps its key; none: there is none.
    pub endpoint_dir: Option<PathBuf>,
    /// Tells those agents of this host apart whose tasks do not ask for the same names.
    pub deployment: String,
    /// Whether containers can be given files: their engine is on this host.
    pub gives_files: bool,
    /// Whether the containers of a task can be held to limits together: their engine is on this host.
    pub limits_tasks: bool,
    /// Whether what containers write is sent to the controllers, when their definitions say so. Simulated ones write nothing.
    pub sends_logs: bool,
    /// Who else is sent that.
    pub log_collector: Option<logs::collector::Target>,
}

/// Makes the runtime of the instance with this id.
pub type MakeRuntime = Box<dyn FnOnce(&str) -> Arc<dyn Runtime> + Send>;

/// What an agent is made of.
pub struct Setup {
    /// How it behaves.
    pub options: Options,
    /// Where it keeps its ledger.
    pub store: Box<dyn Store>,
    /// What runs its containers.
    pub runtime: MakeRuntime,
    /// How it reaches controllers.
    pub channels: Arc<Channels>,
    /// How it signs its requests.
    pub signer: Signer,
    /// Definitions that it shares with the other agents of the process.
    pub interner: Arc<Interner>,
    /// The present.
    pub clock: Clock,
    /// Chance.
    pub entropy: Entropy,
    /// What is counted.
    pub metrics: Arc<Metrics>,
    /// Where sessions are counted.
    pub presence: Arc<Presence>,
}

/// An agent that runs.
#[derive(Clone)]
pub struct Agent {
    /// The id that the instance has for ever.
    pub instance_id: String,
    /// Talks to its engine.
    pub engine: engine::Handle,
    /// The results of its health checks.
    pub health: Arc<Health>,
}

/// Starts an agent: it adopts what runs, and from then on keeps a session. It waits for the runtime as long as it
/// takes. It ends with the shutdown; containers keep running.
pub async fn start(setup: Setup, shutdown: &Shutdown) -> Result<Agent, ledger::Error> {
    let Setup { options, store, runtime, channels, signer, interner, clock, entropy, metrics, presence } =
        setup;
    let (ledger, remembered) = Ledger::open(store, interner, &entropy).await?;
    let ledger = Arc::new(ledger);
    let instance_id = ledger.instance_id().to_owned();
    let signer = signer.with_proof(ledger.proof());
    let runtime = runtime(&instance_id);
    let mut host = host(&*runtime, &entropy).await;
    let opened = match &options.endpoint_dir {
        Some(dir) => endpoint::open(dir, &instance_id, &entropy).await,
        None => None,
    };
    host.capabilities.extend(secrets::CAPABILITIES.map(str::to_owned));
    host.capabilities.extend(logs::CAPABILITIES.map(str::to_owned));
    host.capabilities.push(DOCKER_OPTIONS.to_owned());
    host.log_drivers.push(logs::DRIVER.to_owned());
    if opened.is_some() {
        host.capabilities.extend(endpoint::CAPABILITIES.map(str::to_owned));
    }
    let files = options.gives_files.then(|| TaskFiles::open(&instance_id)).flatten().map(Arc::new);
    if files.is_some() {
        host.capabilities.push(SECRET_FILES.to_owned());
        host.capabilities.extend(firelens::CAPABILITIES.map(str::to_owned));
        host.log_drivers.push(firelens::DRIVER.to_owned());
    }
    let names = options.endpoint_dir.as_ref().filter(|_| opened.is_some());
    let names = names.map(|folder| Names::open(folder, &options.deployment));
    let pauses = Pauses::new(runtime.clone(), &instance_id);
    if let Some(names) = &names {
        names.start(shutdown);
        pauses.resolve_with(names.clone());
    }
    let network = match &options.task_network_dir {
        Some(dir) => Network::open(dir, pauses.clone(), shutdown).await,
        None => None,
    };
    if let Some((network, names)) = network.as_ref().zip(names.as_ref()) {
        network.follow_aliases(&names.table());
        network.announce_tasks_to(names.clone());
    }
    if network.is_some() {
        host.capabilities.extend([TASK_ENI, VPC_CAPABILITY, SHARED].map(str::to_owned));
    }
    if host.capabilities.iter().any(|one| one == SANDBOX) {
        let tried = if network.is_some() {
            pauses.try_sandbox().await
        } else {
            Err("task networking is unavailable".into())
        };
        if let Err(reason) = tried {
            tracing::warn!(
                reason,
                "cannot sandbox Fargate tasks on this host although the runtime is installed; check that \
                 runsc is from February 2025 or later"
            );
            host.capabilities.retain(|one| one != SANDBOX);
        }
    }
    let controllers = Arc::new(Controllers::default());
    let faults = Arc::new(Faults::new(&instance_id, pauses.clone(), controllers.clone()));
    if opened.is_some() {
        match fault::check().await {
            Ok(()) => host.capabilities.push(fault::CAPABILITY.to_owned()),
            Err(missing) => tracing::info!(missing, "fault injection is unavailable on this host"),
        }
    }
    let volumes =
        options.docker.as_ref().map(|(dir, _)| Registry::new(dir, &instance_id)).unwrap_or_default();
    volume::toolbox::remove_leftovers(&*runtime).await;
    let guarded = |(dir, docker_host): (PathBuf, _)| Guarded {
        file: dir.join("lease"),
        docker_host,
        instance_id: instance_id.clone(),
    };
    let lease = Arc::new(Lease::new(options.docker.clone().map(guarded)));
    let stateful =
        [berth_model::volume::CAPABILITY, berth_model::ecs::lease::CAPABILITY, volume::LAUNCH_CAPABILITY];
    host.capabilities.extend(stateful.map(str::to_owned));
    let inventory = Inventory::new(&options.declared, &host);
    let images = Images::new(
        options.pull_behavior,
        options.pull_concurrency,
        runtime.clone(),
        ledger.clone(),
        clock.clone(),
        remembered.images,
    );
    images.pull_builtin_with(pull::Registry {
        instance_id: instance_id.clone(),
        controllers: controllers.clone(),
        channels: channels.clone(),
        signer: signer.clone(),
        entropy: entropy.clone(),
        shutdown: shutdown.clone(),
    });
    let log_parts = logs::Parts {
        runtime: runtime.clone(),
        ledger: ledger.clone(),
        remembered: remembered.logs,
        controllers: controllers.clone(),
        collector: options.log_collector.clone(),
        host: logs::collector::Host {
            name: options.declared.host_name.clone(),
            zone: options.declared.zone.clone(),
        },
        clock: clock.clone(),
        entropy: entropy.clone(),
        metrics: metrics.clone(),
        shutdown: shutdown.child(),
    };
    let logs = options.sends_logs.then(|| Logs::new(log_parts));
    let outbox = Arc::new(Outbox::default());
    let engine_parts = engine::Parts {
        runtime: runtime.clone(),
        ledger: ledger.clone(),
        reports: remembered.reports,
        volumes: volumes.clone(),
        lease: lease.clone(),
        images: images.clone(),
        endpoint: opened.as_ref().map(|opened| opened.endpoint.clone()),
        files: files.clone(),
        pauses: pauses.clone(),
        network: network.clone(),
        simulated_network: options.simulated_network.clone(),
        names: names.clone(),
        controllers: controllers.clone(),
        logs: logs.clone(),
        outbox: outbox.clone(),
        clock: clock.clone(),
        entropy: entropy.clone(),
        metrics: metrics.clone(),
    };
    let (engine, handle) = Engine::adopt(engine_options(&options, &inventory), engine_parts).await;
    engine.start(shutdown);
    if let Some(network) = &network {
        network.start(shutdown);
    }
    if let Some(logs) = &logs {
        logs.resume().await;
    }
    if let Some(opened) = opened {
        let parts = answers::Parts {
            engine: handle.clone(),
            runtime: runtime.clone(),
            controllers: controllers.clone(),
            instance_id: instance_id.clone(),
            zone: options.declared.zone.clone().unwrap_or_default(),
            pauses: pauses.clone(),
            network: network.clone(),
            faults: faults.clone(),
            files: files.clone(),
            clock: clock.clone(),
        };
        let server = answers::Server::run(opened, parts, shutdown.child());
        shutdown.spawn("task endpoint", OnError::Shutdown, server);
        let (engine, token) = (handle.clone(), shutdown.token().clone());
        shutdown.spawn("faults", OnError::Shutdown, async move {
            faults.run(engine, token).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }
    let health = Arc::<Health>::default();
    if !runtime.is_simulated() {
        health.start(runtime.clone(), pauses.clone(), options.deployment.clone(), shutdown);
    }
    let usage = Arc::<Usage>::default();
    let watcher = Watcher::new(usage.clone(), handle.clone(), runtime.clone(), pauses.clone(), clock.clone());
    if options.watches_usage {
        let (delay, token) = (options.usage_delay, shutdown.token().clone());
        shutdown.spawn("usage", OnError::Shutdown, async move {
            token.run_until_cancelled(tokio::time::sleep(delay)).await;
            watcher.run(token).await
        });
    }
    let cleanup_parts = cleanup::Parts {
        runtime: runtime.clone(),
        images: images.clone(),
        engine: handle.clone(),
        logs,
        files,
        clock: clock.clone(),
        metrics: metrics.clone(),
    };
    let cleanup = Cleanup::new(options.cleanup, cleanup_parts);
    shutdown.spawn("cleanup", OnError::Shutdown, cleanup.run(shutdown.token().clone()));
    if options.limits_tasks {
        let run = cleanup::limits::run(runtime.clone(), handle.clone(), shutdown.token().clone());
        shutdown.spawn("task limits", OnError::Shutdown, run);
    }
    let copies = conduit::Volumes::new(runtime.clone(), pauses, volumes.clone());
    if !runtime.is_simulated() {
        shutdown.spawn("volume sweep", OnError::Shutdown, copies.clone().sweep(shutdown.token().clone()));
    }
    let conduits = Conduits::new(
        handle.clone(),
        runtime.clone(),
        (channels.clone(), signer.clone()),
        copies,
        shutdown.child(),
    );
    let session = Session::new(session::Parts {
        controllers: options.controllers,
        controllers_told: remembered.controllers,
        channels,
        signer,
        inventory,
        report_delay: options.report_delay,
        ledger,
        engine: handle.clone(),
        asked: controllers,
        outbox,
        network: network.clone(),
        simulated_network: options.simulated_network,
        names,
        address: options.address,
        runtime,
        conduits,
        volumes,
        lease,
        images,
        usage,
        clock,
        entropy,
        metrics,
        presence,
        health: health.clone(),
        shutdown: shutdown.clone(),
    });
    shutdown.spawn("session", OnError::Shutdown, session.run());
    Ok(Agent { instance_id, engine: handle, health })
}

fn engine_options(options: &Options, inventory: &Inventory) -> engine::Options {
    engine::Options {
        capacity: inventory.capacity.clone(),
        stop_timeout: options.stop_timeout,
        log_spool_bytes: options.log_spool_bytes,
        file_systems: options.file_systems.clone(),
        launch_concurrency: options.launch_concurrency,
        admission_timeout: options.admission_timeout,
        resync_period: options.resync_period,
    }
}

async fn host(runtime: &dyn Runtime, entropy: &Entropy) -> Host {
    let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5), entropy.clone());
    loop {
        match runtime.host().await {
            Ok(host) => return host,
            Err(error) => tracing::warn!(error = %error, "waiting for the container runtime"),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

// === impl Options ===

impl Default for Options {
    fn default() -> Self {
        Self {
            controllers: Vec::new(),
            declared: Declared { cluster: "default".to_owned(), ..Declared::default() },
            stop_timeout: Duration::from_secs(30),
            log_spool_bytes: crate::limits::LOG_SPOOL_MIB << 20,
            file_systems: FileSystems::new(),
            launch_concurrency: 16,
            pull_concurrency: 4,
            pull_behavior: PullBehavior::Default,
            admission_timeout: Duration::from_secs(5 * 60),
            resync_period: Some(crate::limits::RESYNC_PERIOD),
            report_delay: Duration::from_millis(20),
            watches_usage: false,
            usage_delay: Duration::ZERO,
            simulated_network: None,
            cleanup: cleanup::Options::default(),
            docker: None,
            task_network_dir: None,
            address: None,
            endpoint_dir: None,
            deployment: String::new(),
            gives_files: false,
            limits_tasks: false,
            sends_logs: true,
            log_collector: None,
        }
    }
}
