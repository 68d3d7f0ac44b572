//! Kills a leaking container shortly before memory runs out (ADR 92).
//!
//! The kernel kills only after it has dropped the page cache, which holds the code of every program. By then the host
//! has stalled. This module reads only the kernel's files, because Docker may be the first to stall.

use std::collections::{BTreeMap, VecDeque};
use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bollard::models::HostConfig;
use tokio::time::Instant;

use super::{CGROUP_ROOT, TaskCgroups, Version, blocking, cgroupfs};
use crate::kernel_table::field;
use crate::reserve::Eviction;

const MIB: u64 = 1 << 20;
/// A container may exceed its reservation by this much and still count as within it. Pause containers reserve nothing.
const TOLERANCE: u64 = 16 * MIB;
/// The time that a killed container gets to return its memory, before another one can be killed.
const RELEASE_TIME: Duration = Duration::from_secs(3);
/// How long Docker may take to report the exit of a container that the kernel has killed.
const EXIT_REPORTED_WITHIN: Duration = Duration::from_secs(10);
const REMEMBERED_EVICTIONS: usize = 32;

/// The memory reservations of containers, by id. With cgroup v1, the kernel's files may not have them.
pub(super) type Reservations = BTreeMap<String, u64>;

/// Recent kills for lack of memory, from which exits get their reasons.
#[derive(Default)]
pub(super) struct Kills {
    evicted: VecDeque<(String, Eviction)>,
    kernel_count: Option<u64>,
    kernel_killed_at: Option<Instant>,
}

/// The memory of one container, in bytes.
#[derive(Debug)]
struct Usage {
    cgroup: PathBuf,
    held: u64,
    reserved: u64,
}

