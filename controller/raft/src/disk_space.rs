//! Divides a controller's disk space among its users. Raft has a reserve that nothing else may use.
//!
//! The log archive may use the remaining free space, and shrinks before the reserve is touched: first its oldest events
//! are deleted, then new events are rejected.
//!
//! The audit trail has a fixed share of the disk. Container logs leave some headroom above the reserve for the audit
//! trail to grow into, so logs yield space to the audit trail and never the reverse.
//!
//! Blobs cannot be dropped, so they stop growing first: an upload is rejected while logs and the audit trail still have
//! room.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

/// The total and free space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    pub free: u64,
}

/// The disk space reserved for Raft is a tenth of the disk, clamped to `MIN_RESERVE` and `MAX_RESERVE`, and never
/// more than half of the disk.
const RESERVE_DIVISOR: u64 = 10;
const MIN_RESERVE: u64 = 512 << 20;
const MAX_RESERVE: u64 = 4 << 30;

/// The Raft log may use 1/16 of the disk between two snapshots. With sled's overhead and the snapshots, that stays
/// within the reserve.
const LOG_DIVISOR: u64 = 16;

/// The audit trail may use a tenth of the disk.
const AUDIT_DIVISOR: u64 = 10;
/// Container logs leave extra disk space free, equal to 1/8 of the space reserved for Raft. That is more than the audit
/// trail writes before logs are next trimmed.
const HEADROOM_DIVISOR: u64 = 8;

/// Blob writes stop before container log writes do, so that logs always have some room: blobs leave extra disk space
/// free, equal to half of the space reserved for Raft.
const LOG_SPACE_DIVISOR: u64 = 2;

/// The free space needed in addition to a write's own size, because sled allocates half a MiB at a time.
const MARGIN: u64 = 2 << 20;

const POLL: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Blocks the thread until the disk has room for `bytes`. A failed write would stop Raft on this controller
/// permanently, so it waits instead. The other controllers continue meanwhile.
pub(crate) fn wait_for_space(path: &Path, bytes: u64) {
    let mut reported: Option<Instant> = None;
    while let Some(space) = DiskSpace::of(path).ok().filter(|space| space.free < bytes + MARGIN) {
        if reported.is_none_or(|reported| reported.elapsed() >= LOG_INTERVAL) {
            let (path, free) = (path.display(), space.free);
            tracing::error!(%path, free, "the disk is full; writes are paused until space is freed");
            reported = Some(Instant::now());
        }
        std::thread::sleep(POLL);
    }
}

// === impl DiskSpace ===

impl DiskSpace {
    /// Measures the file system that contains `path`.
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(path)?;
        Ok(Self { total: found.f_blocks * found.f_frsize, free: found.f_bavail * found.f_frsize })
    }

    /// Returns the number of bytes that are reserved for Raft.
    pub fn reserve(self) -> u64 {
        (self.total / RESERVE_DIVISOR).clamp(MIN_RESERVE, MAX_RESERVE).min(self.total / 2)
    }

    /// Returns the maximum size of the audit trail.
    pub fn audit_share(self) -> u64 {
        self.total / AUDIT_DIVISOR
    }

    /// Returns the disk space that container logs must leave free for the audit trail, on top of the space reserved for
    /// Raft.
    pub fn audit_headroom(self) -> u64 {
        self.reserve() / HEADROOM_DIVISOR
    }

    /// Returns whether the blob store may grow by `bytes`.
    pub fn has_room_for_blobs(self, bytes: u64) -> bool {
        self.free >= self.blob_floor().saturating_add(bytes)
    }

    /// Returns the free space at which the blob store stops growing.
    pub fn blob_floor(self) -> u64 {
        self.reserve() + self.audit_headroom() + self.reserve() / LOG_SPACE_DIVISOR
    }

    /// Returns the size to which a store may grow without using the disk space reserved for Raft, capped at `most`.
    /// `used` is the store's current size.
    pub fn allowance(self, used: u64, most: u64) -> u64 {
        (used + self.free).saturating_sub(self.reserve()).min(most)
    }

    /// Returns whether a proposal of `bytes` can be written to the Raft log without waiting, with a margin for
    /// proposals in flight.
    pub(crate) fn has_room_for_proposal(self, bytes: u64) -> bool {
        self.free >= bytes + 2 * MARGIN
    }

    /// Returns whether not even the smallest proposal has room.
    pub fn is_full(self) -> bool {
        !self.has_room_for_proposal(0)
    }

    /// Returns whether the free space has fallen below Raft's reserve.
    pub fn is_below_reserve(self) -> bool {
        self.free < self.reserve()
    }

    /// Returns how large the Raft log may grow between two snapshots: the configured `most`, or less on a small disk.
    pub(crate) fn log_bytes(self, most: u64) -> u64 {
        most.min((self.total / LOG_DIVISOR).max(1 << 20))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    #[test]
    fn stores_share_the_space_above_the_reserve() {
        let small = DiskSpace { total: 160 * MIB, free: 100 * MIB };
        assert_eq!((small.reserve(), small.allowance(5 * MIB, GIB)), (80 * MIB, 25 * MIB));
        assert_eq!(small.log_bytes(128 * MIB), 10 * MIB);
        let large = DiskSpace { total: 100 * GIB, free: 50 * GIB };
        assert_eq!((large.reserve(), large.allowance(GIB, 10 * GIB)), (4 * GIB, 10 * GIB));
        assert_eq!(large.log_bytes(128 * MIB), 128 * MIB);
        let full = DiskSpace { free: GIB, ..large };
        assert!(full.is_below_reserve() && !large.is_below_reserve());
        assert_eq!(full.allowance(5 * GIB, 10 * GIB), 2 * GIB, "what it has gives way");
    }

    #[test]
    fn blobs_stop_while_logs_still_have_room() {
        let space = DiskSpace { total: 100 * GIB, free: 7 * GIB };
        assert!(space.has_room_for_blobs(512 * MIB));
        assert!(!space.has_room_for_blobs(512 * MIB + 1) && !space.has_room_for_blobs(u64::MAX));
        let filled = DiskSpace { free: space.free - 512 * MIB, ..space };
        assert_eq!(filled.allowance(0, u64::MAX) - filled.audit_headroom(), 2 * GIB);
    }
}
