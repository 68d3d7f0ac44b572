//! The controller's configuration. Flags override environment variables, which override the file.

use std::net::SocketAddr;
use std::path::PathBuf;

#[cfg(doc)]
use berth_planners::Policy;
use berth_process::config::{NonZeroDuration, load_file};
use berth_types::ec2::network::Block;
use clap::Parser;
use serde::{Deserialize, Serialize};

use crate::limits::{AUDIT_MIB, CALLS_PER_KEY, LOG_ARCHIVE_MIB};
use berth_raft::limits::LOG_MIB_BEFORE_SNAPSHOT;

mod address;
pub mod blobs;
mod defaults;
mod derived;
pub mod region;
mod validation;

/// A Berth controller: replicates the cluster's state and serves the API.
#[derive(Clone, Debug, Parser)]
#[command(name = "berth-controller", version = berth_process::version::long())]
#[expect(rustdoc::broken_intra_doc_links, reason = "help texts put optional parts in brackets")]
pub struct Args {
    /// TOML configuration file; environment variables and flags override it.
    #[arg(long, env = "BERTH_CONTROLLER_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Path to the `controller.json` from `berth init`.
    #[arg(long, env = "BERTH_IDENTITY", value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Directory for the Raft log, snapshots, container logs, metrics and images.
    #[arg(long, env = "BERTH_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Listen address for gRPC [default: 0.0.0.0:7400].
    #[arg(long, env = "BERTH_LISTEN", value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Address advertised to controllers, agents and clients [default: the listen address].
    #[arg(long, env = "BERTH_ADVERTISE", value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Create a new cluster; ignored if this controller is already a member.
    #[arg(long, conflicts_with = "join")]
    bootstrap: bool,
    /// Join a cluster through any of these controllers; ignored if this one is already a member.
    #[arg(long, env = "BERTH_JOIN", value_delimiter = ',', value_name = "HOST:PORT")]
    join: Vec<String>,
    /// Recover from permanent quorum loss with this controller's data, and log what may be lost. Rejected while a
    /// leader is reachable. Runs once; restart without the flag to re-enable it.
    #[arg(long)]
    recover: bool,
    /// Let --recover drop the acknowledged writes after this revision. It names the revision if there are any.
    #[arg(long, value_name = "REVISION")]
    drop_after: Option<u64>,
    /// Restore the cluster from this backup; requires a controller without data.
    #[arg(long, value_name = "FILE")]
    restore: Option<PathBuf>,
    /// Write periodic backups to this directory.
    #[arg(long, value_name = "DIR")]
    backup_dir: Option<PathBuf>,
    /// Interval between backups [default: 24h].
    #[arg(long, value_name = "DURATION")]
    backup_every: Option<NonZeroDuration>,
    /// Number of backups to retain [default: 7].
    #[arg(long, value_name = "COUNT")]
    backups_kept: Option<usize>,
    /// Include images and S3 objects in periodic backups.
    #[arg(long)]
    backup_images: bool,
    /// Listen address for /metrics, /healthz and /readyz [default: 127.0.0.1:7401].
    #[arg(long, env = "BERTH_OPS_LISTEN", value_name = "IP:PORT")]
    ops_listen: Option<SocketAddr>,
    /// Listen address for the AWS APIs and the console [default: 127.0.0.1:7402].
    #[arg(long, env = "BERTH_AWS_LISTEN", value_name = "IP:PORT")]
    aws_listen: Option<SocketAddr>,
    /// Serve the AWS APIs and the console over TLS, with a certificate from the cluster's CA.
    #[arg(long)]
    aws_tls: bool,
    /// Serve them with this certificate chain (PEM) instead. It is reloaded when it changes. Implies --aws-tls.
    #[arg(long, value_name = "FILE")]
    aws_tls_certificate: Option<PathBuf>,
    /// The private key (PEM) of --aws-tls-certificate.
    #[arg(long, value_name = "FILE")]
    aws_tls_key: Option<PathBuf>,
    /// Let plain connections from this host satisfy `aws:SecureTransport`, as behind a local proxy that terminates TLS.
    #[arg(long)]
    aws_trust_loopback: bool,
    /// The age at which the keys of joined hosts are renewed [default: 7d].
    #[arg(long, value_name = "DURATION")]
    host_key_renewal: Option<NonZeroDuration>,
    /// Regions to serve in addition to the home region; `*` for all.
    #[arg(long, alias = "aws-regions", env = "BERTH_REGIONS", value_delimiter = ',', value_name = "REGION")]
    regions: Vec<String>,
    /// Rate limit per access key on this controller, in requests per second [default: 2000].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    calls_per_key: Option<u32>,
    /// Reject requests that add to the replicated state once it has this size [default: 512, or an eighth of the memory].
    #[arg(long, env = "BERTH_STATE_BUDGET_MIB", value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..))]
    state_budget_mib: Option<u64>,
    /// IP range for awsvpc tasks [default: the installation's; 10.80.0.0/12 for a new one].
    #[arg(long, env = "BERTH_TASK_NETWORK", value_name = "ADDRESS/PREFIX")]
    task_network: Option<Block>,
    /// Prefix length of each instance's share of that range [default: 24, which is 254 tasks].
    #[arg(long, env = "BERTH_TASK_NETWORK_BLOCK", value_name = "PREFIX")]
    task_network_block: Option<u8>,
    /// Use VXLAN even between hosts in the same network. This is the default of a new installation.
    #[arg(long)]
    task_network_overlay: bool,
    /// Use plain routes between hosts in the same network. Most clouds drop such packets.
    #[arg(long, conflicts_with = "task_network_overlay")]
    task_network_routes: bool,
    /// Encrypt awsvpc traffic between hosts with WireGuard. Must be the same on all controllers.
    #[arg(long, env = "BERTH_TASK_NETWORK_ENCRYPTION")]
    task_network_encryption: bool,
    /// Write the bound addresses to this file as JSON after startup.
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Heartbeat timeout after which an instance is lost. Above 10s, peer probes never shorten it [default: 10s].
    #[arg(long, value_name = "DURATION")]
    instance_lost_after: Option<NonZeroDuration>,
    /// How long a task without a health check has to run before it counts as healthy [default: 5s].
    #[arg(long, value_name = "DURATION")]
    task_healthy_after: Option<NonZeroDuration>,
    /// How long a service and its instances must be stable before tasks are rebalanced [default: 15s].
    #[arg(long, value_name = "DURATION")]
    rebalance_after: Option<NonZeroDuration>,
    /// Retention of stopped tasks and their last log lines [default: 7d].
    #[arg(long, value_name = "DURATION")]
    stopped_task_retention: Option<NonZeroDuration>,
    /// Additional CA certificates (PEM) to trust for webhooks, identity providers and the ACME server.
    #[arg(long, value_name = "FILE")]
    webhook_ca: Option<PathBuf>,
    /// Read time zones for schedules from this folder, such as /usr/share/zoneinfo, instead of using the built-in rules.
    #[arg(long, env = "BERTH_TIME_ZONES", value_name = "DIR")]
    time_zones: Option<PathBuf>,
    /// Send all metrics to this Prometheus remote write URL: http[s]://[USER:PASSWORD@]HOST:PORT/api/v1/write.
    #[arg(long, env = "BERTH_REMOTE_WRITE", value_name = "URL", hide_env_values = true)]
    remote_write: Option<String>,
    /// DNS domain for load balancers; its subdomains must resolve to the proxy hosts [default: localhost]
    #[arg(long, env = "BERTH_TRAFFIC_DOMAIN", value_name = "DOMAIN")]
    traffic_domain: Option<String>,
    /// Pool of virtual IPs for new load balancers: unused IPv4 and IPv6 addresses in the proxy hosts' network. Must be
    /// the same on all controllers [default: none; load balancers share the hosts' addresses]
    #[arg(long, env = "BERTH_TRAFFIC_ADDRESSES", value_delimiter = ',', value_name = "ADDRESS[/PREFIX]")]
    traffic_addresses: Vec<String>,
    /// ACME directory URL, until `berth acme` changes it. Setting it accepts the server's terms of service.
    #[arg(long, env = "BERTH_ACME_DIRECTORY", value_name = "URL")]
    acme_directory: Option<String>,
    /// JSON file with "keyId" and "hmacKey", for an ACME server that requires external account binding.
    #[arg(long, env = "BERTH_ACME_EAB_FILE", value_name = "FILE")]
    acme_eab_file: Option<PathBuf>,
    /// Folder of the programs that `berth acme set --dns-program` may name [default: /etc/berth/acme-dns].
    #[arg(long, value_name = "DIR")]
    acme_dns_dir: Option<PathBuf>,
    /// Folder of the programs that `berth ingress set custom` may name [default: /etc/berth/ingress].
    #[arg(long, value_name = "DIR")]
    ingress_dir: Option<PathBuf>,
    /// HOST[:PORT] at which clients reach the built-in registry, such as a load balancer [default: the AWS address].
    #[arg(long, env = "BERTH_REGISTRY_HOST", value_name = "HOST")]
    registry_host: Option<String>,
    /// Outside registry for which `aws ecr get-login-password` and `get-authorization-token` return credentials.
    #[arg(long, env = "BERTH_REGISTRY", value_name = "URL", requires = "registry_secret")]
    registry: Option<String>,
    /// Name or ARN of the secret with the registry's {"username": …, "password": …}.
    #[arg(long, env = "BERTH_REGISTRY_SECRET", value_name = "SECRET")]
    registry_secret: Option<String>,
    /// Raft election timeout, 250ms to 1s. Raise it on all controllers if slow disks or busy hosts cause elections
    /// [default: 250ms].
    #[arg(long, env = "BERTH_ELECTION_TIMEOUT", value_name = "DURATION")]
    election_timeout: Option<NonZeroDuration>,
    /// Take a snapshot after this many Raft log entries [default: 20000].
    #[arg(long, value_name = "COUNT")]
    snapshot_entries: Option<u64>,
    /// Take a snapshot after this much Raft log data, if that comes first [default: 128].
    #[arg(long, value_name = "MIB")]
    snapshot_mib: Option<u64>,
    /// Maximum disk space for container logs on this controller, beside a journal of about 64 MiB [default: 10240].
    #[arg(long, value_name = "MIB")]
    log_archive_mib: Option<u64>,
    /// Maximum disk space for the audit trail on this controller [default: 1024].
    #[arg(long, value_name = "MIB")]
    audit_mib: Option<u64>,
    /// TOML file that configures the machine drivers of Auto Scaling groups. Must be the same on all controllers.
    #[arg(long, env = "BERTH_DRIVERS", value_name = "FILE")]
    drivers: Option<PathBuf>,
    #[command(flatten)]
    blob: blobs::Args,
    #[command(flatten)]
    smtp: crate::web::mail::Args,
    /// Log filter, in RUST_LOG syntax [default: info,openraft=off,fjall=warn,lsm_tree=warn,rustic_core=off].
    #[arg(long, env = "BERTH_LOG", value_name = "FILTER")]
    log: Option<String>,
    /// Log in JSON, one object per line.
    #[arg(long)]
    log_json: bool,
    /// Send traces to this OTLP collector, over gRPC.
    #[arg(long, env = "OTEL_EXPORTER_OTLP_ENDPOINT", value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// Validate the configuration, including unknown keys, and exit.
    #[arg(long)]
    check_config: bool,
    /// Print the effective configuration and exit.
    #[arg(long)]
    print_config: bool,
}

