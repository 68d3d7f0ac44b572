//! The memory that `--protect-host` keeps from tasks, for Berth, Docker and the system (docs/design/containers.md).

use async_trait::async_trait;

/// The settings that divide a host's memory between the tasks and the system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve {
    /// The value of `--reserve-memory-mib`. With 0, the reserve follows the host's memory.
    pub system_mib: u32,
    /// The value of `--memory-mib`.
    pub declared_mib: Option<u32>,
}

/// The source of what tasks have reserved. The settings of containers do not show a task-level reservation.
#[async_trait]
pub trait Reservations: Sync {
    /// Returns the memory with which a task was placed, or `None` if that is unknown.
    async fn memory_mib(&self, task_id: &str) -> Option<u32>;
}

/// The memory of a task when the agent killed one of its containers. It is displayed as the stop reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Eviction {
    pub(crate) used_mib: u64,
    pub(crate) reserved_mib: u64,
}

impl Eviction {
    pub(crate) const REASON: &str = berth_types::ecs::task::memory_kill::BY_EVICTION;
}

impl std::fmt::Display for Eviction {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (reason, Self { used_mib, reserved_mib }) = (Self::REASON, self);
        write!(
            formatter,
            "{reason}, and killed a container of a task that used {used_mib} MiB and reserved {reserved_mib} MiB"
        )
    }
}

impl Reserve {
    /// Whether the operator has set neither figure.
    pub(crate) fn is_automatic(self) -> bool {
        self.system_mib == 0 && self.declared_mib.is_none()
    }

    /// Returns the most memory that tasks may reserve together. A lower figure in a later version would leave the tasks
    /// of a full host without room to restart. A measurement may lower what the host offers (`inventory::memory`).
    pub(crate) fn capacity_mib(self, host_mib: u32) -> u32 {
        match (self.declared_mib, self.system_mib) {
            (None, 0) => host_mib - (384 + host_mib / 10).min(host_mib / 6).min(4_096),
            (declared, system_mib) => declared.unwrap_or(host_mib).saturating_sub(system_mib),
        }
    }

    /// Returns how much memory the kernel lets all tasks use together. That is the capacity, except that
    /// `--memory-mib` never lowers it, and cannot raise it to memory that the host does not have.
    pub(crate) fn ceiling_mib(self, host_mib: u32) -> u32 {
        let detected = Self { declared_mib: None, ..self }.capacity_mib(host_mib);
        let is_overcommitted = self.declared_mib > Some(host_mib);
        if is_overcommitted { detected } else { self.capacity_mib(host_mib).max(detected) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The capacities are those of 0.5.0.
    #[test]
    fn tasks_may_use_all_that_they_may_reserve() {
        for (system_mib, declared_mib, host, expected) in [
            (0, None, 460, (384, 384)),
            (0, None, 960, (800, 800)),
            (0, None, 1_960, (1_634, 1_634)),
            (0, None, 8_000, (6_816, 6_816)),
            (0, None, 64_096, (60_000, 60_000)),
            (500, None, 960, (460, 460)),
            (0, Some(7_500), 8_000, (7_500, 7_500)),
            (0, Some(4_000), 8_000, (4_000, 6_816)),
            (0, Some(16_000), 8_000, (16_000, 6_816)),
        ] {
            let reserve = Reserve { system_mib, declared_mib };
            assert_eq!((reserve.capacity_mib(host), reserve.ceiling_mib(host)), expected);
        }
    }
}
