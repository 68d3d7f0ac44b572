//! The proxy's command-line flags and environment variables.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Parser;

/// The load balancer and Service Connect proxy of a Berth cluster.
#[derive(Debug, Parser)]
#[command(name = "berth-proxy", version = berth_process::version::long())]
pub struct Config {
    /// Path to the `proxy.json` created by `berth join` or `berth init`.
    #[arg(long, env = "BERTH_PROXY_IDENTITY")]
    pub identity: PathBuf,
    /// Controller addresses; the proxy connects to any one of them.
    #[arg(
        long,
        env = "BERTH_PROXY_CONTROLLERS",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        required = true
    )]
    pub controllers: Vec<String>,
    /// Directory for the cached configuration, used at startup until a controller responds.
    #[arg(long, env = "BERTH_PROXY_DATA_DIR")]
    pub data_dir: PathBuf,
    /// Region to serve [default: the controllers' default region].
    #[arg(long, env = "BERTH_PROXY_REGION")]
    pub region: Option<String>,
    /// Host name reported to the controllers [default: the system's host name].
    #[arg(long, env = "BERTH_PROXY_HOST_NAME", default_value = "")]
    pub host_name: String,
    /// Listen address for /metrics, /healthz and /readyz.
    #[arg(long, env = "BERTH_PROXY_OPS_LISTEN", default_value = "127.0.0.1:7482")]
    pub ops_listen: SocketAddr,
    /// Write the bound addresses to this file after startup.
    #[arg(long, env = "BERTH_PROXY_READY_FILE")]
    pub ready_file: Option<PathBuf>,
    /// Simulate this many proxies, which open no listeners and report every target as healthy. For benchmarks only.
    #[arg(long, env = "BERTH_PROXY_SIM_COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub sim_count: Option<u32>,
    /// Report targets on other machines as healthy without checking them. For clusters with simulated tasks.
    #[arg(long, env = "BERTH_PROXY_SIM_TARGETS")]
    pub sim_targets: bool,
    /// Target group whose updates the simulated proxies count in /metrics.
    #[arg(long, env = "BERTH_PROXY_SIM_WATCH", value_name = "NAME", requires = "sim_count")]
    pub sim_watch: Option<String>,
    /// Log level or filter.
    #[arg(long, env = "BERTH_PROXY_LOG", default_value = "info")]
    pub log: String,
    /// Write logs as JSON lines.
    #[arg(long, env = "BERTH_PROXY_LOG_JSON")]
    pub log_json: bool,
    /// OTLP endpoint for traces.
    #[arg(long, env = "BERTH_PROXY_OTLP_ENDPOINT")]
    pub otlp_endpoint: Option<String>,
}
