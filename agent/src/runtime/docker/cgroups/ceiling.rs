//! The cgroup that holds all containers of a host below its memory. A leak then ends inside that cgroup, before the
//! kernel takes memory from Berth, Docker or the system.

use std::path::Path;
use std::time::Duration;

use bollard::Docker as Client;
use bollard::models::{ContainerCreateBody, SystemInfo};
use tokio::time::Instant;

use super::values::{SHARES, WeightFormula};
use super::{TaskCgroups, docker_cgroup_location};
use crate::reserve::Reserve;
use crate::runtime::docker::error::to_runtime_error;
use crate::runtime::{ContainerSpec, Error, TaskLimits, label};

pub(super) const NAME: &str = "berth_tasks";

/// Three times the shares of a system service. While tasks want every core, a busy service gets at most a third of one.
const SHARES_PER_CORE: i64 = 3 * 1_024;

/// After this time the cgroup is set up again, because Docker may have restarted with another cgroup driver.
const TRUSTED_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(crate) struct Ceiling {
    cgroup: String,
    memory_mib: u32,
    /// The most processes and threads of one container.
    pids: Option<i64>,
}

impl TaskCgroups {
    /// Creates the cgroup if the host is to be protected. If that fails, tasks run without it.
    pub(crate) async fn ceiling(
        &self,
        client: &Client,
        socket: Option<&Path>,
    ) -> Result<Option<Ceiling>, Error> {
        let Some(reserve) = self.reserve else { return Ok(None) };
        let before = self.state.lock().ceiling.clone();
        if let Some((_, known)) = before.as_ref().filter(|(at, _)| at.elapsed() < TRUSTED_FOR) {
            return Ok(known.clone());
        }
        let about = client.info().await.map_err(to_runtime_error)?;
        let created = Box::pin(self.create_ceiling(&about, socket, reserve)).await;
        if let Err(error) = &created
            && before.is_none_or(|(_, known)| known.is_some())
        {
            tracing::warn!(
                error,
                "cannot limit the memory of all tasks together; --protect-host has no effect"
            );
        }
        self.state.lock().ceiling = Some((Instant::now(), created.clone().ok()));
        Ok(created.ok())
    }

    async fn create_ceiling(
        &self,
        about: &SystemInfo,
        socket: Option<&Path>,
        reserve: Reserve,
    ) -> Result<Ceiling, String> {
        self.detect_location(about, socket).await?;
        let host_mib = about.mem_total.and_then(|bytes| u32::try_from(bytes >> 20).ok());
        let memory_mib = host_mib
            .map(|mib| reserve.ceiling_mib(mib))
            .filter(|mib| *mib > 0)
            .ok_or("no memory is left for tasks")?;
        let cpu_shares = SHARES_PER_CORE.saturating_mul(about.ncpu.unwrap_or(1).max(1)).min(SHARES.1);
        let limits = TaskLimits { memory_mib: Some(memory_mib), cpu_units: None, cpu_shares };
        let place = docker_cgroup_location(about, self.parent.as_deref())?;
        let cgroup = Self::create_in(&place, WeightFormula::Proportional, NAME, limits).await?;
        let read = |name| {
            std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?.trim().parse::<i64>().ok()
        };
        let pids = ["pid_max", "threads-max"].into_iter().filter_map(read).min().map(|all| all / 4);
        Ok(Ceiling { cgroup, memory_mib, pids })
    }
}

impl Ceiling {
    pub(crate) fn apply(&self, container_spec: &ContainerSpec, body: &mut ContainerCreateBody) {
        let host = body.host_config.get_or_insert_default();
        host.cgroup_parent.get_or_insert_with(|| self.cgroup.clone());
        host.pids_limit = host.pids_limit.or(self.pids);
        // The kernel adds this many thousandths of the ceiling to a process's size, and kills the largest. So it kills
        // the one that is furthest above its reservation. The kubelet does the same.
        let reserved_mib = host.memory_reservation.or(host.memory).unwrap_or(0) >> 20;
        if !container_spec.labels.contains_key(label::PAUSE) {
            host.oom_score_adj
                .get_or_insert_with(|| (1_000 - 1_000 * reserved_mib / i64::from(self.memory_mib)).max(2));
        }
    }
}
