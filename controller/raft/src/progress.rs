//! The controller's probe for the watchdog. It needs neither a leader nor a quorum.

use std::time::Duration;

use crate::Consensus;
use crate::disk_space::DiskSpace;

/// The interval at which a pending watchdog probe checks for a full disk.
const DISK_POLL: Duration = Duration::from_secs(1);

// === impl Consensus ===

impl Consensus {
    /// Completes once Raft's main loop has responded and the state machine is current or has advanced.
    /// Also completes if the disk is full: writes wait on purpose then, and a restart would not help.
    pub async fn shows_progress(self) {
        let mut probe = std::pin::pin!(async {
            let applied = self.view().revision();
            // These calls fail only if Raft has stopped, which ends the process.
            if let Ok(Some(committed)) = self.raft().with_raft_state(|state| state.committed).await {
                let _ = self.feed().wait_for_revision(committed.index.min(applied + 1)).await;
            }
        });
        let is_full =
            || self.data_dir().is_some_and(|path| DiskSpace::of(path).is_ok_and(DiskSpace::is_below_reserve));
        while tokio::time::timeout(DISK_POLL, &mut probe).await.is_err() && !is_full() {}
    }
}
