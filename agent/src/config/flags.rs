//! The agent's command-line flags and environment variables.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use berth_process::config::NonZeroDuration;
use clap::Parser;

use super::{Config, RuntimeKind, docker_host, env_var};
use crate::file_system::FileSystem;
use crate::logs::collector;
use crate::task::hooks::image::PullBehavior;

/// Runs the containers of one host for a Berth cluster.
#[derive(Debug, Default, Parser)]
#[command(name = "berth-agent", version = berth_process::version::long())]
pub struct Flags {
    /// TOML configuration file; environment variables and flags override it.
    #[arg(long, env = "BERTH_AGENT_CONFIG")]
    pub config: Option<PathBuf>,
    /// Validate the configuration, including unknown keys, and exit.
    #[arg(long)]
    pub check_config: bool,
    /// Print the effective configuration and exit.
    #[arg(long)]
    pub print_config: bool,
    /// Path to the `agent.json` from `berth init`.
    #[arg(long, env = "BERTH_AGENT_IDENTITY")]
    identity: Option<PathBuf>,
    /// Controller addresses; the agent connects to any one of them.
    #[arg(long, env = "BERTH_AGENT_CONTROLLERS", value_name = "HOST:PORT,...", value_delimiter = ',')]
    controllers: Option<Vec<String>>,
    /// Directory for the agent's state.
    #[arg(long, env = "BERTH_AGENT_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Cluster that the instance joins [default: default].
    #[arg(long, env = "BERTH_AGENT_CLUSTER")]
    cluster: Option<String>,
    /// Region of the cluster [default: the home region].
    #[arg(long, env = "BERTH_AGENT_REGION")]
    region: Option<String>,
    /// Availability zone; simulated instances can be spread over several.
    #[arg(long = "zone", env = "BERTH_AGENT_ZONE", value_delimiter = ',')]
    zones: Option<Vec<String>>,
    /// Custom attribute; may be repeated.
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
    /// JSON object with more attributes, as `berth join --attribute` writes it. Its values override those of --attribute.
    #[arg(long, value_name = "FILE", value_parser = read_attributes)]
    attributes_file: Option<BTreeMap<String, String>>,
    /// Map an EFS file system ID to an NFS export; may be repeated. Accepts mount.nfs options, and `protected` to
    /// declare that the connection is already encrypted.
    #[arg(long = "file-system", value_name = "ID=SERVER:/PATH[,OPTION...]", value_parser = parse_file_system)]
    file_systems: Vec<(String, FileSystem)>,
    /// Host name to report [default: the system's].
    #[arg(long, env = "BERTH_AGENT_HOST_NAME")]
    host_name: Option<String>,
    /// CPU units of the instance [default: 1024 per core].
    #[arg(long, env = "BERTH_AGENT_CPU_UNITS")]
    cpu_units: Option<u32>,
    /// Memory of the instance [default: the host's].
    #[arg(long, env = "BERTH_AGENT_MEMORY_MIB")]
    memory_mib: Option<u32>,
    /// Total ephemeral storage for tasks [default: the size of Docker's file system].
    #[arg(long, env = "BERTH_AGENT_DISK_MIB")]
    disk_mib: Option<u32>,
    /// CPU units reserved for the system [default: 0].
    #[arg(long, env = "BERTH_AGENT_RESERVE_CPU_UNITS")]
    reserve_cpu_units: Option<u32>,
    /// Memory reserved for the system [default: 0; with --protect-host, what the agent measures].
    #[arg(long, env = "BERTH_AGENT_RESERVE_MEMORY_MIB")]
    reserve_memory_mib: Option<u32>,
    /// Keep all tasks together out of the reserved memory, and limit their processes. `berth join` turns it on [default: false].
    #[arg(long, env = "BERTH_AGENT_PROTECT_HOST", action = clap::ArgAction::Set)]
    protect_host: Option<bool>,
    /// Disk space reserved for the system, images and logs [default: 0].
    #[arg(long, env = "BERTH_AGENT_RESERVE_DISK_MIB")]
    reserve_disk_mib: Option<u32>,
    /// TCP ports that tasks cannot use [default: 22,2375,2376,51678,51679,51680].
    #[arg(long, env = "BERTH_AGENT_RESERVE_PORTS", value_delimiter = ',')]
    reserve_ports: Option<Vec<u16>>,
    /// UDP ports that tasks cannot use [default: 4789,7412,51680].
    #[arg(long, env = "BERTH_AGENT_RESERVE_PORTS_UDP", value_delimiter = ',')]
    reserve_ports_udp: Option<Vec<u16>>,
    /// Container runtime [default: docker].
    #[arg(long, env = "BERTH_AGENT_RUNTIME")]
    runtime: Option<RuntimeKind>,
    /// Address of Docker [default: $DOCKER_HOST, or unix:///var/run/docker.sock].
    #[arg(long, env = "BERTH_AGENT_DOCKER_HOST")]
    docker_host: Option<String>,
    /// The Docker daemon's --cgroup-parent, under which task cgroups are created [default: Docker's default].
    #[arg(long, env = "BERTH_AGENT_DOCKER_CGROUP_PARENT", value_name = "PATH|SLICE")]
    docker_cgroup_parent: Option<String>,
    /// Docker client configuration directory, with the registry logins and credential helpers for image pulls [default:
    /// $DOCKER_CONFIG, then ~/.docker].
    #[arg(long, env = "BERTH_AGENT_DOCKER_CONFIG", value_name = "DIR")]
    docker_config: Option<PathBuf>,
    /// Simulated instances in this process [default: 1].
    #[arg(long, env = "BERTH_AGENT_SIM_COUNT")]
    sim_count: Option<usize>,
    /// Start time of a simulated container [default: 0].
    #[arg(long, env = "BERTH_AGENT_SIM_START_LATENCY_MS")]
    sim_start_latency_ms: Option<u64>,
    /// Give simulated instances a connection each, task addresses, DNS updates and usage samples.
    #[arg(long, env = "BERTH_AGENT_SIM_FULL")]
    sim_full: bool,
    /// DNS name whose updates the simulated instances count in /metrics.
    #[arg(long, env = "BERTH_AGENT_SIM_WATCH", value_name = "NAME")]
    sim_watch: Option<String>,
    /// Image pull policy [default: default].
    #[arg(long, env = "BERTH_AGENT_IMAGE_PULL_BEHAVIOR")]
    image_pull_behavior: Option<PullBehavior>,
    /// Maximum concurrent image pulls [default: 4].
    #[arg(long, env = "BERTH_AGENT_PULL_CONCURRENCY")]
    pull_concurrency: Option<usize>,
    /// Maximum concurrent container starts [default: 16].
    #[arg(long, env = "BERTH_AGENT_LAUNCH_CONCURRENCY")]
    launch_concurrency: Option<usize>,
    /// Time between SIGTERM and SIGKILL, unless the task definition sets stopTimeout [default: 30s].
    #[arg(long, env = "BERTH_AGENT_STOP_TIMEOUT")]
    stop_timeout: Option<NonZeroDuration>,
    /// Shell command that reboots the host for `berth reboot`. The systemd unit sets it [default: none].
    #[arg(long, env = "BERTH_AGENT_REBOOT_COMMAND", value_name = "COMMAND")]
    reboot_command: Option<String>,
    /// Log buffer per container in blocking mode; the container is paused when it is a quarter full [default: 1024].
    #[arg(long, env = "BERTH_AGENT_LOG_SPOOL_MIB")]
    log_spool_mib: Option<u64>,
    /// Also send `awslogs` output to this OTLP/gRPC collector, such as `http://127.0.0.1:4317`. Set request headers in
    /// BERTH_AGENT_LOG_COLLECTOR_HEADERS (`api-key=...,...`). For the agent's traces, see --otlp-endpoint.
    #[arg(long, env = "BERTH_AGENT_LOG_COLLECTOR", value_name = "URL")]
    log_collector: Option<collector::Url>,
    /// Not a flag, because any user of the host can read a process's arguments.
    #[arg(skip = collector::Headers::from_env("BERTH_AGENT_LOG_COLLECTOR_HEADERS"))]
    log_collector_headers: Option<collector::Headers>,
    /// How long a task waits for other tasks to release resources [default: 5m].
    #[arg(long, env = "BERTH_AGENT_ADMISSION_TIMEOUT")]
    admission_timeout: Option<NonZeroDuration>,
    /// Minimum time between batches of status reports [default: 20ms].
    #[arg(long, env = "BERTH_AGENT_REPORT_DELAY")]
    report_delay: Option<NonZeroDuration>,
    /// Time before a stopped container is removed [default: 3h].
    #[arg(long, env = "BERTH_AGENT_CONTAINER_CLEANUP_WAIT")]
    container_cleanup_wait: Option<NonZeroDuration>,
    /// Interval between cleanups of unused images [default: 30m].
    #[arg(long, env = "BERTH_AGENT_IMAGE_CLEANUP_INTERVAL")]
    image_cleanup_interval: Option<NonZeroDuration>,
    /// Minimum age of an unused image before it is removed [default: 1h].
    #[arg(long, env = "BERTH_AGENT_IMAGE_MINIMUM_AGE")]
    image_minimum_age: Option<NonZeroDuration>,
    /// Maximum images removed per cleanup, unless the disk is filling up [default: 5].
    #[arg(long, env = "BERTH_AGENT_IMAGES_PER_CLEANUP")]
    images_per_cleanup: Option<usize>,
    /// Disk usage that triggers an early cleanup; 15 less with under 8 GiB left [default: 85].
    #[arg(long, env = "BERTH_AGENT_DISK_PRESSURE_PERCENT")]
    disk_pressure_percent: Option<u64>,
    /// Serve task metadata and credentials at 169.254.170.2 [default: true].
    #[arg(long, env = "BERTH_AGENT_TASK_ENDPOINT", action = clap::ArgAction::Set)]
    task_endpoint: Option<bool>,
    /// Enable the awsvpc network mode [default: true].
    #[arg(long, env = "BERTH_AGENT_TASK_NETWORK", action = clap::ArgAction::Set)]
    task_network: Option<bool>,
    /// Address at which other hosts reach this one; it is stored [default: the stored one, or else the source address
    /// of the route to a controller].
    #[arg(long, env = "BERTH_AGENT_ADDRESS", value_name = "IPV4")]
    address: Option<Ipv4Addr>,
    /// Hosts outside this one's network cannot connect to it. Needs --task-network-encryption on the controllers.
    #[arg(long, env = "BERTH_AGENT_BEHIND_NAT")]
    behind_nat: bool,
    /// MTU of the network between the hosts [default: that of the routes to them, at most 1500].
    #[arg(long, env = "BERTH_AGENT_NETWORK_MTU", value_name = "BYTES")]
    network_mtu: Option<u32>,
    /// Networks outside the cluster that may reach awsvpc tasks and Service Connect through this host.
    #[arg(long, env = "BERTH_AGENT_TRUSTED_NETWORKS", value_name = "CIDR", value_delimiter = ',')]
    trusted_networks: Option<Vec<String>>,
    /// Remove the awsvpc network configuration from this host and exit. Stop the agent first.
    #[arg(long)]
    pub remove_task_network: bool,
    /// Listen address for /metrics, /healthz and /readyz [default: 127.0.0.1:7411].
    #[arg(long, env = "BERTH_AGENT_OPS_LISTEN")]
    ops_listen: Option<SocketAddr>,
    /// Write the bound addresses to this file as JSON after startup.
    #[arg(long, env = "BERTH_AGENT_READY_FILE")]
    ready_file: Option<PathBuf>,
    /// Log filter, in RUST_LOG syntax [default: info].
    #[arg(long, env = "BERTH_LOG")]
    log: Option<String>,
    /// Log in JSON, one object per line.
    #[arg(long, env = "BERTH_LOG_JSON")]
    log_json: bool,
    /// Send traces to this OTLP/gRPC collector, such as `http://127.0.0.1:4317`.
    #[arg(long, env = "BERTH_OTLP_ENDPOINT")]
    otlp_endpoint: Option<String>,
}

