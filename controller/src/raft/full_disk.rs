//! A cluster of one controller whose disk is full.
//!
//! Among several controllers, the one with a full disk waits, and the others go on without it. A single controller has nobody
//! to take over, so it rejects writes before they reach the log, and stays available for reads and backups.

use std::path::Path;

use super::Consensus;
use crate::budget::Space;

// === impl Consensus ===

impl Consensus {
    /// Whether this is the only controller, and has no room for a proposal of this size.
    pub(super) fn is_alone_on_full_disk(&self, bytes: usize) -> bool {
        let Some(directory) = self.data_dir() else { return false };
        let is_alone = {
            let metrics = self.raft().server_metrics();
            let metrics = metrics.borrow();
            metrics.membership_config.nodes().map(|(id, _)| *id).eq([self.id()])
        };
        is_alone && Space::of(directory).is_ok_and(|space| !space.has_room_for_proposal(bytes as u64))
    }

    /// The data directory, if a proposal of this size has to be rejected for lack of room in it.
    pub(crate) fn full_disk(&self, bytes: usize) -> Option<&Path> {
        let directory = self.data_dir().filter(|_| self.is_alone_on_full_disk(bytes))?;
        if self.findings().is_time_to_report_full_disk() {
            tracing::error!(path = %directory.display(), "the disk is full; writes are rejected until space is freed");
        }
        Some(directory)
    }
}
