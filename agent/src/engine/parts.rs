//! The settings and dependencies of the task engine.

use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::agent::v1 as wire;
use berth_types::ecs::resource::Capacity;

use crate::autonomy::Autonomy;
use crate::controllers::Controllers;
use crate::dns::Dns;
use crate::endpoint::Endpoint;
use crate::file_system::FileSystems;
use crate::health::Health;
use crate::lease::Lease;
use crate::ledger::Ledger;
use crate::logs::Logs;
use crate::metrics::Metrics;
use crate::network::{Network, SimulatedNetwork};
use crate::pause::PauseContainers;
use crate::report::Outbox;
use crate::runtime::Runtime;
use crate::task::hooks::image::Images;
use crate::task_files::TaskFiles;
use crate::volume::registry::Registry;

/// The settings of the task engine.
#[derive(Clone, Debug)]
pub struct Options {
    /// The resources that the instance offers to tasks.
    pub capacity: Capacity,
    /// The time between SIGTERM and SIGKILL, unless the task definition sets `stopTimeout`.
    pub stop_timeout: Duration,
    /// The size of the log buffer that the container runtime retains for each container in blocking log mode.
    pub log_spool_bytes: u64,
    /// The NFS export for each EFS file system id.
    pub file_systems: FileSystems,
    /// The maximum number of containers that are created and started concurrently.
    pub launch_concurrency: usize,
    /// How long a task waits for other tasks to free the resources that it needs.
    pub admission_timeout: Duration,
    /// The interval between full comparisons of the engine's state with the container runtime. `None` for a runtime
    /// that cannot miss events.
    pub resync_period: Option<Duration>,
}

/// The dependencies of the task engine.
pub struct Parts {
    pub runtime: Arc<dyn Runtime>,
    /// The agent's durable record of its manifest and task reports.
    pub ledger: Arc<Ledger>,
    /// The task reports that the agent stored on disk during its previous run.
    pub reports: Vec<wire::TaskReport>,
    /// Pulls images.
    pub images: Arc<Images>,
    /// The task metadata and credentials endpoint, if this host has one.
    pub endpoint: Option<Arc<Endpoint>>,
    /// The files that are mounted into containers, if this host can provide them.
    pub files: Option<Arc<TaskFiles>>,
    /// The pause containers, which hold the namespaces that a task's containers share.
    pub pauses: Arc<PauseContainers>,
    /// This host's copies of persistent volumes.
    pub volumes: Registry,
    /// The host's lease from the controllers. Tasks of `atMostOne` services must not run without it.
    pub lease: Arc<Lease>,
    /// The network that gives `awsvpc` tasks their IP addresses, if this host supports it.
    pub network: Option<Arc<Network>>,
    /// The stand-in for the task network and the DNS resolver on a simulated instance.
    pub simulated_network: Option<Arc<SimulatedNetwork>>,
    /// The DNS resolver for tasks, if this host has one.
    pub names: Option<Arc<Dns>>,
    /// The controller connection for calls on behalf of tasks.
    pub controllers: Arc<Controllers>,
    /// Ships container output, if log shipping is enabled.
    pub logs: Option<Arc<Logs>>,
    /// The queue of reports to send to the controller.
    pub outbox: Arc<Outbox>,
    /// The host's health checks, which are told of failed starts.
    pub health: Arc<Health>,
    /// Whether the agent may restart tasks by itself.
    pub autonomy: Arc<Autonomy>,
    /// Whether the host has restarted since the agent's previous run.
    pub has_host_restarted: bool,
    pub clock: Clock,
    /// The source of randomness for retry jitter.
    pub entropy: Entropy,
    pub metrics: Arc<Metrics>,
}
