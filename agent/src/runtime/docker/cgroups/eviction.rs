//! Measures memory, and kills the container that [`super::pressure`] chooses (docs/design/containers.md).
//!
//! The kernel kills only after it has dropped the page cache, which holds the code of every program. By then the host
//! has stalled. This module reads only the kernel's files, because Docker may be the first to stall.

use std::collections::{BTreeMap, VecDeque};
use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::models::{ContainerCreateBody, ContainerInspectResponse, HostConfig};
use tokio::time::Instant;

use super::pressure::{MIB, Pressure, Sample, Usage};
use super::{CGROUP_ROOT, TaskCgroups, Version, blocking, cgroupfs};
use crate::kernel_table::field;
use crate::reserve::{Eviction, Reservations};
use crate::runtime::label;

/// The time between samples while memory is short.
const SHORTEST_PAUSE_MS: u64 = 50;
/// How long one sample waits for the reservations of tasks.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);
/// How long Docker may take to report the exit of a container that the kernel has killed.
const EXIT_REPORTED_WITHIN: Duration = Duration::from_secs(10);
const REMEMBERED_EVICTIONS: usize = 32;

/// What eviction needs to know of a container. With cgroup v1, the kernel's files may not have its reservation.
pub(crate) struct Settings {
    task_id: Option<String>,
    reserved_bytes: u64,
}

/// Recent kills for lack of memory, from which exits get their reasons.
#[derive(Default)]
pub(super) struct Kills {
    evicted: VecDeque<(String, Eviction)>,
    kernel_count: Option<u64>,
    kernel_killed_at: Option<Instant>,
}

/// What is remembered during one shortage.
#[derive(Default)]
struct Shortage {
    pressure: Pressure,
    /// The reservations of tasks in bytes, by id.
    reserved: BTreeMap<String, u64>,
}

// === impl Settings ===

impl Settings {
    fn new(label: impl Fn(&str) -> Option<String>, host: Option<&HostConfig>) -> Self {
        let limits = host.into_iter().flat_map(|it| [it.memory_reservation, it.memory]);
        Self {
            task_id: [label::TASK, label::PAUSE, label::SANDBOX].into_iter().find_map(label),
            reserved_bytes: limits.flatten().find(|bytes| *bytes > 0).map_or(0, i64::unsigned_abs),
        }
    }
}

impl From<&ContainerCreateBody> for Settings {
    fn from(body: &ContainerCreateBody) -> Self {
        Self::new(|key| body.labels.as_ref()?.get(key).cloned(), body.host_config.as_ref())
    }
}

impl From<&ContainerInspectResponse> for Settings {
    fn from(found: &ContainerInspectResponse) -> Self {
        Self::new(|key| found.config.as_ref()?.labels.as_ref()?.get(key).cloned(), found.host_config.as_ref())
    }
}

// === impl TaskCgroups ===

