//! Decides whether a file system that tasks need is too full for new ones.
//!
//! The thresholds are absolute, because a few percent of a large disk are plenty. A fault ends only at twice the
//! threshold, so that a disk close to it does not flap.

use std::path::Path;

/// The free space below which a disk is full.
const MIN_FREE_BYTES: u64 = 128 << 20;
/// The number of free inodes below which a disk is full.
const MIN_FREE_INODES: u64 = 1_000;
/// On a small disk, the thresholds are at most its capacity divided by this.
const SMALL_DISK_DIVISOR: u64 = 20;

/// The free and the total amount of bytes or of inodes.
#[derive(Clone, Copy)]
struct Supply {
    free: u64,
    total: u64,
}

/// Returns what the file system of `path` lacks and the cure, or `None` if it has room or cannot be measured. The text
/// has no amounts, so it stays the same while the fault lasts. This call blocks.
pub(super) fn fault(path: &Path, was_full: bool) -> Option<String> {
    let found = rustix::fs::statvfs(path).ok()?;
    let bytes = Supply {
        free: found.f_bavail.saturating_mul(found.f_frsize),
        total: found.f_blocks.saturating_mul(found.f_frsize),
    };
    let lack = lack(bytes, Supply { free: found.f_favail, total: found.f_files }, was_full)?;
    Some(format!(
        "the disk of {} is full, with almost no {lack} left; delete files there, or enlarge the disk",
        path.display()
    ))
}

fn lack(bytes: Supply, inodes: Supply, was_full: bool) -> Option<&'static str> {
    // A file system without a fixed number of inodes, such as btrfs, reports a total of 0, and is never low.
    let is_low = |supply: Supply, threshold: u64| {
        supply.free < threshold.min(supply.total / SMALL_DISK_DIVISOR) * if was_full { 2 } else { 1 }
    };
    if is_low(bytes, MIN_FREE_BYTES) {
        Some("space")
    } else {
        is_low(inodes, MIN_FREE_INODES).then_some("inodes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_below_an_absolute_threshold_and_until_twice_that_is_free() {
        let mib = |free: u64, total: u64| Supply { free: free << 20, total: total << 20 };
        let inodes = |free, total| Supply { free, total };
        let plenty = inodes(500_000, 1_000_000);
        assert_eq!(lack(mib(1_000, 250_000), plenty, false), None, "less than one percent");
        assert_eq!(lack(mib(100, 250_000), plenty, false), Some("space"));
        assert_eq!(lack(mib(200, 250_000), plenty, false), None);
        assert_eq!(lack(mib(200, 250_000), plenty, true), Some("space"));
        assert_eq!(lack(mib(300, 250_000), plenty, true), None);
        assert_eq!(lack(mib(10, 24), plenty, true), None, "a small disk");
        assert_eq!(lack(mib(0, 24), plenty, false), Some("space"));
        assert_eq!(lack(mib(1_000, 2_000), inodes(10, 1_000_000), false), Some("inodes"));
        assert_eq!(lack(mib(1_000, 2_000), inodes(0, 0), true), None, "btrfs");
    }
}
