//! One budget for the disk of a controller: consensus has a reserve that nothing else can take.
//!
//! The archive of logs lives in what is left, as much as there is at the moment, and gives way before the reserve is
//! touched: its oldest events go, then new ones are refused.
//!
//! The audit trail has a share of the rest. Logs also leave some room above the reserve, into which the trail grows, so
//! logs give way to it and never the reverse.
//!
//! Blobs cannot be dropped, so they stop growing first: an upload is rejected while logs and the trail still have room.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

/// How much there is of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) total: u64,
    pub(crate) free: u64,
}

/// The reserve is a tenth of the disk within these bounds, and never more than half.
const RESERVE_PART: u64 = 10;
const LEAST_RESERVE: u64 = 512 << 20;
const MOST_RESERVE: u64 = 4 << 30;

/// The log of consensus may have this part between two snapshots. With what sled keeps beside it, and snapshots, that stays
/// within the reserve.
const LOG_PART: u64 = 16;

/// The audit trail may have this part of the disk.
const AUDIT_PART: u64 = 10;
/// Logs leave this part of the reserve free in addition: more than the trail writes until they next give way.
const HEADROOM_PART: u64 = 8;

/// Blobs leave this part of the reserve free in addition to what logs leave, so that logs always have some room.
const LOG_ROOM_PART: u64 = 2;

/// What has to be free beside what is written: sled takes half a mebibyte at a time.
const MARGIN: u64 = 2 << 20;

const POLL: Duration = Duration::from_millis(100);
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// Returns when there is room for so many bytes. Consensus ends for good when a write fails, so it waits for one that would;
/// the other controllers go on meanwhile. Blocks the thread.
pub(crate) fn wait_for_room(path: &Path, bytes: u64) {
    let mut told: Option<Instant> = None;
    while let Some(space) = Space::of(path).ok().filter(|space| space.free < bytes + MARGIN) {
        if told.is_none_or(|told| told.elapsed() >= TOLD_EVERY) {
            let (path, free) = (path.display(), space.free);
            tracing::error!(%path, free, "the disk is full; writes are paused until space is freed");
            told = Some(Instant::now());
        }
        std::thread::sleep(POLL);
    }
}

// === impl Space ===

impl Space {
    /// The disk that `path` is on.
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(path)?;
        Ok(Self { total: found.f_blocks * found.f_frsize, free: found.f_bavail * found.f_frsize })
    }

    /// What is kept free for consensus.
    pub(crate) fn reserve(self) -> u64 {
        (self.total / RESERVE_PART).clamp(LEAST_RESERVE, MOST_RESERVE).min(self.total / 2)
    }

    /// The most that the audit trail may have.
    pub(crate) fn audit_share(self) -> u64 {
        self.total / AUDIT_PART
    }

    /// What logs leave free for the audit trail, above the reserve.
    pub(crate) fn audit_headroom(self) -> u64 {
        self.reserve() / HEADROOM_PART
    }

    /// Whether blobs may grow by so many bytes.
    pub(crate) fn has_room_for_blobs(self, bytes: u64) -> bool {
        let floor = self.reserve() + self.audit_headroom() + self.reserve() / LOG_ROOM_PART;
        self.free >= floor.saturating_add(bytes)
    }

    /// What something may have that has `used` now and may have `most` at most.
    pub(crate) fn allowance(self, used: u64, most: u64) -> u64 {
        (used + self.free).saturating_sub(self.reserve()).min(most)
    }

    /// Whether a proposal would get into the log without waiting, beside those that are already on their way.
    pub(crate) fn has_room_for_proposal(self, bytes: u64) -> bool {
        self.free >= bytes + 2 * MARGIN
    }

    /// Whether only the reserve is left.
    pub(crate) fn is_used_up(self) -> bool {
        self.free < self.reserve()
    }

    /// How many bytes of log there may be between two snapshots, where `most` are asked for.
    pub(crate) fn log_bytes(self, most: u64) -> u64 {
        most.min((self.total / LOG_PART).max(1 << 20))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    #[test]
    fn what_is_left_of_a_disk_is_shared_out() {
        let small = Space { total: 160 * MIB, free: 100 * MIB };
        assert_eq!((small.reserve(), small.allowance(5 * MIB, GIB)), (80 * MIB, 25 * MIB));
        assert_eq!(small.log_bytes(128 * MIB), 10 * MIB);
        let large = Space { total: 100 * GIB, free: 50 * GIB };
        assert_eq!((large.reserve(), large.allowance(GIB, 10 * GIB)), (4 * GIB, 10 * GIB));
        assert_eq!(large.log_bytes(128 * MIB), 128 * MIB);
        let full = Space { free: GIB, ..large };
        assert!(full.is_used_up() && !large.is_used_up());
        assert_eq!(full.allowance(5 * GIB, 10 * GIB), 2 * GIB, "what it has gives way");
    }

    #[test]
    fn blobs_stop_while_logs_still_have_room() {
        let space = Space { total: 100 * GIB, free: 7 * GIB };
        assert!(space.has_room_for_blobs(512 * MIB));
        assert!(!space.has_room_for_blobs(512 * MIB + 1) && !space.has_room_for_blobs(u64::MAX));
        let filled = Space { free: space.free - 512 * MIB, ..space };
        assert_eq!(filled.allowance(0, u64::MAX) - filled.audit_headroom(), 2 * GIB);
    }
}