impl TaskCgroups {
    /// Watches the memory of tasks, and kills a container that exhausts it. On a host without a memory reserve, this
    /// returns at once. Otherwise it runs for ever.
    pub(crate) async fn evict_leaks(&self, tasks: &dyn Reservations) {
        let mut shortage = Shortage::default();
        while self.reserve.is_some() {
            let pause = self.evict_once(tasks, &mut shortage).await.unwrap_or_else(|error| {
                tracing::warn!(error, "cannot kill the container that exhausts the host's memory");
                Duration::from_secs(1)
            });
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns when to check again.
    async fn evict_once(
        &self,
        tasks: &dyn Reservations,
        shortage: &mut Shortage,
    ) -> Result<Duration, String> {
        let Some(ceiling) = self.ceiling_directory() else { return Ok(Duration::from_secs(1)) };
        self.has_kernel_just_killed();
        let (sample, running) = blocking(move || {
            let sample = sample(&ceiling, &read_to_string("/proc/meminfo").unwrap_or_default());
            Ok((sample, if sample.spare() == 0 { containers(&ceiling) } else { Vec::new() }))
        })
        .await?;
        let usage = self.usage(running, tasks, &mut shortage.reserved).await;
        if let Some((victim, eviction)) = shortage.pressure.observe(Instant::now(), sample, &usage) {
            let container = container_id(&victim.cgroup).unwrap_or_default().to_owned();
            {
                let evicted = &mut self.state.lock().kills.evicted;
                evicted.push_front((container.clone(), eviction));
                evicted.truncate(REMEMBERED_EVICTIONS);
            }
            super::kill_processes(victim.cgroup.clone()).await?;
            tracing::warn!(container, eviction.used_mib, "killed a container, because memory is running out");
        }
        // This is often enough for a leak of 1 MiB per millisecond.
        Ok(Duration::from_millis((sample.spare() / MIB).clamp(SHORTEST_PAUSE_MS, 2_000)))
    }

    /// Adds the reservations to running containers. It leaves out those whose reservation is unknown, and those that
    /// were killed but have not exited, which would otherwise be chosen again.
    async fn usage(
        &self,
        running: Vec<(PathBuf, u64)>,
        tasks: &dyn Reservations,
        cache: &mut BTreeMap<String, u64>,
    ) -> Vec<Usage> {
        let (mut found, deadline) = (Vec::new(), Instant::now() + LOOKUP_TIMEOUT);
        for (cgroup, held) in running {
            let Some(id) = container_id(&cgroup).filter(|id| self.eviction(id).is_none()) else { continue };
            let known =
                self.state.lock().containers.get(id).map(|it| (it.task_id.clone(), it.reserved_bytes));
            let Some((task_id, reserved)) = known else { continue };
            let task_reserved = match task_id.as_ref().map(|task| (task, cache.get(task))) {
                None => reserved,
                Some((_, Some(cached))) => *cached,
                Some((task, None)) => match tokio::time::timeout_at(deadline, tasks.memory_mib(task)).await {
                    Ok(Some(mib)) => u64::from(mib) * MIB,
                    Ok(None) | Err(_) => continue,
                },
            };
            let task = task_id.unwrap_or_else(|| id.to_owned());
            found.push(Usage { cgroup, held, reserved, task, task_reserved });
        }
        *cache = found.iter().map(|it| (it.task.clone(), it.task_reserved)).collect();
        found
    }

    /// Records a container's settings, or that it has been removed.
    pub(crate) fn note_container(&self, runtime_id: &str, settings: Option<Settings>) {
        let containers = &mut self.state.lock().containers;
        match settings {
            Some(settings) => containers.insert(runtime_id.to_owned(), settings),
            None => containers.remove(runtime_id),
        };
    }

    pub(crate) fn eviction(&self, runtime_id: &str) -> Option<Eviction> {
        self.state.lock().kills.evicted.iter().find(|(id, _)| id == runtime_id).map(|(_, eviction)| *eviction)
    }

    pub(crate) fn forget_eviction(&self, runtime_id: &str) {
        self.state.lock().kills.evicted.retain(|(id, _)| id != runtime_id);
    }

    /// Docker misses such a kill if systemd removes the container's cgroup first. Only cgroup v2 has this counter.
    pub(crate) fn has_kernel_just_killed(&self) -> bool {
        let events = self.ceiling_directory().and_then(|it| read_to_string(it.join("memory.events")).ok());
        let count = events.and_then(|events| field(&events, "oom_kill"));
        let kills = &mut self.state.lock().kills;
        if std::mem::replace(&mut kills.kernel_count, count).is_some_and(|before| count > Some(before)) {
            kills.kernel_killed_at = Some(Instant::now());
        }
        kills.kernel_killed_at.is_some_and(|at| at.elapsed() < EXIT_REPORTED_WITHIN)
    }

    /// Returns the memory that is neither available nor held by tasks, or `None` if tasks have no common cgroup.
    pub(crate) fn system_memory_mib(&self) -> Option<u32> {
        let tasks_hold = held(&self.ceiling_directory()?);
        let meminfo = read_to_string("/proc/meminfo").ok()?;
        let used_kib = field(&meminfo, "MemTotal:")?.saturating_sub(field(&meminfo, "MemAvailable:")?);
        u32::try_from(used_kib.saturating_mul(1_024).saturating_sub(tasks_hold) / MIB).ok()
    }

    fn ceiling_directory(&self) -> Option<PathBuf> {
        let place = self.reserve.and_then(|_| self.state.lock().location.clone())?;
        let hierarchy = if place.version == Version::V1 { "memory" } else { "" };
        Some(Path::new(CGROUP_ROOT).join(hierarchy).join(place.parent_path()))
    }
}

fn sample(ceiling: &Path, meminfo: &str) -> Sample {
    let host = |name| field(meminfo, name).map(|kib| kib.saturating_mul(1_024));
    Sample {
        limit: setting(ceiling, &["memory.max", "memory.limit_in_bytes"]).unwrap_or(u64::MAX),
        held: held(ceiling),
        host_total: host("MemTotal:").unwrap_or(0),
        host_available: host("MemAvailable:")
            .unwrap_or(u64::MAX)
            .saturating_add(host("SwapFree:").unwrap_or(0)),
    }
}

/// Lists the cgroups of the running containers below `parent`, each with the bytes that it holds.
fn containers(parent: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for cgroup in cgroupfs::children(parent) {
        if container_id(&cgroup).is_none() {
            found.extend(containers(&cgroup));
        } else if cgroupfs::is_used(&cgroup) {
            let bytes = held(&cgroup);
            found.push((cgroup, bytes));
        }
    }
    found
}

pub(super) fn container_id(cgroup: &Path) -> Option<&str> {
    let id = cgroup.file_stem()?.to_str()?.trim_start_matches("docker-");
    id.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(id)
}

/// Returns the memory of a cgroup that the kernel cannot drop. Cgroup v1 has the names with `total_`.
fn held(cgroup: &Path) -> u64 {
    let stat = read_to_string(cgroup.join("memory.stat")).unwrap_or_default();
    let either = |v1, v2| field(&stat, v1).or_else(|| field(&stat, v2)).unwrap_or(0);
    either("total_rss", "anon") + either("total_shmem", "shmem")
}

/// Returns the value in the first of these files that is set. An unset one holds 0, `max`, or nearly 2^63.
pub(super) fn setting(cgroup: &Path, files: &[&str]) -> Option<u64> {
    let read = |file| read_to_string(cgroup.join(file)).ok()?.trim().parse().ok();
    files.iter().filter_map(read).find(|bytes| (1..1 << 50).contains(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct OneTask;

    #[async_trait::async_trait]
    impl Reservations for OneTask {
        async fn memory_mib(&self, task_id: &str) -> Option<u32> {
            (task_id == "known").then_some(512)
        }
    }

    #[tokio::test]
    async fn only_live_containers_with_a_known_reservation_are_candidates() {
        let (ceiling, cgroups) = (tempfile::tempdir().unwrap(), TaskCgroups::new("i", None, None));
        for (id, task) in [("a", Some("known")), ("b", Some("other")), ("c", None), ("dead", Some("known"))] {
            let cgroup = ceiling.path().join(format!("task.slice/docker-{id}.scope"));
            std::fs::create_dir_all(&cgroup).unwrap();
            std::fs::write(cgroup.join("memory.stat"), "anon_thp 0\nanon 5\nfile 999\nshmem 2\n").unwrap();
            std::fs::write(cgroup.join("cgroup.procs"), "1\n").unwrap();
            cgroups.note_container(id, task.map(|task| Settings::new(|_| Some(task.to_owned()), None)));
        }
        let killed = ("dead".to_owned(), Eviction { used_mib: 0, reserved_mib: 0 });
        cgroups.state.lock().kills.evicted.push_front(killed);
        let usage = cgroups.usage(containers(ceiling.path()), &OneTask, &mut BTreeMap::new()).await;
        let found: Vec<_> =
            usage.iter().map(|it| (container_id(&it.cgroup), it.held, it.task_reserved)).collect();
        assert_eq!(found, [(Some("a"), 7, 512 * MIB)]);
    }

    #[test]
    fn free_swap_counts_as_available() {
        let meminfo = "MemTotal:  1048576 kB\nMemAvailable:  102400 kB\nSwapFree:  30720 kB\n";
        assert_eq!(sample(tempfile::tempdir().unwrap().path(), meminfo).spare(), 2 * MIB);
    }
}
