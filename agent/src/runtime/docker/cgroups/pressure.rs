//! Decides when a shortage of memory needs an eviction, and of which container (docs/design/containers.md). Sizes are
//! in bytes.
//!
//! A task within its reservation is never chosen, and one sample never decides.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::Instant;

use crate::reserve::Eviction;

pub(super) const MIB: u64 = 1 << 20;
/// A task may exceed its reservation by this much and still count as within it. Pause containers reserve nothing.
const TOLERANCE: u64 = 16 * MIB;
/// How long a shortage must last before each eviction.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Less growth than this is noise, and never shortens the grace period.
const LEAST_GROWTH: u64 = 8 * MIB;

/// The memory of the host at one time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// The limit of all tasks together.
    pub(super) limit: u64,
    /// The memory of all tasks that the kernel cannot drop.
    pub(super) held: u64,
    pub(super) host_total: u64,
    pub(super) host_available: u64,
}

/// The memory of one running container.
#[derive(Debug)]
pub(super) struct Usage {
    pub(super) cgroup: PathBuf,
    pub(super) held: u64,
    pub(super) reserved: u64,
    /// The id of its task. A container without one, such as the volume tool, has its own id here.
    pub(super) task: String,
    pub(super) task_reserved: u64,
}

/// The time since which an eviction would help, and the least memory that tasks have held since then.
#[derive(Default)]
pub(super) struct Pressure(Option<(Instant, u64)>);

// === impl Sample ===

impl Sample {
    /// Returns how much more tasks can take before memory is short.
    pub(super) fn spare(self) -> u64 {
        self.threshold().saturating_sub(self.held).min(self.host_available.saturating_sub(self.host_floor()))
    }

    /// Returns the memory that tasks can hold before their page cache has too little room.
    fn threshold(self) -> u64 {
        self.limit - (self.limit / 8).min(256 * MIB)
    }

    /// The reserve is only an estimate: Docker and a controller may need more.
    fn host_floor(self) -> u64 {
        (self.host_total / 8).min(128 * MIB)
    }

    /// Returns how much more tasks can take before the kernel kills or the host stalls. Most of the last memory that
    /// counts as available holds the code of running programs.
    fn left(self) -> u64 {
        self.limit.saturating_sub(self.held).min(self.host_available / 4)
    }
}

// === impl Pressure ===

impl Pressure {
    /// Returns the container to kill now. The grace period ends early once tasks have grown by as much as is left,
    /// because the kernel would choose next, and it may kill a task within its reservation.
    pub(super) fn observe<'a>(
        &mut self,
        now: Instant,
        sample: Sample,
        containers: &'a [Usage],
    ) -> Option<(&'a Usage, Eviction)> {
        let (since, least_held) = self.0.take().unwrap_or((now, sample.held));
        let victim = victim(sample, containers)?;
        let growth = sample.held.saturating_sub(least_held);
        if now - since >= GRACE_PERIOD || growth >= sample.left().max(LEAST_GROWTH) {
            return Some(victim);
        }
        self.0 = Some((since, least_held.min(sample.held)));
        None
    }
}

#[derive(Default)]
struct TaskUsage {
    held: u64,
    reserved: u64,
}

