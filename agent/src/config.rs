//! The configuration of the agent process. Flags override environment variables, which override the configuration file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use berth_process::config::NonZeroDuration;
use berth_process::region::is_well_formed;
use berth_types::ec2::network::Block;
use berth_types::ec2::network::is_unicast;
use serde::{Deserialize, Serialize};

use crate::channels::is_address;
use crate::endpoint::DNS_PORT;
use crate::file_system::FileSystems;
use crate::logs::collector;
use crate::network::{OVERLAY_PORT, TUNNEL_PORT};
use crate::reserve::Reserve;
use crate::task::hooks::image::PullBehavior;
use crate::{agent, cleanup, inventory};

mod docker_host;
mod flags;

pub use flags::Flags;

/// The container runtime to use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum RuntimeKind {
    /// Docker.
    #[default]
    Docker,
    /// Simulated containers and instances, for testing.
    Sim,
}

/// All settings of the agent process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The path of the `agent.json` that `berth init` wrote.
    pub identity: PathBuf,
    /// Controller addresses, as `HOST:PORT`.
    pub controllers: Vec<String>,
    /// The directory in which the agent stores its task records. Not needed with the simulated runtime.
    pub data_dir: PathBuf,
    /// The ECS cluster that the instance joins.
    pub cluster: String,
    /// The region of the cluster. Defaults to the installation's home region.
    pub region: Option<String>,
    /// The availability zone. Simulated instances can have several, which are assigned round-robin.
    pub zones: Vec<String>,
    /// Custom attributes of the container instance.
    pub attributes: BTreeMap<String, String>,
    /// The NFS export for each EFS file system id that task definitions use.
    pub file_systems: FileSystems,
    /// The host name to report. If empty, the system's host name is used.
    pub host_name: String,
    /// The CPU units of the instance. Detected from the host by default.
    pub cpu_units: Option<u32>,
    /// The memory of the instance. Detected from the host by default.
    pub memory_mib: Option<u32>,
    /// The total ephemeral storage for tasks. Defaults to the size of the file system that holds Docker's data.
    pub disk_mib: Option<u32>,
    /// CPU units reserved for the system.
    pub reserve_cpu_units: u32,
    /// Memory reserved for the system.
    pub reserve_memory_mib: u32,
    /// Whether the kernel keeps all tasks together out of the reserved memory.
    pub protect_host: bool,
    /// Disk space reserved for the system, images and logs.
    pub reserve_disk_mib: u32,
    /// TCP ports reserved for the system, which tasks cannot use.
    pub reserve_ports: Vec<u16>,
    /// UDP ports reserved for the system, which tasks cannot use.
    pub reserve_ports_udp: Vec<u16>,
    /// The container runtime to use.
    pub runtime: RuntimeKind,
    /// The address of the Docker daemon. If empty, the agent uses the same address as the `docker` command.
    pub docker_host: String,
    /// The Docker daemon's `--cgroup-parent`, if it differs from Docker's default.
    pub docker_cgroup_parent: Option<String>,
    /// The Docker client's configuration directory, which holds the host's registry credentials. Defaults to the
    /// directory that the `docker` command uses.
    pub docker_config: Option<PathBuf>,
    /// The number of simulated instances in this process.
    pub sim_count: usize,
    /// How long a simulated container takes to start.
    pub sim_start_latency_ms: u64,
    /// Whether each simulated instance gets a dedicated connection, task IP addresses, DNS updates and usage samples.
    pub sim_full: bool,
    /// A DNS name to watch: simulated instances count its updates in their metrics.
    pub sim_watch: Option<String>,
    /// The image pull policy.
    pub image_pull_behavior: PullBehavior,
    /// The maximum number of concurrent image pulls.
    pub pull_concurrency: usize,
    /// The maximum number of containers that are created and started concurrently.
    pub launch_concurrency: usize,
    /// The time between SIGTERM and SIGKILL, unless the task definition sets `stopTimeout`.
    pub stop_timeout: NonZeroDuration,
    /// The shell command that reboots the host. Empty if the agent must not.
    pub reboot_command: String,
    /// The size of the log buffer that the container runtime retains for each container in blocking log mode.
    pub log_spool_mib: u64,
    /// An OpenTelemetry collector that also receives container output.
    pub log_collector: Option<collector::Url>,
    /// Headers sent with every request to the log collector, such as an API key.
    pub log_collector_headers: collector::Headers,
    /// How long a task waits for other tasks to release the resources that it needs.
    pub admission_timeout: NonZeroDuration,
    /// The minimum time between two batches of status reports.
    pub report_delay: NonZeroDuration,
    /// How long a stopped container is retained.
    pub container_cleanup_wait: NonZeroDuration,
    /// The interval between cleanups of unused images.
    pub image_cleanup_interval: NonZeroDuration,
    /// How long an unused image is retained.
    pub image_minimum_age: NonZeroDuration,
    /// The maximum number of images that one cleanup removes.
    pub images_per_cleanup: usize,
    /// The disk usage, in percent, that triggers an early cleanup.
    pub disk_pressure_percent: u64,
    /// Whether the agent serves task metadata and credentials to containers at 169.254.170.2.
    pub task_endpoint: bool,
    /// Whether the `awsvpc` network mode is enabled, if the host supports it.
    pub task_network: bool,
    /// The address at which other hosts reach this host. Defaults to the stored one, or else a detected one.
    pub address: Option<Ipv4Addr>,
    /// Whether the host is behind NAT, so that hosts outside its network cannot connect to it.
    pub behind_nat: bool,
    /// The MTU of the network between the hosts. Defaults to that of the routes to them.
    pub network_mtu: Option<u32>,
    /// The CIDR blocks outside the cluster that may reach `awsvpc` tasks and Service Connect.
    pub trusted_networks: Vec<String>,
    /// The listen address for metrics and health checks.
    pub ops_listen: SocketAddr,
    /// A file to which the agent writes its bound addresses after startup.
    pub ready_file: Option<PathBuf>,
    /// The log filter, in `RUST_LOG` syntax.
    pub log: String,
    /// Whether to log in JSON, one object per line.
    pub log_json: bool,
    /// The OTLP collector that receives the agent's own traces.
    pub otlp_endpoint: Option<String>,
}

