//! The proxy: it routes requests to the targets in its routing table, and reports their health to the controllers.
//!
//! ```text
//!  controller ⇄ session ─► traffic (the table) ─► listen ─► forward ─► target
//!                  ▲            │                                        │
//!                  └── report ──┴──────────── health, requests ◄─────────┘
//! ```
//!
//! The proxy is unaware of ECS. It keeps serving while the controllers are down, because the last table is cached on
//! disk. Each request is routed by the current table, and connections stay open across table changes. A removed target
//! is reported as draining until it has no requests in flight.
#![forbid(unsafe_code)]

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use berth_process::clock::Clock;
use berth_process::credential::Credential;
use berth_process::entropy::Entropy;
use berth_process::identity::Component;
use berth_process::net::{self, Listen as _};
use berth_process::ops::{self, Readiness};
use berth_process::shutdown::{OnError, Shutdown};

mod balancing;
pub mod config;
mod control;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod health;
mod http;
mod limits;
mod liveness;
mod metrics;
mod server;
mod simulate;
pub mod threads;
mod tls;
pub mod traffic;
pub mod transport;
mod virtual_ip;

use config::Config;
use control::cache::TableCache;
use control::log_delivery::AccessLogSender;
use control::replica::Replica;
use control::session::Session;
use threads::Threads;
use traffic::Traffic;
use transport::socket_store::Sockets;

/// Runs the proxy until it receives a shutdown signal.
pub async fn run(config: Config) -> anyhow::Result<()> {
    if let Some(count) = config.sim_count {
        return simulate::run(config, count).await;
    }
    let shutdown = Shutdown::new();
    shutdown.enforce_exit_deadline();
    let credential = Credential::open(Component::Proxy, &config.identity, &config.data_dir, Clock::system())
        .context("load the identity")?;
    let readiness = Readiness::new();
    let listen = net::bind(config.ops_listen).with_context(|| format!("listen on {}", config.ops_listen))?;
    let ops_address = listen.local_addr().context("read the address of the metrics port")?;
    let threads = Threads::start().context("start the threads that serve clients")?;
    let traffic = Traffic::new(shutdown.child(), threads, Sockets::from_environment());
    if config.sim_targets {
        traffic.simulate_targets();
    }
    liveness::start(&traffic, credential.cluster_id().to_owned(), config.region.clone(), &shutdown);
    let registry = metrics::registry(traffic.clone());
    let (scope, ready) = (shutdown.clone(), readiness.clone());
    shutdown.spawn(
        "ops",
        OnError::Shutdown,
        async move { ops::serve(listen, registry, ready, &scope).await },
    );
    let kept =
        TableCache::new(&config.data_dir).with_context(|| format!("use {}", config.data_dir.display()))?;
    let proxy_id = format!("{:032x}", Entropy::system().u128());
    let predecessor = kept.replace_proxy_id(&proxy_id);
    let (replica, is_cached) = Replica::open(kept, &traffic);
    if is_cached {
        readiness.set_ready(true, "serving the cached configuration");
    }
    let (signer, entropy) = (credential.signer().in_region(config.region.as_deref()), Entropy::system());
    let connector = control::connector::new(credential.trust(), config.controllers.clone(), &config.data_dir);
    traffic.authenticate_with(config.controllers.clone(), connector.clone(), signer.clone());
    control::credential::maintain(credential, &shutdown);
    let host_name = if config.host_name.is_empty() { system_host_name() } else { config.host_name };
    shutdown.spawn(
        "addresses",
        OnError::Log,
        virtual_ip::address::maintain(traffic.clone(), shutdown.token().clone()),
    );
    let courier = AccessLogSender {
        controllers: config.controllers.clone(),
        connector: connector.clone(),
        signer: signer.clone(),
        host_name: host_name.clone(),
        origin: entropy.u64(),
        traffic: traffic.clone(),
    };
    let token = shutdown.token().clone();
    shutdown.spawn("access logs", OnError::Shutdown, async move {
        courier.run(token).await;
        Ok::<(), std::convert::Infallible>(())
    });
    let session = Session {
        controllers: config.controllers,
        connector,
        signer,
        predecessor,
        proxy_id,
        host_name,
        entropy,
        traffic,
        replica,
        readiness,
    };
    let token = shutdown.token().clone();
    shutdown.spawn("session", OnError::Shutdown, async move {
        session.run(token).await;
        Ok::<(), std::convert::Infallible>(())
    });
    if let Some(path) = &config.ready_file {
        write_ready_file(path, &ops_address.to_string())?;
    }
    shutdown.wait_for_signal().await;
    shutdown.drain(limits::DRAIN_TIMEOUT).await.context("shut down")?;
    anyhow::ensure!(!shutdown.failed(), "a proxy component failed");
    Ok(())
}

fn system_host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// Writes the ready file through a temporary file and a rename, so that a reader never sees a partial file.
fn write_ready_file(path: &Path, ops: &str) -> anyhow::Result<()> {
    let beside = path.with_extension("tmp");
    let content = serde_json::json!({ "ops": ops }).to_string();
    std::fs::write(&beside, content).with_context(|| format!("write {}", beside.display()))?;
    std::fs::rename(&beside, path).with_context(|| format!("write {}", path.display()))
}

/// Converts a protobuf field in milliseconds to a `Duration`.
fn millis(given: u32) -> Duration {
    Duration::from_millis(given.into())
}

#[cfg(test)]
mod tests;
