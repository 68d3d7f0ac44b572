//! The memory that `--protect-host` keeps from tasks, for Berth, Docker and the system (ADR 92).

/// The value of `--reserve-memory-mib`. With 0, the reserve follows the host's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve(pub u32);

/// The memory of a container when the agent killed it to protect the host. It is displayed as the stop reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Eviction {
    pub(crate) used_mib: u64,
    pub(crate) reserved_mib: u64,
}

impl Eviction {
    pub(crate) const REASON: &str = "OutOfMemoryError: the host ran out of memory for tasks";
}

impl std::fmt::Display for Eviction {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (reason, Self { used_mib, reserved_mib }) = (Self::REASON, self);
        write!(
            formatter,
            "{reason}, and killed a container that used {used_mib} MiB and reserved {reserved_mib} MiB"
        )
    }
}

impl Reserve {
    /// Returns how much memory the kernel lets all tasks use together.
    pub(crate) fn ceiling_mib(self, host_mib: u32) -> u32 {
        let automatic = (384 + host_mib / 10).min(host_mib / 5 * 3).min(4_096);
        host_mib.saturating_sub(if self.0 == 0 { automatic } else { self.0 })
    }

    /// Returns how much tasks may reserve together. On a small host that is more than they may use: most reservations
    /// are defaults that are never used up, and a deployment needs room for one more.
    pub(crate) fn capacity_mib(self, host_mib: u32) -> u32 {
        self.ceiling_mib(host_mib).max(if self.0 == 0 { host_mib - host_mib / 6 } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_follows_the_host_unless_it_is_given() {
        for (given, host, expected) in [
            (0, 460, (184, 384)),
            (0, 960, (480, 800)),
            (0, 8_000, (6_816, 6_816)),
            (0, 64_096, (60_000, 60_000)),
            (500, 960, (460, 460)),
        ] {
            assert_eq!((Reserve(given).ceiling_mib(host), Reserve(given).capacity_mib(host)), expected);
        }
    }
}