// === impl Config ===

impl Config {
    pub(crate) fn reserve(&self) -> Option<Reserve> {
        (self.protect_host && self.runtime == RuntimeKind::Docker)
            .then_some(Reserve { system_mib: self.reserve_memory_mib, declared_mib: self.memory_mib })
    }

    /// Validates the configuration and returns all errors. The result is empty if the configuration is valid.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<String> {
        let is_sim = self.runtime == RuntimeKind::Sim;
        let bad: Vec<_> = self.controllers.iter().filter(|text| !is_address(text)).cloned().collect();
        let headers = self.log_collector_headers.metadata().err();
        let docker = docker_host::resolve(&self.docker_host, env_var).err().filter(|_| !is_sim);
        let network = self.trusted_networks.iter().find_map(|text| text.parse::<Block>().err());
        let checks = [
            (
                network.is_some(),
                network.map(|error| format!("trusted-networks: {error}")).unwrap_or_default(),
            ),
            (self.identity.as_os_str().is_empty(), "identity: the path of agent.json is required".to_owned()),
            (self.controllers.is_empty(), "controllers: at least one HOST:PORT is required".to_owned()),
            (!bad.is_empty(), format!("controllers: not HOST:PORT: {}", bad.join(", "))),
            (!is_sim && self.data_dir.as_os_str().is_empty(), "data-dir: a directory is required".to_owned()),
            (!is_sim && self.zones.len() > 1, "zone: an instance can be in only one zone".to_owned()),
            (!is_sim && self.sim_count != 1, "sim-count: requires runtime sim".to_owned()),
            (!is_sim && self.sim_full, "sim-full: requires runtime sim".to_owned()),
            (!self.sim_full && self.sim_watch.is_some(), "sim-watch: requires sim-full".to_owned()),
            (
                self.address.is_some_and(|it| !is_unicast(it)),
                "address: must be one host's address".to_owned(),
            ),
            (
                self.network_mtu.is_some_and(|it| !(576..=9_000).contains(&it)),
                "network-mtu: 576 to 9000".to_owned(),
            ),
            (self.sim_count == 0, "sim-count: must be at least 1".to_owned()),
            (self.launch_concurrency == 0, "launch-concurrency: must be at least 1".to_owned()),
            (self.pull_concurrency == 0, "pull-concurrency: must be at least 1".to_owned()),
            (!(1..=100).contains(&self.disk_pressure_percent), "disk-pressure-percent: 1 to 100".to_owned()),
            (self.log_spool_mib == 0, "log-spool-mib: must be at least 1".to_owned()),
            (docker.is_some(), docker.unwrap_or_default()),
            (headers.is_some(), format!("log-collector-headers: {}", headers.unwrap_or_default())),
            (self.cluster.is_empty(), "cluster: a name is required".to_owned()),
            (
                self.region.as_deref().is_some_and(|region| !is_well_formed(region)),
                "region: must contain only lower-case letters, digits and hyphens".to_owned(),
            ),
        ];
        checks.into_iter().filter(|(is_wrong, _)| *is_wrong).map(|(_, error)| error).collect()
    }

    /// Returns the options of the agent with index `number`. A process runs several agents only with the simulated
    /// runtime.
    #[must_use]
    pub fn options(&self, number: usize) -> agent::Options {
        agent::Options {
            controllers: self.controllers.clone(),
            declared: self.declared(number),
            stop_timeout: self.stop_timeout.get(),
            reboot_command: self.reboot_command.clone(),
            log_spool_bytes: self.log_spool_mib << 20,
            file_systems: self.file_systems.clone(),
            launch_concurrency: self.launch_concurrency,
            pull_concurrency: self.pull_concurrency,
            pull_behavior: self.image_pull_behavior,
            admission_timeout: self.admission_timeout.get(),
            // A simulated runtime cannot miss an event, so the agent need not compare its state with the runtime's
            // periodically.
            resync_period: (self.runtime == RuntimeKind::Docker).then_some(crate::limits::RESYNC_PERIOD),
            report_delay: self.report_delay.get(),
            // The agent cannot enter the network namespaces of a remote Docker daemon's containers.
            task_network_dir: (self.task_network && self.is_docker_local()).then(|| self.data_dir.clone()),
            docker: (self.runtime == RuntimeKind::Docker)
                .then(|| (self.data_dir.clone(), self.docker_host.clone())),
            address: self.address,
            behind_nat: self.behind_nat,
            network_mtu: self.network_mtu,
            trusted_networks: self.trusted_networks.iter().filter_map(|text| text.parse().ok()).collect(),
            sends_logs: self.runtime == RuntimeKind::Docker,
            log_collector: self.log_collector.clone().map(|url| collector::Target {
                url,
                // Ignore invalid headers here, because `Config::validation_errors` reports them.
                headers: self.log_collector_headers.metadata().unwrap_or_default(),
            }),
            // These features need a local Docker daemon: simulated containers do not use them, and remote containers
            // cannot reach this host.
            mounts_task_files: self.is_docker_local(),
            limits_tasks: self.is_docker_local(),
            deployment: String::new(),
            endpoint_dir: (self.task_endpoint && self.is_docker_local()).then(|| self.data_dir.clone()),
            watches_usage: self.runtime == RuntimeKind::Docker || self.sim_full,
            usage_delay: crate::limits::USAGE_PERIOD.mul_f64(number as f64 / self.sim_count.max(1) as f64),
            simulated_network: None,
            cleanup: cleanup::Options {
                container_wait: self.container_cleanup_wait.get(),
                image_interval: self.image_cleanup_interval.get(),
                image_minimum_age: self.image_minimum_age.get(),
                images_per_cycle: self.images_per_cleanup,
                disk_pressure_percent: self.disk_pressure_percent,
            },
        }
    }

    fn is_docker_local(&self) -> bool {
        self.runtime == RuntimeKind::Docker && self.docker_host.starts_with("unix://")
    }

    fn declared(&self, number: usize) -> inventory::InstanceConfig {
        let zone = self.zones.get(number % self.zones.len().max(1)).cloned();
        let host_name = if self.host_name.is_empty() { system_host_name() } else { self.host_name.clone() };
        let host_name = if self.sim_count > 1 { format!("{host_name}-{number}") } else { host_name };
        inventory::InstanceConfig {
            cluster: self.cluster.clone(),
            host_name,
            zone,
            attributes: self.attributes.clone(),
            cpu_units: self.cpu_units,
            memory_mib: self.memory_mib,
            disk_mib: self.disk_mib,
            reserved_cpu_units: self.reserve_cpu_units,
            reserved_memory_mib: self.reserve_memory_mib,
            reserve: self.reserve(),
            reserved_disk_mib: self.reserve_disk_mib,
            reserved_ports: self.reserve_ports.iter().copied().collect::<BTreeSet<_>>(),
            reserved_ports_udp: self.reserve_ports_udp.iter().copied().collect(),
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        let (agent, cleanup) = (agent::Options::default(), cleanup::Options::default());
        let duration =
            |duration: Duration| NonZeroDuration::new(duration).expect("default durations are not zero");
        Self {
            identity: PathBuf::new(),
            controllers: Vec::new(),
            data_dir: PathBuf::new(),
            cluster: "default".to_owned(),
            region: None,
            zones: Vec::new(),
            attributes: BTreeMap::new(),
            file_systems: FileSystems::new(),
            host_name: String::new(),
            cpu_units: None,
            memory_mib: None,
            disk_mib: None,
            reserve_cpu_units: 0,
            reserve_memory_mib: 0,
            protect_host: false,
            reserve_disk_mib: 0,
            // The ports of SSH and Docker, and those that the ECS agent reserves.
            reserve_ports: vec![22, 2375, 2376, 51678, 51679, 51680],
            // The ports for task traffic between hosts, plain and encrypted, and for the DNS queries of tasks.
            reserve_ports_udp: vec![OVERLAY_PORT, TUNNEL_PORT, DNS_PORT],
            runtime: RuntimeKind::Docker,
            docker_host: String::new(),
            docker_cgroup_parent: None,
            docker_config: None,
            sim_count: 1,
            sim_start_latency_ms: 0,
            sim_full: false,
            sim_watch: None,
            image_pull_behavior: agent.pull_behavior,
            pull_concurrency: agent.pull_concurrency,
            launch_concurrency: agent.launch_concurrency,
            stop_timeout: duration(agent.stop_timeout),
            reboot_command: String::new(),
            log_spool_mib: crate::limits::LOG_SPOOL_MIB,
            log_collector: None,
            log_collector_headers: collector::Headers::default(),
            admission_timeout: duration(agent.admission_timeout),
            report_delay: duration(agent.report_delay),
            container_cleanup_wait: duration(cleanup.container_wait),
            image_cleanup_interval: duration(cleanup.image_interval),
            image_minimum_age: duration(cleanup.image_minimum_age),
            images_per_cleanup: cleanup.images_per_cycle,
            disk_pressure_percent: cleanup.disk_pressure_percent,
            task_endpoint: true,
            task_network: true,
            address: None,
            behind_nat: false,
            network_mtu: None,
            trusted_networks: Vec::new(),
            ops_listen: SocketAddr::from(([127, 0, 0, 1], 7411)),
            ready_file: None,
            log: "info".to_owned(),
            log_json: false,
            otlp_endpoint: None,
        }
    }
}