/// The controller's settings, with defaults filled in.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The path to the `controller.json` that `berth init` wrote.
    pub identity: PathBuf,
    /// The directory for the Raft log, the vote, snapshots and the other stores.
    pub data_dir: PathBuf,
    /// The listen address for gRPC.
    pub listen: SocketAddr,
    /// The address at which other hosts reach this controller. Empty means the listen address.
    pub advertise: String,
    /// Whether to create a new Raft cluster.
    pub bootstrap: bool,
    /// The addresses of controllers through which to join an existing Raft cluster.
    pub join: Vec<String>,
    /// Whether to recover from a permanent loss of quorum with this controller's data.
    pub recover: bool,
    /// The revision after which a recovery may drop acknowledged writes.
    pub drop_after: Option<u64>,
    /// The backup file to restore the Raft cluster from.
    pub restore: Option<PathBuf>,
    /// The directory for periodic backups. `None` disables them.
    pub backup_dir: Option<PathBuf>,
    /// The interval between backups.
    pub backup_every: NonZeroDuration,
    /// The number of backups to retain.
    pub backups_kept: usize,
    /// Whether periodic backups include images and S3 objects.
    pub backup_images: bool,
    /// The listen address for metrics and health checks.
    pub ops_listen: SocketAddr,
    /// The listen address for the AWS APIs and the console.
    pub aws_listen: SocketAddr,
    /// Whether to serve the AWS APIs and the console over TLS.
    pub aws_tls: bool,
    /// The operator's certificate chain for the AWS endpoint.
    pub aws_tls_certificate: Option<PathBuf>,
    /// The private key of `aws_tls_certificate`.
    pub aws_tls_key: Option<PathBuf>,
    /// Count plain connections from a loopback address as encrypted.
    pub aws_trust_loopback: bool,
    /// The age at which the keys of joined hosts are renewed.
    pub host_key_renewal: NonZeroDuration,
    /// The regions to serve in addition to the home region. `*` allows any region.
    #[serde(alias = "aws_regions")]
    pub regions: Vec<String>,
    /// The rate limit of each access key, in requests per second.
    pub calls_per_key: u32,
    /// The size of the replicated state above which requests that add to it are rejected.
    pub state_budget_mib: u64,
    /// The IP range for `awsvpc` tasks on all instances. `None` here and in the next two settings means the
    /// installation's.
    pub task_network: Option<String>,
    /// The prefix length of each instance's share of `task_network`.
    pub task_network_block: Option<u8>,
    /// Whether to use the VXLAN overlay even between hosts in the same network.
    pub task_network_overlay: Option<bool>,
    /// Whether task traffic between hosts is encrypted.
    pub task_network_encryption: bool,
    /// A file to which the bound addresses are written after startup.
    pub ready_file: Option<PathBuf>,
    /// See [`Policy::instance_lost_after`].
    pub instance_lost_after: NonZeroDuration,
    /// How long a task without a health check must run to count as healthy; see [`Policy::healthy_after`].
    pub task_healthy_after: NonZeroDuration,
    /// The delay before automatic rebalancing; see [`Policy::rebalance_after`].
    pub rebalance_after: NonZeroDuration,
    /// How long stopped tasks and other finished resources can still be described. See [`Policy::retention`].
    pub stopped_task_retention: NonZeroDuration,
    /// Additional CA certificates to trust for webhooks, identity providers and the ACME server.
    pub webhook_ca: Option<PathBuf>,
    /// A folder of time zone files that override the built-in rules.
    pub time_zones: Option<PathBuf>,
    /// The Prometheus remote write URL to which all metrics are sent.
    pub remote_write: Option<String>,
    /// The DNS domain for the names of load balancers.
    pub traffic_domain: String,
    /// The pool of virtual IPs for new load balancers.
    pub traffic_addresses: Vec<String>,
    /// URL of an ACME server's directory.
    pub acme_directory: Option<String>,
    /// A file with the credentials for ACME external account binding.
    pub acme_eab_file: Option<PathBuf>,
    /// The folder of the programs that write DNS-01 records.
    pub acme_dns_dir: PathBuf,
    /// The folder of the operator's ingress programs.
    pub ingress_dir: PathBuf,
    /// The host in the `repositoryUri` of the built-in registry.
    pub registry_host: Option<String>,
    /// The URL of an external registry for which the ECR API returns credentials.
    pub registry: Option<String>,
    /// The name or ARN of the secret with the credentials for `registry`.
    pub registry_secret: Option<String>,
    /// The minimum Raft election timeout.
    pub election_timeout: NonZeroDuration,
    /// The number of Raft log entries after which a snapshot is taken.
    pub snapshot_entries: u64,
    /// The amount of Raft log data after which a snapshot is taken, if `snapshot_entries` is not reached first.
    pub snapshot_mib: u64,
    /// The maximum disk space for container logs on this controller.
    pub log_archive_mib: u64,
    /// The maximum disk space for the audit trail on this controller.
    pub audit_mib: u64,
    /// The file that configures machine drivers.
    pub drivers: Option<PathBuf>,
    /// The log filter, in `RUST_LOG` syntax.
    pub log: String,
    /// Log as JSON.
    pub log_json: bool,
    /// The OTLP collector to send traces to.
    pub otlp_endpoint: Option<String>,
    /// The settings of the blob store.
    pub blob: blobs::Config,
    /// The settings of the SMTP server.
    pub smtp: crate::web::mail::Config,
}

