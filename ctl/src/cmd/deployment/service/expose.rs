//! `berth service create --port 8080 --expose 80`: the flags that give a new service its own load balancer.

use berth_proto::admin::v1::ExposedPort;
use clap::Args;

/// The options that put a new service behind a load balancer
#[derive(Debug, Args)]
pub(in crate::cmd) struct Expose {
    /// Create a load balancer that listens on this port on every proxy host
    #[arg(long, value_name = "PORT", requires = "port", value_parser = clap::value_parser!(u16).range(1..))]
    expose: Option<u16>,
    /// Container port that receives the requests
    #[arg(long, value_name = "PORT", requires = "expose", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Health check path; any response except a server error counts as healthy
    #[arg(long, value_name = "PATH", requires = "expose", default_value = "/")]
    health_path: String,
}

// === impl Expose ===

impl Expose {
    /// Returns `None` without `--expose`.
    pub(super) fn port(self, service: &str) -> Option<ExposedPort> {
        Some(ExposedPort {
            container_port: self.port?.into(),
            port: self.expose?.into(),
            health_check_path: self.health_path,
            name: service.to_owned(),
            ..ExposedPort::default()
        })
    }
}
