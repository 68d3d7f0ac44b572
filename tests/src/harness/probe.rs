//! A probe that continuously sends requests to every task of a service, and records how many respond.
//!
//! It stands in for a load balancer. Each polling round queries the API for the running tasks, then requests `/healthz`
//! from those and from the tasks that were healthy in the previous round. The lowest number of 200 responses in any
//! round shows whether the service stayed at or above its minimum healthy count.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use berth_proto::ecs::v1::Task;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::api::{Api, id_of};
use super::http;

const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// The IP address of each container instance's host.
#[derive(Clone, Debug)]
pub struct Endpoints {
    hosts: BTreeMap<String, IpAddr>,
}

/// The results that a [`Probe`] has recorded.
#[derive(Clone, Debug)]
pub struct ProbeResults {
    /// The number of polling rounds that the probe has completed.
    pub rounds: usize,
    /// The lowest number of healthy tasks in any polling round.
    pub min_healthy: usize,
    /// The highest number of healthy tasks in any polling round.
    pub max_healthy: usize,
    /// The distinct `revision=` values in the tasks' responses to `GET /`.
    pub revisions: BTreeSet<String>,
}

/// A background task that polls the health of a service's tasks. It stops when dropped.
pub struct Probe {
    results: Arc<Mutex<ProbeResults>>,
    _task: JoinSet<()>,
}

// === impl Endpoints ===

impl Endpoints {
    pub(super) fn new(hosts: BTreeMap<String, IpAddr>) -> Self {
        Self { hosts }
    }

    /// Returns the address at which a task serves requests: its host's IP address, and the first host port of any of
    /// its containers.
    #[must_use]
    pub fn of(&self, task: &Task) -> Option<SocketAddr> {
        let host = self.hosts.get(id_of(task.container_instance_arn()))?;
        let port = task
            .containers
            .iter()
            .flat_map(|container| &container.network_bindings)
            .find_map(|it| it.host_port)?;
        Some(SocketAddr::new(*host, u16::try_from(port).ok()?))
    }
}

// === impl Probe ===

impl Probe {
    pub(super) fn start(api: Api, service: String, endpoints: Endpoints) -> Self {
        let results =
            ProbeResults { rounds: 0, min_healthy: usize::MAX, max_healthy: 0, revisions: BTreeSet::new() };
        let results = Arc::new(Mutex::new(results));
        let mut task = JoinSet::new();
        task.spawn(probe(api, service, endpoints, Arc::clone(&results)));
        Self { results, _task: task }
    }

    /// Returns the results so far.
    #[must_use]
    pub fn results(&self) -> ProbeResults {
        self.results.lock().clone()
    }
}

async fn probe(api: Api, service: String, endpoints: Endpoints, seen: Arc<Mutex<ProbeResults>>) {
    let mut known = BTreeSet::new();
    let mut ticks = interval(ROUND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        // If no controller responds, keep probing the tasks that are already known, as a real client would.
        if let Ok(running) = running(&api, &service, &endpoints).await {
            known.extend(running);
        }
        let responses = join_all(known.iter().map(|address| healthy_revision(*address))).await;
        let healthy: Vec<_> = known
            .iter()
            .copied()
            .zip(responses)
            .filter_map(|(address, response)| Some((address, response?)))
            .collect();
        known = healthy.iter().map(|(address, _)| *address).collect();
        let mut seen = seen.lock();
        seen.rounds += 1;
        seen.min_healthy = seen.min_healthy.min(healthy.len());
        seen.max_healthy = seen.max_healthy.max(healthy.len());
        seen.revisions.extend(healthy.into_iter().map(|(_, revision)| revision));
    }
}

async fn running(api: &Api, service: &str, endpoints: &Endpoints) -> Result<Vec<SocketAddr>> {
    let tasks = api.tasks(Some(service)).await?;
    Ok(tasks
        .iter()
        .filter(|task| task.last_status() == "RUNNING")
        .filter_map(|task| endpoints.of(task))
        .collect())
}

/// Returns the revision that a task reports, or `None` if the task is unhealthy.
async fn healthy_revision(address: SocketAddr) -> Option<String> {
    http::get(address, "/healthz").await.ok()?;
    let body = http::get(address, "/").await.ok()?;
    Some(body.lines().find_map(|line| line.strip_prefix("revision=")).unwrap_or_default().to_owned())
}