/// Chooses the task that is furthest above its reservation, and in it the container that is furthest above its own.
fn victim(sample: Sample, containers: &[Usage]) -> Option<(&Usage, Eviction)> {
    let mut tasks = BTreeMap::<&str, TaskUsage>::new();
    for container in containers {
        let task = tasks.entry(&container.task).or_default();
        task.held += container.held;
        // A sandbox reserves its own overhead on top of its task's memory.
        task.reserved = task.reserved.max(container.task_reserved).max(container.reserved);
    }
    let running: u64 = tasks.values().map(|it| it.held).sum();
    tasks.retain(|_, it| it.held > it.reserved + TOLERANCE);
    let evictable: u64 = tasks.values().map(|it| it.held).sum();
    let excess: u64 = tasks.values().map(|it| it.held - it.reserved).sum();
    // Killing small tasks does not help if a dead container, or a program outside Berth, has the memory. All candidates
    // count together, so that a small one does not shield the others.
    let deficit = sample.held.checked_sub(sample.threshold());
    let helps_tasks = deficit.is_some_and(|deficit| running >= sample.threshold() || excess >= deficit);
    let helps_host = sample.host_available <= sample.host_floor() && evictable >= sample.host_floor();
    if !helps_tasks && !helps_host {
        return None;
    }
    let (id, task) = tasks.into_iter().max_by_key(|(_, it)| it.held - it.reserved)?;
    let members = containers.iter().filter(|it| it.task == id);
    let container = members.max_by_key(|it| i128::from(it.held) - i128::from(it.reserved))?;
    Some((container, Eviction { used_mib: task.held / MIB, reserved_mib: task.reserved / MIB }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `TASK` or `TASK/CONTAINER`, and the MiB that it holds and reserves.
    type Row = (&'static str, u64, u64);

    /// The host has 1,024 MiB, and tasks may use 800.
    fn host(available: u64, orphaned: u64, rows: &[Row]) -> (Sample, Vec<Usage>) {
        let task = |row: &Row| row.0.split('/').next().unwrap();
        let usage = |row: &Row| Usage {
            cgroup: row.0.into(),
            held: row.1 * MIB,
            reserved: row.2 * MIB,
            task: task(row).to_owned(),
            task_reserved: rows.iter().filter(|it| task(it) == task(row)).map(|it| it.2 * MIB).sum(),
        };
        let held = (orphaned + rows.iter().map(|it| it.1).sum::<u64>()) * MIB;
        let sample =
            Sample { limit: 800 * MIB, held, host_total: 1_024 * MIB, host_available: available * MIB };
        (sample, rows.iter().map(usage).collect())
    }

    fn chosen(available: u64, orphaned: u64, rows: &[Row]) -> Option<String> {
        let (sample, containers) = host(available, orphaned, rows);
        victim(sample, &containers).map(|(it, _)| it.cgroup.display().to_string())
    }

    /// Takes one sample a second, of the host's available memory and one task's use. Returns the seconds with a kill.
    fn kills(samples: &[(u64, u64)]) -> Vec<u64> {
        let (start, mut pressure) = (Instant::now(), Pressure::default());
        let kill = |(second, (available, held)): (u64, &(u64, u64))| {
            let (sample, containers) = host(*available, 0, &[("leak", *held, 128)]);
            pressure.observe(start + Duration::from_secs(second), sample, &containers).map(|_| second)
        };
        (0..).zip(samples).filter_map(kill).collect()
    }

    #[test]
    fn the_largest_excess_goes_first() {
        for (available, rows) in [
            (500, [("db", 500, 512), ("a/bad", 200, 128), ("a/pause", 1, 0)]),
            (500, [("db", 450, 400), ("a/bad", 150, 32), ("a/main", 160, 170)]),
            (100, [("db", 400, 360), ("a/bad", 90, 32), ("idle", 1, 400)]),
            (100, [("small", 60, 16), ("a/bad", 600, 512), ("idle", 1, 6)]),
            (100, [("b", 80, 32), ("a/bad", 90, 32), ("c", 80, 32)]),
        ] {
            assert_eq!(chosen(available, 0, &rows).as_deref(), Some("a/bad"), "{rows:?}");
        }
    }

    #[test]
    fn a_task_within_its_reservation_is_never_chosen() {
        for available in [0, 500] {
            assert_eq!(chosen(available, 0, &[("db", 790, 800)]), None);
            assert_eq!(chosen(available, 0, &[("db", 150, 750)]), None);
            assert_eq!(chosen(available, 0, &[("a/main", 450, 700), ("a/sidecar", 300, 64)]), None);
        }
    }

    #[test]
    fn nothing_is_killed_unless_that_helps() {
        assert_eq!(chosen(129, 0, &[("db", 699, 128)]), None, "there is memory left");
        assert_eq!(chosen(500, 600, &[("db", 200, 128)]), None, "a dead container has the memory");
    }

    #[test]
    fn a_program_outside_costs_only_a_task_that_exceeds_its_reservation_and_frees_enough() {
        // The tasks are far below their limit, and the host should have 128 MiB available.
        let beside_database = |held| chosen(50, 0, &[("db", 400, 512), ("web", held, 64)]);
        assert_eq!(beside_database(64), None);
        assert_eq!(beside_database(127), None);
        assert_eq!(beside_database(128).as_deref(), Some("web"));
    }

    #[test]
    fn each_eviction_waits_for_lasting_pressure() {
        assert_eq!(kills(&[(0, 300); 12]), [5, 11]);
        assert_eq!(kills(&[(500, 790); 6]), [5]);
        assert!(kills(&[(0, 300), (0, 301), (0, 302), (500, 300)].repeat(5)).is_empty());
    }

    #[test]
    fn a_fast_leak_is_killed_before_the_kernel_acts() {
        assert_eq!(kills(&[(500, 700), (500, 730), (500, 760)]), [2]);
        assert_eq!(kills(&[(120, 300), (105, 315), (90, 330)]), [2]);
    }
}
