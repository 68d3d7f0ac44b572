//! Assembles and starts one agent: its on-disk task ledger, task engine, controller session and cleanup loop.
//!
//! A process runs one agent, or thousands with the simulated runtime. All external dependencies are injected through
//! [`Setup`], so a simulation runs the same agent code with its own network, clock and container runtime.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::token::Signer;
use berth_types::ec2::network::{TASK_ENI, VPC_CAPABILITY};
use berth_types::ecs::isolation::{SANDBOX, SHARED};
use berth_types::ecs::task_definition::{CPU_LIMITS, DOCKER_OPTIONS, SECRET_FILES};

use crate::autonomy::Autonomy;
use crate::channels::Channels;
use crate::cleanup::{self, Cleanup};
use crate::controllers::Controllers;
use crate::definition::Interner;
use crate::dns::Dns;
use crate::engine::{self, Engine};
use crate::exec_stream::{self, ExecStreams};
use crate::fault::{self, Faults};
use crate::health::Health;
use crate::inventory::Inventory;
use crate::lease::{GuardConfig, Lease};
use crate::ledger::{self, Ledger, Store};
use crate::logs::{self, Logs};
use crate::metrics::Metrics;
use crate::monitor::Monitor;
use crate::network::Network;
use crate::pause::PauseContainers;
use crate::report::Outbox;
use crate::runtime::{Host, Runtime};
use crate::session::{self, Session};
use crate::session_counter::SessionCounter;
use crate::system::System;
use crate::task::hooks::image::Images;
use crate::task::hooks::secrets;
use crate::task_files::TaskFiles;
use crate::usage::{Sampler, Usage};
use crate::volume::{self, registry::Registry};
use crate::{boot, endpoint, firelens, metadata_server, pull};

mod alone;
mod options;

pub use options::Options;

/// Creates the container runtime, given the container instance id.
pub type MakeRuntime = Box<dyn FnOnce(&str) -> Arc<dyn Runtime> + Send>;

/// The settings and dependencies of an agent.
pub struct Setup {
    pub options: Options,
    /// The storage backend of the agent's task ledger.
    pub store: Box<dyn Store>,
    /// Creates the container runtime.
    pub runtime: MakeRuntime,
    /// The connections to the controllers.
    pub channels: Arc<Channels>,
    /// Signs the agent's requests to the controllers.
    pub signer: Signer,
    /// The cache of task definitions that all agents in the process share.
    pub interner: Arc<Interner>,
    pub clock: Clock,
    /// The source of randomness.
    pub entropy: Entropy,
    pub metrics: Arc<Metrics>,
    /// Counts the open controller sessions of the process.
    pub session_counter: Arc<SessionCounter>,
}

/// A running agent.
#[derive(Clone)]
pub struct Agent {
    /// The container instance id, which never changes.
    pub instance_id: String,
    /// A handle to the agent's task engine.
    pub engine: engine::Handle,
    /// The results of the agent's host health checks.
    pub health: Arc<Health>,
    /// The task network, if this host has one.
    pub network: Option<Arc<Network>>,
    pub(crate) system: Arc<System>,
    pub(crate) runtime: Arc<dyn Runtime>,
}

