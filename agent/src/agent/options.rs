//! The settings of one agent.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use berth_types::ec2::network::Block;

use crate::file_system::FileSystems;
use crate::inventory::InstanceConfig;
use crate::network::SimulatedNetwork;
use crate::task::hooks::image::PullBehavior;
use crate::{cleanup, logs};

/// The settings of an agent.
#[derive(Clone, Debug)]
pub struct Options {
    /// Controller addresses, as `host:port`.
    pub controllers: Vec<String>,
    /// The instance properties that the operator configured, such as its cluster, zone and capacity.
    pub declared: InstanceConfig,
    /// The time between SIGTERM and SIGKILL, unless the task definition sets `stopTimeout`.
    pub stop_timeout: Duration,
    /// The size of the log buffer that the container runtime retains for each container in blocking log mode.
    pub log_spool_bytes: u64,
    /// The NFS export for each EFS file system id.
    pub file_systems: FileSystems,
    /// The maximum number of containers that are created and started concurrently.
    pub launch_concurrency: usize,
    /// The maximum number of concurrent image pulls.
    pub pull_concurrency: usize,
    /// The image pull policy.
    pub pull_behavior: PullBehavior,
    /// How long a task waits for other tasks to release the resources that it needs.
    pub admission_timeout: Duration,
    /// The interval between full comparisons of the agent's state with the container runtime. `None` disables them.
    pub resync_period: Option<Duration>,
    /// The minimum time between two batches of status reports.
    pub report_delay: Duration,
    /// Whether the agent samples the resource usage of containers.
    pub watches_usage: bool,
    /// The delay before the first resource usage sample. Simulated instances all start together, so this delay spreads
    /// out their samples, as on real hosts.
    pub usage_delay: Duration,
    /// The stand-in for the task network and the DNS resolver on a simulated instance.
    pub simulated_network: Option<Arc<SimulatedNetwork>>,
    /// The settings for removing stopped containers and unused images.
    pub cleanup: cleanup::Options,
    /// The agent's data directory and Docker's address. `None` if containers are simulated.
    pub docker: Option<(PathBuf, String)>,
    /// The directory where the task network stores its key. `None` disables the `awsvpc` network mode.
    pub task_network_dir: Option<PathBuf>,
    /// The address at which other hosts reach this host. `None` means the stored one, or else a detected one.
    pub address: Option<Ipv4Addr>,
    /// Whether the host is behind NAT.
    pub behind_nat: bool,
    /// The command that reboots the host. Empty if the agent must not.
    pub reboot_command: String,
    /// The MTU of the network between the hosts. `None` means that of the routes to them.
    pub network_mtu: Option<u32>,
    /// The networks outside the cluster that may reach tasks and Service Connect.
    pub trusted_networks: Vec<Block>,
    /// The directory where the task metadata endpoint stores its key. `None` disables the endpoint.
    pub endpoint_dir: Option<PathBuf>,
    /// Identifies the installation and region. If two agents on one host have different values here, they serve
    /// different DNS names to their tasks.
    pub deployment: String,
    /// Whether the agent can mount files into containers, which requires Docker to run on this host.
    pub mounts_task_files: bool,
    /// Whether the agent can enforce task-level resource limits, which requires Docker to run on this host.
    pub limits_tasks: bool,
    /// Whether container output is sent to the controllers if the container definition requests it. Simulated
    /// containers have no output.
    pub sends_logs: bool,
    /// An OpenTelemetry collector that also receives container output.
    pub log_collector: Option<logs::collector::Target>,
}

// === impl Options ===

impl Default for Options {
    fn default() -> Self {
        Self {
            controllers: Vec::new(),
            declared: InstanceConfig { cluster: "default".to_owned(), ..InstanceConfig::default() },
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
            behind_nat: false,
            reboot_command: String::new(),
            network_mtu: None,
            trusted_networks: Vec::new(),
            endpoint_dir: None,
            deployment: String::new(),
            mounts_task_files: false,
            limits_tasks: false,
            sends_logs: true,
            log_collector: None,
        }
    }
}