/// Overrides each named field of the configuration with its flag, if the flag was given.
macro_rules! over {
    ($config:ident, $flags:ident: $($name:ident),* $(,)?) => {
        $(if let Some(value) = $flags.$name { $config.$name = value; })*
    };
}

// === impl Flags ===

impl Flags {
    /// Returns `config` with these flags applied on top of it.
    #[must_use]
    pub fn apply_to(self, mut config: Config) -> Config {
        let flags = self;
        over!(config, flags: identity, controllers, data_dir, cluster, zones, host_name);
        over!(config, flags: reserve_cpu_units, reserve_memory_mib, reserve_disk_mib, protect_host);
        over!(config, flags: reserve_ports, reserve_ports_udp, trusted_networks);
        over!(config, flags: runtime, docker_host, sim_count, sim_start_latency_ms);
        over!(config, flags: image_pull_behavior, pull_concurrency, launch_concurrency, stop_timeout, admission_timeout);
        over!(config, flags: log_spool_mib, log_collector_headers, reboot_command);
        over!(config, flags: report_delay, container_cleanup_wait, image_cleanup_interval, image_minimum_age);
        over!(config, flags: images_per_cleanup, disk_pressure_percent, task_endpoint, task_network, ops_listen, log);
        config.sim_full |= flags.sim_full;
        config.sim_watch = flags.sim_watch.or(config.sim_watch);
        config.region = flags.region.or(config.region);
        config.address = flags.address.or(config.address);
        config.behind_nat |= flags.behind_nat;
        config.network_mtu = flags.network_mtu.or(config.network_mtu);
        config.docker_cgroup_parent = flags.docker_cgroup_parent.or(config.docker_cgroup_parent);
        config.docker_config = flags.docker_config.or(config.docker_config);
        config.cpu_units = flags.cpu_units.or(config.cpu_units);
        config.memory_mib = flags.memory_mib.or(config.memory_mib);
        config.disk_mib = flags.disk_mib.or(config.disk_mib);
        config.log_collector = flags.log_collector.or(config.log_collector);
        config.ready_file = flags.ready_file.or(config.ready_file);
        config.otlp_endpoint = flags.otlp_endpoint.or(config.otlp_endpoint);
        config.log_json = config.log_json || flags.log_json;
        config.attributes.extend(flags.attributes);
        config.attributes.extend(flags.attributes_file.unwrap_or_default());
        config.file_systems.extend(flags.file_systems);
        // An invalid address is left unchanged, and `Config::validation_errors` reports it.
        if let Ok(address) = docker_host::resolve(&config.docker_host, env_var) {
            config.docker_host = address;
        }
        config
    }
}

fn parse_attribute(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

fn read_attributes(path: &str) -> Result<BTreeMap<String, String>, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    serde_json::from_str(&text).map_err(|error| error.to_string())
}

fn parse_file_system(text: &str) -> Result<(String, FileSystem), String> {
    let (id, place) = parse_attribute(text).map_err(|_| "expected ID=SERVER:/PATH[,OPTION...]".to_owned())?;
    Ok((id, place.parse()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_the_file_and_attributes_are_merged() {
        let config = Config { cluster: "file".to_owned(), pull_concurrency: 9, ..Config::default() };
        let args =
            ["berth-agent", "--cluster", "flag", "--attribute", "disk=ssd", "--controllers", "a:1,b:2"];
        let config = Flags::parse_from(args).apply_to(config);
        assert_eq!((config.cluster.as_str(), config.pull_concurrency), ("flag", 9));
        assert_eq!(config.attributes["disk"], "ssd");
        assert_eq!(config.controllers, ["a:1", "b:2"]);
    }
}
