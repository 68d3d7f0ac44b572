//! Periodically removes expired log events, and the events of deleted log groups, from the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::peer::v1::LogStreamRecord;
use berth_raft::Consensus;
use berth_types::core::time::Timestamp;
use berth_types::logs::limits::PROJECT_LOG_RETENTION;

use super::writer::Change;
use super::{Disk, kept};
use crate::store::epoch::{RESTORE_HOLD, epoch_ms};

/// The interval between deletions of expired log events. Reads already skip expired events, so deleting them only frees
/// space.
const PERIOD: Duration = Duration::from_secs(60);

/// Each sweep reads every stream, so a longer one is followed by a pause of this many times its length.
const PAUSE_FACTOR: u32 = 200;

const IDLE_STREAM: Duration = Duration::from_hours(7 * 24);

/// The retention cutoff of each log group: older events have expired.
#[derive(Clone, Debug, Default)]
pub(super) struct Expiry {
    /// The cutoffs in Unix milliseconds, keyed by group id. `None` means that the group's events never expire.
    groups: BTreeMap<u64, Option<i64>>,
    /// Streams of unknown groups are retained if they were created before this time.
    held_before_ms: Option<i64>,
    /// A stream without events goes if it has been idle since this time.
    idle_before_ms: i64,
    /// The cutoff of the logs that are kept by default, and so have no group.
    kept_before_ms: Option<i64>,
}

// === impl Expiry ===

impl Expiry {
    pub(super) fn new(groups: impl IntoIterator<Item = (u64, Option<Timestamp>)>) -> Self {
        let before = |(id, before): (u64, Option<Timestamp>)| (id, before.map(Timestamp::unix_ms));
        Self { groups: groups.into_iter().map(before).collect(), ..Self::default() }
    }

    /// Also removes the streams whose events the size limit has dropped. One that is still written to must stay.
    pub(super) fn without_emptied(self, now: Timestamp) -> Self {
        Self { idle_before_ms: now.minus(IDLE_STREAM).unix_ms(), ..self }
    }

    /// Retains the logs that are kept by default for their period, whether or not their project still exists.
    pub(super) fn with_kept_logs(self, now: Timestamp) -> Self {
        Self { kept_before_ms: Some(now.minus(PROJECT_LOG_RETENTION).unix_ms()), ..self }
    }

    pub(super) fn is_idle(&self, record: &LogStreamRecord) -> bool {
        record.last_ingestion_ms < self.idle_before_ms
    }

    /// Retains the streams from before a recent restore. Their groups return if a newer backup is restored.
    pub(super) fn after_restore(self, epoch_ms: i64, now: Timestamp) -> Self {
        let is_recent = now < Timestamp::from_unix_ms(epoch_ms).plus(RESTORE_HOLD);
        Self { held_before_ms: is_recent.then_some(epoch_ms), ..self }
    }

    /// Returns the time before which a log stream's events have expired, or `None` if they never expire. All events of
    /// an unknown group have expired, unless they are retained after a restore.
    pub(super) fn before(&self, group: u64, created_at_ms: i64) -> Option<i64> {
        let of_unknown = self.held_before_ms.is_none_or(|held| created_at_ms >= held).then_some(i64::MAX);
        let of_kept = self.kept_before_ms.filter(|_| kept::is_kept(group));
        self.groups.get(&group).copied().unwrap_or_else(|| of_kept.or(of_unknown))
    }
}

/// Periodically removes expired log events from `disk`. Runs until the future is dropped.
pub async fn sweep(disk: Disk, consensus: Consensus) {
    let mut ticks = tokio::time::interval(PERIOD);
    loop {
        ticks.tick().await;
        // Use a linearizable read: stale state could lack a new log group, whose events would then be deleted.
        let Ok(view) = consensus.linearize().await else { continue };
        if view.cluster_id().is_empty() {
            continue;
        }
        let now = Timestamp::from_unix_ms(consensus.expiry_clock().unix_ms());
        let groups = view.every_region().flat_map(|region| region.log_groups());
        let groups: Vec<_> = groups.map(|group| (group.id, group.expired_before(now))).collect();
        let began = tokio::time::Instant::now();
        let expiry = Expiry::new(groups).with_kept_logs(now).without_emptied(now);
        disk.remove_expired(expiry.after_restore(epoch_ms(&view), now)).await;
        ticks.reset_after((began.elapsed() * PAUSE_FACTOR).clamp(PERIOD, PERIOD * 10));
    }
}

// === impl Disk ===

impl Disk {
    /// Removes the events of each listed log group that are older than its cutoff, and all events of unlisted groups.
    pub(crate) async fn expire(&self, groups: impl IntoIterator<Item = (u64, Option<Timestamp>)>) {
        self.remove_expired(Expiry::new(groups)).await;
    }

    async fn remove_expired(&self, expiry: Expiry) {
        for change in [Change::Expire(expiry), Change::CollectGarbage] {
            // Ignore the result, because the archive's writer has already logged any error.
            let _ = self.submit(change).await;
        }
    }
}
