//! Handles a full disk in a cluster of one controller.
//!
//! With several controllers, the one with a full disk waits, and the others continue without it. A single controller
//! has no replacement, so it rejects writes before they reach the log, and stays available for reads and backups.

use std::path::Path;

use crate::Consensus;
use crate::disk_space::DiskSpace;

// === impl Consensus ===

impl Consensus {
    /// Returns whether this is the only controller, and its disk has no space for a proposal of `bytes`.
    pub(super) fn is_alone_on_full_disk(&self, bytes: usize) -> bool {
        let Some(directory) = self.data_dir() else { return false };
        let is_alone = {
            let metrics = self.raft().server_metrics();
            let metrics = metrics.borrow();
            metrics.membership_config.nodes().map(|(id, _)| *id).eq([self.id()])
        };
        is_alone && DiskSpace::of(directory).is_ok_and(|space| !space.has_room_for_proposal(bytes as u64))
    }

    /// Returns the data directory if a proposal of `bytes` must be rejected because that directory is out of space.
    pub(crate) fn full_disk(&self, bytes: usize) -> Option<&Path> {
        let directory = self.data_dir().filter(|_| self.is_alone_on_full_disk(bytes))?;
        if self.comparison().is_time_to_report_full_disk() {
            tracing::error!(path = %directory.display(), "the disk is full; writes are rejected until space is freed");
        }
        Some(directory)
    }
}
