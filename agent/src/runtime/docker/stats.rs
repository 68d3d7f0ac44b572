//! Gets a container's resource usage from Docker, or from its cgroups if Docker cannot report it.
//!
//! After a restart with `live-restore`, Docker 28 and 29 fail the whole call with "Link not found" for a container on
//! the network `none`, and so for every `awsvpc` task. Docker is asked first because it may run on another host.

use std::collections::BTreeMap;

use berth_types::core::time::Timestamp;
use bollard::query_parameters::StatsOptions;
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde_json::Value;

use super::error::{is_status, to_runtime_error};
use super::{Docker, cgroups};
use crate::runtime::{Error, interfaces};

/// The containers whose stats Docker has failed to report, by id. It is not asked again while they run, because it logs
/// each failure.
pub(super) type Unreported = Mutex<BTreeMap<String, MainProcess>>;

#[derive(Clone)]
pub(super) struct MainProcess {
    pid: u32,
    container_name: Option<String>,
    /// Whether Docker connected the container's interfaces, and so would have counted their traffic.
    has_own_network: bool,
}

// === impl Docker ===

impl Docker {
    pub(super) async fn container_stats(&self, runtime_id: &str) -> Result<Option<Value>, Error> {
        let known = self.unreported.lock().get(runtime_id).cloned();
        if let Some(process) = known {
            if let Some(stats) = self.cgroup_stats(runtime_id, process).await {
                return Ok(Some(stats));
            }
            self.unreported.lock().remove(runtime_id);
        }
        let failure = match self.reported_stats(runtime_id).await {
            Err(failure @ Error::Rejected(_)) => failure,
            // Docker 28 sends the status 200 before it fails, so its failure looks like a container that has exited.
            Ok(None) => Error::Rejected("Docker's stats are empty".to_owned()),
            other => return other,
        };
        let Some(process) = self.main_process(runtime_id).await? else { return Ok(None) };
        let stats = self.cgroup_stats(runtime_id, process.clone()).await.ok_or(failure)?;
        self.unreported.lock().insert(runtime_id.to_owned(), process);
        Ok(Some(stats))
    }

    async fn reported_stats(&self, runtime_id: &str) -> Result<Option<Value>, Error> {
        let options = StatsOptions { stream: false, one_shot: true };
        match self.client().await?.stats(runtime_id, Some(options)).next().await {
            Some(Ok(stats)) => {
                // For a container that is not running, Docker returns zeros and no timestamp.
                let is_real = |stats: &Value| stats["pids_stats"]["current"].is_u64();
                Ok(serde_json::to_value(stats).ok().filter(is_real))
            }
            Some(Err(error)) if !is_status(&error, 404) => Err(to_runtime_error(error)),
            _ => Ok(None),
        }
    }

    /// Returns `None` if the container is not running.
    async fn main_process(&self, runtime_id: &str) -> Result<Option<MainProcess>, Error> {
        let found = self.inspect_any(runtime_id).await?.unwrap_or_default();
        let pid = found.state.and_then(|state| u32::try_from(state.pid?).ok()).filter(|pid| *pid > 0);
        let mode = found.host_config.and_then(|host| host.network_mode).unwrap_or_default();
        let has_own_network = !matches!(mode.split(':').next(), Some("host" | "none" | "container"));
        Ok(pid.map(|pid| MainProcess { pid, container_name: found.name, has_own_network }))
    }

    async fn cgroup_stats(&self, runtime_id: &str, process: MainProcess) -> Option<Value> {
        let (runtime_id, now) = (runtime_id.to_owned(), Timestamp::from_unix_ms(self.clock.unix_ms()));
        let read = move || {
            let mut stats = cgroups::stats::read(&runtime_id, process.pid)?;
            interfaces::add(&mut stats, process.has_own_network.then_some(process.pid));
            stats["name"] = process.container_name.into();
            stats["read"] = now.rfc3339(9).into();
            Some(stats)
        };
        tokio::task::spawn_blocking(read).await.ok()?
    }
}