/// The action that the command line requests.
#[derive(Debug)]
pub enum Intent {
    /// Run the controller with this configuration.
    Run(Box<Config>),
    /// `--check-config` was given, and the configuration is valid.
    Checked,
    /// `--print-config` was given. Contains the configuration as TOML.
    Print(String),
}

/// The configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration file cannot be read or parsed.
    #[error(transparent)]
    File(#[from] berth_process::config::Error),
    /// Settings are missing, invalid or inconsistent.
    #[error("invalid configuration:\n{}", .0.join("\n"))]
    Invalid(Vec<String>),
}

// === impl Config ===

// === impl Args ===

impl Args {
    /// Merges the flags, the environment and the configuration file, and validates the result.
    pub fn resolve(self) -> Result<Intent, Error> {
        let (check_config, print_config) = (self.check_config, self.print_config);
        let (file, unknown) = match &self.config {
            Some(path) => load_file::<Config>(path)?,
            None => (Config::default(), Vec::new()),
        };
        let config = self.apply_to(file);
        let mut errors = config.validation_errors();
        if check_config {
            errors.extend(unknown.iter().map(|key| format!("{key} is not a setting")));
        } else if !unknown.is_empty() {
            tracing::warn!(keys = ?unknown, "the configuration file has unknown settings");
        }
        if !errors.is_empty() {
            return Err(Error::Invalid(errors));
        }
        if check_config {
            return Ok(Intent::Checked);
        }
        if print_config {
            return Ok(Intent::Print(
                toml::to_string(&config).expect("every setting is serialisable as TOML"),
            ));
        }
        Ok(Intent::Run(Box::new(config)))
    }

