//! What an engine is configured with and built from.

use std::sync::Arc;
use std::time::Duration;

use berth_model::ecs::resource::Capacity;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::agent::v1 as wire;

use crate::controllers::Controllers;
use crate::endpoint::Endpoint;
use crate::file_system::FileSystems;
use crate::lease::Lease;
use crate::ledger::Ledger;
use crate::logs::Logs;
use crate::metrics::Metrics;
use crate::names::Names;
use crate::network::{Network, SimulatedNetwork};
use crate::pause::Pauses;
use crate::report::Outbox;
use crate::runtime::Runtime;
use crate::task::hooks::image::Images;
use crate::task_files::TaskFiles;
use crate::volume::registry::Registry;

/// How an engine behaves.
#[derive(Clone, Debug)]
pub struct Options {
    /// What the instance offers to tasks.
    pub capacity: Capacity,
    /// Between SIGTERM and SIGKILL when the task definition does not say.
    pub stop_timeout: Duration,
    /// What the runtime keeps of the log of a container in blocking mode.
    pub log_spool_bytes: u64,
    /// Where the file systems of the network are.
    pub file_systems: FileSystems,
    /// Containers that are created and started at a time.
    pub launch_concurrency: usize,
    /// How long a task waits for resources that others still hold.
    pub admission_timeout: Duration,
    /// How often everything is compared with the runtime; never, when the runtime cannot miss an event.
    pub resync_period: Option<Duration>,
}

/// What an engine works with.
pub struct Parts {
    /// What runs the containers.
    pub runtime: Arc<dyn Runtime>,
    /// What is remembered.
    pub ledger: Arc<Ledger>,
    /// What is remembered of tasks.
    pub reports: Vec<wire::TaskReport>,
    /// What brings images.
    pub images: Arc<Images>,
    /// What containers may ask, where that is possible.
    pub endpoint: Option<Arc<Endpoint>>,
    /// Where files for containers are, where that is possible.
    pub files: Option<Arc<TaskFiles>>,
    /// What holds the namespaces that containers of a task share.
    pub pauses: Arc<Pauses>,
    /// This host's copies of persistent volumes.
    pub volumes: Registry,
    /// The lease that fenced tasks need.
    pub lease: Arc<Lease>,
    /// What gives tasks addresses of their own, where that is possible.
    pub network: Option<Arc<Network>>,
    /// What replaces the task network and the resolver on a simulated instance.
    pub simulated_network: Option<Arc<SimulatedNetwork>>,
    /// What answers tasks that ask for names, where that is possible.
    pub names: Option<Arc<Names>>,
    /// Who is asked on behalf of tasks.
    pub controllers: Arc<Controllers>,
    /// Who sends what containers write, where that is possible.
    pub logs: Option<Arc<Logs>>,
    /// Where reports go.
    pub outbox: Arc<Outbox>,
    /// The present.
    pub clock: Clock,
    /// Jitter of retries.
    pub entropy: Entropy,
    /// What is counted.
    pub metrics: Arc<Metrics>,
}
