//! Periodically removes expired log events, and the events of deleted log groups, from the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_model::core::time::Timestamp;

use super::Disk;
use super::writer::Change;
use crate::raft::Consensus;

/// The interval between deletions of expired log events. Reads already skip expired events, so deleting them only frees
/// space.
const PERIOD: Duration = Duration::from_secs(60);

/// The retention cutoff of each log group: older events have expired.
#[derive(Clone, Debug, Default)]
pub(super) struct Expiry {
    /// The cutoffs in Unix milliseconds, keyed by group id. `None` means that the group's events never expire.
    groups: BTreeMap<u64, Option<i64>>,
}

// === impl Expiry ===

impl Expiry {
    pub(super) fn new(groups: impl IntoIterator<Item = (u64, Option<Timestamp>)>) -> Self {
        let before = |(id, before): (u64, Option<Timestamp>)| (id, before.map(Timestamp::unix_ms));
        Self { groups: groups.into_iter().map(before).collect() }
    }

    /// Returns the time before which a log group's events have expired, or `None` if they never expire. All events of
    /// an unknown group have expired.
    pub(super) fn before(&self, group: u64) -> Option<i64> {
        self.groups.get(&group).copied().unwrap_or(Some(i64::MAX))
    }
}

/// Periodically removes expired log events from `disk`. Runs until the future is dropped.
pub async fn sweep(disk: Disk, consensus: Consensus) {
    let mut ticks = tokio::time::interval(PERIOD);
    loop {
        ticks.tick().await;
        // Use a linearizable read: stale state could lack a new log group, whose events would then be deleted.
        let Ok(view) = consensus.linearize().await else { continue };
        let now = Timestamp::from_unix_ms(consensus.expiry_clock().unix_ms());
        let groups = view.every_region().flat_map(|region| region.log_groups());
        let groups: Vec<_> = groups.map(|group| (group.id, group.expired_before(now))).collect();
        disk.expire(groups).await;
    }
}

// === impl Disk ===

impl Disk {
    /// Removes the events of each listed log group that are older than its cutoff, and all events of unlisted groups.
    pub(crate) async fn expire(&self, groups: impl IntoIterator<Item = (u64, Option<Timestamp>)>) {
        for change in [Change::Expire(Expiry::new(groups)), Change::CollectGarbage] {
            // Ignore the result, because the archive's writer has already logged any error.
            let _ = self.submit(change).await;
        }
    }
}