impl TaskCgroups {
    /// Never returns on a protected host.
    pub(in crate::runtime::docker) async fn evict_leaks(&self) {
        while self.reserve.is_some() {
            let pause = self.evict_once().await.unwrap_or_else(|error| {
                tracing::warn!(error, "cannot kill the container that exhausts the host's memory");
                Duration::from_secs(60)
            });
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns when to check again.
    async fn evict_once(&self) -> Result<Duration, String> {
        let Some(ceiling) = self.ceiling_directory() else { return Ok(Duration::from_secs(1)) };
        self.has_kernel_just_killed();
        let reservations = Arc::clone(&self.state.lock().reservations);
        let (spare, victim) = blocking(move || {
            Ok(assess(&ceiling, &reservations, &read_to_string("/proc/meminfo").unwrap_or_default()))
        })
        .await?;
        // This is often enough for a leak of 1 MiB per millisecond.
        let Some(victim) = victim else { return Ok(Duration::from_millis((spare / MIB).clamp(100, 2_000))) };
        let container = container_id(&victim.cgroup).unwrap_or_default().to_owned();
        let eviction = Eviction { used_mib: victim.held / MIB, reserved_mib: victim.reserved / MIB };
        {
            let evicted = &mut self.state.lock().kills.evicted;
            evicted.push_front((container.clone(), eviction));
            evicted.truncate(REMEMBERED_EVICTIONS);
        }
        super::kill_processes(victim.cgroup).await?;
        tracing::warn!(container, eviction.used_mib, "killed a container, because memory is running out");
        Ok(RELEASE_TIME)
    }

    /// Records a container's settings, or that it has been removed.
    pub(in crate::runtime::docker) fn note_reservation(
        &self,
        runtime_id: &str,
        settings: Option<&HostConfig>,
    ) {
        let mut state = self.state.lock();
        let reservations = Arc::make_mut(&mut state.reservations);
        match settings.and_then(|it| it.memory_reservation).filter(|bytes| *bytes > 0) {
            Some(bytes) => reservations.insert(runtime_id.to_owned(), bytes.unsigned_abs()),
            None => reservations.remove(runtime_id),
        };
    }

    pub(in crate::runtime::docker) fn eviction(&self, runtime_id: &str) -> Option<Eviction> {
        self.state.lock().kills.evicted.iter().find(|(id, _)| id == runtime_id).map(|(_, eviction)| *eviction)
    }

    pub(in crate::runtime::docker) fn forget_eviction(&self, runtime_id: &str) {
        self.state.lock().kills.evicted.retain(|(id, _)| id != runtime_id);
    }

    /// Docker misses such a kill if systemd removes the container's cgroup first. Only cgroup v2 has this counter.
    pub(in crate::runtime::docker) fn has_kernel_just_killed(&self) -> bool {
        let events = self.ceiling_directory().and_then(|it| read_to_string(it.join("memory.events")).ok());
        let count = events.and_then(|events| field(&events, "oom_kill"));
        let kills = &mut self.state.lock().kills;
        if std::mem::replace(&mut kills.kernel_count, count).is_some_and(|before| count > Some(before)) {
            kills.kernel_killed_at = Some(Instant::now());
        }
        kills.kernel_killed_at.is_some_and(|at| at.elapsed() < EXIT_REPORTED_WITHIN)
    }

    fn ceiling_directory(&self) -> Option<PathBuf> {
        let place = self.reserve.and_then(|_| self.state.lock().location.clone())?;
        let hierarchy = if place.version == Version::V1 { "memory" } else { "" };
        Some(Path::new(CGROUP_ROOT).join(hierarchy).join(place.parent_path()))
    }
}

/// Returns how many more bytes tasks can take, and the container to kill if that is none.
fn assess(ceiling: &Path, reservations: &Reservations, meminfo: &str) -> (u64, Option<Usage>) {
    let Some(limit) = setting(ceiling, &["memory.max", "memory.limit_in_bytes"]) else {
        return (u64::MAX, None);
    };
    let usable = limit - (limit / 8).min(256 * MIB);
    // The reserve is only an estimate: Docker and a controller may need more.
    let host = |name| field(meminfo, name).map(|kib| kib.saturating_mul(1_024));
    let host_floor = (host("MemTotal:").unwrap_or(0) / 8).min(128 * MIB);
    let available = host("MemAvailable:").unwrap_or(u64::MAX).saturating_add(host("SwapFree:").unwrap_or(0));
    let spare = usable.saturating_sub(held(ceiling)).min(available.saturating_sub(host_floor));
    if spare > 0 {
        return (spare, None);
    }
    let containers = containers(ceiling, reservations, 0);
    let all_held: u64 = containers.iter().map(|it| it.held).sum();
    let all_reserved: u64 = containers.iter().map(|it| it.reserved).sum();
    // If more is reserved than there is, each reservation is worth its share.
    let share = |it: &Usage| {
        i128::from(it.reserved) * i128::from(all_held) / i128::from(all_reserved.max(all_held).max(1))
    };
    // Killing small containers does not help a host on which something else takes the memory.
    let helps = |it: &Usage| all_held >= usable || (available <= host_floor && it.held >= host_floor);
    let victim = containers
        .into_iter()
        .max_by_key(|it| (it.held > it.reserved + TOLERANCE, i128::from(it.held) - share(it)));
    (0, victim.filter(helps))
}

/// Lists the running containers below a cgroup. One without settings has the reservation `inherited` from its task.
fn containers(parent: &Path, reservations: &Reservations, inherited: u64) -> Vec<Usage> {
    let files = ["memory.low", "memory.max", "memory.limit_in_bytes"];
    let mut found = Vec::new();
    for cgroup in cgroupfs::children(parent) {
        let known = container_id(&cgroup).and_then(|id| reservations.get(id)).copied();
        let reserved = known.or_else(|| setting(&cgroup, &files)).unwrap_or(inherited);
        if container_id(&cgroup).is_none() {
            found.extend(containers(&cgroup, reservations, reserved));
        } else if cgroupfs::is_used(&cgroup) {
            found.push(Usage { held: held(&cgroup), cgroup, reserved });
        }
    }
    found
}

fn container_id(cgroup: &Path) -> Option<&str> {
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
fn setting(cgroup: &Path, files: &[&str]) -> Option<u64> {
    let read = |file| read_to_string(cgroup.join(file)).ok()?.trim().parse().ok();
    files.iter().filter_map(read).find(|bytes| (1..1 << 50).contains(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Containers are `(id, held, reserved)`, and all sizes are MiB. The host has 1,024, and its ceiling is 800.
    fn victim(available: u64, orphaned: u64, containers: &[(&str, u64, u64)]) -> Option<String> {
        let ceiling = tempfile::tempdir().unwrap();
        let write = |cgroup: &Path, held: u64, file: &str, setting: u64| {
            std::fs::create_dir_all(cgroup).unwrap();
            let stat = format!("anon_thp 0\nanon {0}\nfile 9999999999\nshmem {0}\n", held * MIB / 2);
            std::fs::write(cgroup.join("memory.stat"), stat).unwrap();
            std::fs::write(cgroup.join(file), format!("{}\n", setting * MIB)).unwrap();
            std::fs::write(cgroup.join("cgroup.procs"), "1\n").unwrap();
        };
        write(ceiling.path(), orphaned + containers.iter().map(|it| it.1).sum::<u64>(), "memory.max", 800);
        for (id, held, reserved) in containers {
            write(
                &ceiling.path().join(format!("task.slice/docker-{id}.scope")),
                *held,
                "memory.low",
                *reserved,
            );
        }
        let meminfo = format!("MemTotal:  1048576 kB\nMemAvailable:  {} kB\n", available * 1_024);
        assess(ceiling.path(), &Reservations::new(), &meminfo)
            .1
            .map(|it| container_id(&it.cgroup).unwrap().to_owned())
    }

    #[test]
    fn the_container_furthest_above_its_share_is_killed() {
        for (available, containers) in [
            (500, [("db", 500, 512), ("bad", 200, 128), ("0", 1, 0)]),
            (500, [("db", 150, 128), ("bad", 600, 128), ("0", 1, 0)]),
            (100, [("db", 40, 128), ("bad", 300, 512), ("0", 1, 0)]),
            (100, [("db", 300, 300), ("bad", 160, 128), ("0", 20, 400)]),
        ] {
            assert_eq!(victim(available, 0, &containers).as_deref(), Some("bad"), "{containers:?}");
        }
    }

    #[test]
    fn nothing_is_killed_unless_that_helps() {
        assert_eq!(victim(129, 0, &[("db", 699, 128)]), None, "there is memory left");
        assert_eq!(victim(50, 0, &[("db", 100, 64)]), None, "a program outside the tasks has the memory");
        assert_eq!(victim(500, 600, &[("db", 200, 128)]), None, "a dead container has the memory");
    }
}
