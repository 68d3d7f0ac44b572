//! Simulated proxies (`--sim-count`), for measuring what a large fleet costs the controllers.
//!
//! Each simulated proxy runs a real controller session over its own TLS connection. It listens on no port and contacts
//! no target: its health checks pass on the real schedule. A process that simulates one proxy builds the whole routing
//! table. If it simulates several, each retains only the target groups that it checks, because a thousand copies of the
//! table would not fit into one process.

use std::convert::Infallible;
use std::sync::Arc;

use anyhow::Context as _;
use berth_process::clock::Clock;
use berth_process::credential::Credential;
use berth_process::identity::Component;
use berth_process::net::{self, Listen as _};
use berth_process::ops::{self, Readiness};
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::traffic::v1::TargetGroup;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::config::Config;
use crate::control::session::{Observer, Session};
use crate::threads::Threads;
use crate::{control, limits, system_host_name, write_ready_file};

/// A target group that a benchmark watches. Every simulated proxy records its updates of this group, so that the
/// benchmark can time how fast they propagate.
struct WatchedGroup {
    /// The part of the watched group's ARN that contains its name.
    resource: Option<String>,
    hosts: Family<[(&'static str, usize); 1], Gauge>,
    changed_at_ms: Gauge,
}

/// Runs `count` simulated proxies until a shutdown signal arrives.
pub(crate) async fn run(config: Config, count: u32) -> anyhow::Result<()> {
    let shutdown = Shutdown::new();
    shutdown.enforce_exit_deadline();
    let credential = Credential::open(Component::Proxy, &config.identity, &config.data_dir, Clock::system())
        .context("load the identity")?;
    let listen = net::bind(config.ops_listen).with_context(|| format!("listen on {}", config.ops_listen))?;
    let ops_address = listen.local_addr().context("read the address of the metrics port")?;
    let (mut registry, readiness, scope) = (Registry::default(), Readiness::new(), shutdown.clone());
    let watched = WatchedGroup::register(config.sim_watch.as_deref(), &mut registry);
    readiness.set_ready(true, "simulating");
    shutdown.spawn(
        "ops",
        OnError::Shutdown,
        async move { ops::serve(listen, registry, readiness, &scope).await },
    );
    let signer = credential.signer().in_region(config.region.as_deref());
    let connector = control::connector::new(credential.trust(), Vec::new(), &config.data_dir);
    control::credential::maintain(credential, &shutdown);
    let name = if config.host_name.is_empty() { system_host_name() } else { config.host_name };
    let threads = Threads::start().context("start the threads")?;
    for number in 0..count {
        // Matches the names that `berth-agent --sim-count` gives its instances.
        let host_name = if count > 1 { format!("{name}-{number}") } else { name.clone() };
        let (controllers, token) = (config.controllers.clone(), shutdown.token().clone());
        let _thread = threads.next();
        let (connector, signer) = (connector.clone(), signer.clone());
        let session =
            Session::simulated(controllers, connector, signer, host_name, &shutdown, watched.observer());
        let session = if count == 1 { session.with_full_table() } else { session };
        shutdown.spawn("session", OnError::Shutdown, async move {
            session.run(token).await;
            Ok::<(), Infallible>(())
        });
    }
    if let Some(path) = &config.ready_file {
        write_ready_file(path, &ops_address.to_string())?;
    }
    shutdown.wait_for_signal().await;
    shutdown.drain(limits::DRAIN_TIMEOUT).await.context("shut down")?;
    anyhow::ensure!(!shutdown.failed(), "a simulated proxy failed");
    Ok(())
}

// === impl WatchedGroup ===

impl WatchedGroup {
    fn register(name: Option<&str>, registry: &mut Registry) -> Arc<Self> {
        let resource = name.map(|name| format!(":targetgroup/{name}/"));
        let watched = Self { resource, hosts: Family::default(), changed_at_ms: Gauge::default() };
        let help = "Simulated proxies, by their number of targets in the watched target group";
        registry.register("berth_sim_watched_hosts", help, watched.hosts.clone());
        let help = "Time of the last change of that number, in Unix milliseconds";
        registry.register("berth_sim_watched_at_ms", help, watched.changed_at_ms.clone());
        Arc::new(watched)
    }

    /// Returns the callback that records one simulated proxy's updates of the watched group.
    fn observer(self: &Arc<Self>) -> Observer {
        let (watched, known) = (Arc::clone(self), Mutex::new(None));
        Box::new(move |group: &TargetGroup| {
            if watched.resource.as_ref().is_some_and(|resource| group.arn.contains(resource)) {
                let size = group.targets.len();
                watched.record(known.lock().replace(size), size);
            }
        })
    }

    fn record(&self, before: Option<usize>, size: usize) {
        if before == Some(size) {
            return;
        }
        self.changed_at_ms.set(Clock::system().unix_ms());
        if let Some(before) = before {
            self.hosts.get_or_create(&[("size", before)]).dec();
        }
        self.hosts.get_or_create(&[("size", size)]).inc();
    }
}