    /// Overrides the settings from the file with these arguments.
    fn apply_to(self, file: Config) -> Config {
        Config {
            identity: self.identity.unwrap_or(file.identity),
            data_dir: self.data_dir.unwrap_or(file.data_dir),
            listen: self.listen.unwrap_or(file.listen),
            advertise: self.advertise.unwrap_or(file.advertise),
            bootstrap: self.bootstrap || file.bootstrap,
            join: if self.join.is_empty() { file.join } else { self.join },
            recover: self.recover || file.recover,
            drop_after: self.drop_after.or(file.drop_after),
            restore: self.restore.or(file.restore),
            backup_dir: self.backup_dir.or(file.backup_dir),
            backup_every: self.backup_every.unwrap_or(file.backup_every),
            backups_kept: self.backups_kept.unwrap_or(file.backups_kept),
            backup_images: self.backup_images || file.backup_images,
            ops_listen: self.ops_listen.unwrap_or(file.ops_listen),
            aws_listen: self.aws_listen.unwrap_or(file.aws_listen),
            aws_tls: self.aws_tls || file.aws_tls || self.aws_tls_key.is_some() || file.aws_tls_key.is_some(),
            aws_tls_certificate: self.aws_tls_certificate.or(file.aws_tls_certificate),
            aws_tls_key: self.aws_tls_key.or(file.aws_tls_key),
            aws_trust_loopback: self.aws_trust_loopback || file.aws_trust_loopback,
            host_key_renewal: self.host_key_renewal.unwrap_or(file.host_key_renewal),
            regions: if self.regions.is_empty() { file.regions } else { self.regions },
            calls_per_key: self.calls_per_key.unwrap_or(file.calls_per_key),
            state_budget_mib: self.state_budget_mib.unwrap_or(file.state_budget_mib),
            task_network: self.task_network.map(|range| range.to_string()).or(file.task_network),
            task_network_block: self.task_network_block.or(file.task_network_block),
            task_network_overlay: (self.task_network_overlay || self.task_network_routes)
                .then_some(self.task_network_overlay)
                .or(file.task_network_overlay),
            task_network_encryption: self.task_network_encryption || file.task_network_encryption,
            ready_file: self.ready_file.or(file.ready_file),
            instance_lost_after: self.instance_lost_after.unwrap_or(file.instance_lost_after),
            task_healthy_after: self.task_healthy_after.unwrap_or(file.task_healthy_after),
            rebalance_after: self.rebalance_after.unwrap_or(file.rebalance_after),
            stopped_task_retention: self.stopped_task_retention.unwrap_or(file.stopped_task_retention),
            webhook_ca: self.webhook_ca.or(file.webhook_ca),
            time_zones: self.time_zones.or(file.time_zones),
            remote_write: self.remote_write.or(file.remote_write),
            traffic_domain: self.traffic_domain.unwrap_or(file.traffic_domain),
            traffic_addresses: if self.traffic_addresses.is_empty() {
                file.traffic_addresses
            } else {
                self.traffic_addresses
            },
            acme_directory: self.acme_directory.or(file.acme_directory),
            acme_eab_file: self.acme_eab_file.or(file.acme_eab_file),
            acme_dns_dir: self.acme_dns_dir.unwrap_or(file.acme_dns_dir),
            ingress_dir: self.ingress_dir.unwrap_or(file.ingress_dir),
            registry_host: self.registry_host.or(file.registry_host),
            registry: self.registry.or(file.registry),
            registry_secret: self.registry_secret.or(file.registry_secret),
            election_timeout: self.election_timeout.unwrap_or(file.election_timeout),
            snapshot_entries: self.snapshot_entries.unwrap_or(file.snapshot_entries),
            snapshot_mib: self.snapshot_mib.unwrap_or(file.snapshot_mib),
            log_archive_mib: self.log_archive_mib.unwrap_or(file.log_archive_mib),
            audit_mib: self.audit_mib.unwrap_or(file.audit_mib),
            drivers: self.drivers.or(file.drivers),
            log: self.log.unwrap_or(file.log),
            log_json: self.log_json || file.log_json,
            otlp_endpoint: self.otlp_endpoint.or(file.otlp_endpoint),
            blob: self.blob.apply_to(file.blob),
            smtp: self.smtp.apply_to(file.smtp),
        }
    }
}

#[cfg(test)]
mod tests;