fn system_host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .map(|name| name.trim().to_owned())
        .unwrap_or_default()
}

/// Reads an environment variable that belongs to another tool, such as `DOCKER_HOST`.
fn env_var(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_configuration_errors_are_reported_at_once() {
        let config =
            Config { controllers: vec!["nowhere".to_owned()], launch_concurrency: 0, ..Config::default() };
        let errors = config.validation_errors().join("\n");
        for name in ["identity", "not HOST:PORT: nowhere", "data-dir", "launch-concurrency"] {
            assert!(errors.contains(name), "{name} is missing in {errors}");
        }
    }

    #[test]
    fn an_impossible_address_or_mtu_is_rejected() {
        let config =
            Config { address: Some(Ipv4Addr::UNSPECIFIED), network_mtu: Some(14), ..Config::default() };
        let errors = config.validation_errors().join("\n");
        assert!(errors.contains("address: must") && errors.contains("network-mtu"), "{errors}");
    }

    #[test]
    fn simulated_instances_are_assigned_to_zones_round_robin() {
        let zones = ["a", "b"].map(str::to_owned).to_vec();
        let config = Config { runtime: RuntimeKind::Sim, zones, sim_count: 3, ..Config::default() };
        let zones: Vec<_> = (0..3).filter_map(|number| config.options(number).declared.zone).collect();
        assert_eq!(zones, ["a", "b", "a"]);
    }

    #[test]
    fn the_default_configuration_can_be_serialised() {
        let text = toml_of(&Config::default());
        assert!(text.contains("stop_timeout"), "{text}");
    }

    fn toml_of(config: &Config) -> String {
        serde_json::to_string(config).expect("the configuration contains only serialisable values")
    }
}