/// Starts an agent, which adopts the running containers and then maintains a session with a controller. Waits
/// indefinitely for the container runtime to become available. The agent stops on shutdown, but its containers keep
/// running.
pub async fn start(setup: Setup, shutdown: &Shutdown) -> Result<Agent, ledger::Error> {
    let Setup {
        options,
        store,
        runtime,
        channels,
        signer,
        interner,
        clock,
        entropy,
        metrics,
        session_counter,
    } = setup;
    let (ledger, remembered) = Ledger::open(store, interner, &entropy).await?;
    let ledger = Arc::new(ledger);
    let instance_id = ledger.instance_id().to_owned();
    let signer = signer.with_proof(ledger.proof());
    let runtime = runtime(&instance_id);
    let detected = host(&*runtime, &entropy).await;
    let mut host = detected.clone();
    let opened = match &options.endpoint_dir {
        Some(dir) => endpoint::open(dir, &instance_id, &entropy).await,
        None => None,
    };
    host.capabilities.extend(secrets::CAPABILITIES.map(str::to_owned));
    host.capabilities.extend(logs::CAPABILITIES.map(str::to_owned));
    host.capabilities
        .extend([DOCKER_OPTIONS, CPU_LIMITS, berth_proto::convention::IMAGE_CHECKS].map(str::to_owned));
    host.log_drivers.push(logs::DRIVER.to_owned());
    if opened.is_some() {
        host.capabilities.extend(endpoint::CAPABILITIES.map(str::to_owned));
    }
    let files = options.mounts_task_files.then(|| TaskFiles::open(&instance_id)).flatten();
    let data_dir = options.docker.as_ref().map(|(dir, _)| dir.clone());
    let monitor = Monitor::start(&runtime, data_dir.as_deref(), (&clock, &entropy), shutdown);
    let files = files.map(|files| Arc::new(files.with_disk(data_dir.as_deref())));
    if files.is_some() {
        host.capabilities.extend([berth_types::archive::CAPABILITY, SECRET_FILES].map(str::to_owned));
        host.capabilities.extend(firelens::CAPABILITIES.map(str::to_owned));
        host.log_drivers.push(firelens::DRIVER.to_owned());
    }
    let names = options.endpoint_dir.as_ref().filter(|_| opened.is_some());
    let names = names.map(|folder| Dns::open(folder, &options.deployment));
    let pauses = PauseContainers::new(runtime.clone(), &instance_id);
    if let Some(names) = &names {
        names.start(shutdown);
        pauses.set_resolver(names.clone());
    }
    let network = match &options.task_network_dir {
        Some(dir) => Network::open(dir, options.network_mtu, pauses.clone(), shutdown).await,
        None => None,
    };
    if let Some((network, names)) = network.as_ref().zip(names.as_ref()) {
        network.follow_aliases(&names.table());
        network.announce_tasks_to(names.clone());
    }
    if let Some(network) = &network {
        host.capabilities.extend(network.has_ipv6().then(|| berth_types::ec2::ipv6::CAPABILITY.to_owned()));
        network.trust(&options.trusted_networks);
        host.capabilities.extend([TASK_ENI, VPC_CAPABILITY, SHARED].map(str::to_owned));
        host.capabilities.push(berth_types::ecs::host_port::CAPABILITY.to_owned());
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
    let guarded = |(dir, docker_host): (PathBuf, _)| GuardConfig {
        file: dir.join("lease"),
        docker_host,
        instance_id: instance_id.clone(),
    };
    let lease = Arc::new(Lease::new(options.docker.clone().map(guarded)));
    let stateful =
        [berth_types::volume::CAPABILITY, berth_types::ecs::lease::CAPABILITY, volume::LAUNCH_CAPABILITY];
    host.capabilities.extend(stateful.map(str::to_owned));
    host.capabilities.push(berth_types::ecs::room::STANDBY_CAPABILITY.to_owned());
    host.capabilities
        .extend((!runtime.is_simulated()).then(|| berth_types::volume::BACKUP_CAPABILITY.to_owned()));
    let mut inventory = Inventory { detected, ..Inventory::new(&options.declared, &host) };
    inventory.measure_memory(&options.declared, &*runtime, data_dir.as_deref(), &ledger.manifest());
    let images = Images::new(
        options.pull_behavior,
        options.pull_concurrency,
        runtime.clone(),
        ledger.clone(),
        clock.clone(),
        remembered.images,
    );
    images.set_registry(pull::Registry {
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
        stored_progress: remembered.logs,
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
    let health = Arc::<Health>::default();
    let autonomy = Autonomy::open(data_dir.as_deref());
    if data_dir.is_some() {
        alone::start(autonomy.clone(), network.clone(), ledger.clone(), shutdown);
    }
    let engine_parts = engine::Parts {
        autonomy: autonomy.clone(),
        health: health.clone(),
        has_host_restarted: data_dir.as_deref().is_some_and(boot::is_new),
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
    if let Some(dir) = &data_dir {
        boot::record(dir);
    }
    if let Some(network) = &network {
        network.start(shutdown);
    }
    if let Some(logs) = &logs {
        logs.resume().await;
    }
    if let Some(opened) = opened {
        let parts = metadata_server::Parts {
            engine: handle.clone(),
            runtime: runtime.clone(),
            controllers: controllers.clone(),
            instance_id: instance_id.clone(),
            zone: options.declared.zone.clone().unwrap_or_default(),
            pauses: pauses.clone(),
            network: network.clone(),
            trusted_networks: options.trusted_networks.clone(),
            faults: faults.clone(),
            files: files.clone(),
            clock: clock.clone(),
        };
        let server = metadata_server::Server::run(opened, parts, shutdown.child());
        shutdown.spawn("task endpoint", OnError::Shutdown, server);
        let (engine, token) = (handle.clone(), shutdown.token().clone());
        shutdown.spawn("faults", OnError::Shutdown, async move {
            faults.run(engine, token).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }
    if !runtime.is_simulated() {
        health.start(runtime.clone(), pauses.clone(), options.deployment.clone(), shutdown);
        let storage = (data_dir.clone(), ledger.clone());
        health.start_fault_checks(runtime.clone(), pauses.clone(), storage, shutdown);
    }
    if let Some(network) = &network {
        network.start_probes(health.clone(), shutdown);
    }
    let usage = Arc::<Usage>::default();
    let watcher =
        Sampler::new(usage.clone(), handle.clone(), runtime.clone(), pauses.clone(), clock.clone(), data_dir);
    if options.watches_usage {
        let (delay, metrics, token) = (options.usage_delay, metrics.clone(), shutdown.token().clone());
        shutdown.spawn("usage", OnError::Shutdown, async move {
            token.run_until_cancelled(tokio::time::sleep(delay)).await;
            watcher.run(&metrics, token).await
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
    let data_dir = options.docker.as_ref().map(|(dir, _)| dir.clone());
    let identity = session::Identity::open(data_dir.as_deref(), clock.clone());
    let disks = cleanup::report::Disks { parts: cleanup_parts.clone(), volumes: volumes.clone(), data_dir };
    let cleanup = Cleanup::new(options.cleanup, cleanup_parts);
    shutdown.spawn("cleanup", OnError::Shutdown, cleanup.run(shutdown.token().clone()));
    if options.limits_tasks {
        let run = cleanup::limits::run(runtime.clone(), handle.clone(), shutdown.token().clone());
        shutdown.spawn("task limits", OnError::Shutdown, run);
    }
    let (guarded, engine, token) = (runtime.clone(), handle.clone(), shutdown.token().clone());
    shutdown.spawn("eviction", OnError::Shutdown, async move {
        token.run_until_cancelled(guarded.evict_leaks(&engine)).await;
        token.cancelled().await;
        Ok::<(), std::convert::Infallible>(())
    });
    let copies = exec_stream::Volumes::new(runtime.clone(), pauses, volumes.clone());
    if !runtime.is_simulated() {
        shutdown.spawn("volume sweep", OnError::Shutdown, copies.clone().sweep(shutdown.token().clone()));
    }
    let exec_streams = ExecStreams::new(
        handle.clone(),
        runtime.clone(),
        (channels.clone(), signer.clone()),
        copies,
        shutdown.child(),
    );
    let system =
        if runtime.is_simulated() { Arc::default() } else { System::start(options.reboot_command, shutdown) };
    let session = Session::new(session::Parts {
        controllers: options.controllers,
        learned_controllers: remembered.controllers,
        channels,
        signer,
        inventory,
        report_delay: options.report_delay,
        ledger,
        engine: handle.clone(),
        task_controllers: controllers,
        outbox,
        network: network.clone(),
        simulated_network: options.simulated_network,
        names,
        address: session::HostAddress::open(
            options.address,
            options.docker.as_ref().map(|(dir, _)| dir.as_path()),
        ),
        identity,
        autonomy,
        behind_nat: options.behind_nat,
        system: system.clone(),
        runtime: runtime.clone(),
        exec_streams,
        disks,
        volumes,
        lease,
        images,
        usage,
        monitor,
        clock,
        entropy,
        metrics,
        session_counter,
        health: health.clone(),
        shutdown: shutdown.clone(),
    });
    shutdown.spawn("session", OnError::Shutdown, session.run());
    Ok(Agent { instance_id, engine: handle, health, network, system, runtime })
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
