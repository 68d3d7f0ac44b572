//! Bounds the size of the Raft log in bytes.
//!
//! openraft only counts entries: it takes a snapshot after a number of entries, and retains a number of them behind it.
//! An entry may be a hundred bytes or a mebibyte, so this module also triggers snapshots and purges by size.

use std::convert::Infallible;
use std::time::Duration;

use openraft::{BasicNode, Raft, RaftMetrics};
use tokio::time::MissedTickBehavior;
use tracing::debug;

use crate::limits::LOG_PART_BEHIND_SNAPSHOT;
use crate::log_store::LogStore;
use crate::{ControllerId, LogId, TypeConfig};

/// The compaction action to request from openraft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Snapshot,
    Purge { upto: u64 },
    Nothing,
}

/// The interval between checks of the log's size. Even when written at 100 MB per second, the log exceeds its limits by
/// less than half between two checks.
const PERIOD: Duration = Duration::from_secs(1);

/// Periodically triggers snapshots and purges, so that at most about `bytes` of log are newer than the snapshot. Runs
/// until it is dropped.
pub(super) async fn run(raft: Raft<TypeConfig>, log: LogStore, bytes: u64) -> Infallible {
    let mut interval = tokio::time::interval(PERIOD);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let step = step(&raft.metrics().borrow(), &log, bytes);
        let requested = match step {
            Step::Snapshot => raft.trigger().snapshot().await,
            Step::Purge { upto } => raft.trigger().purge_log(upto).await,
            Step::Nothing => Ok(()),
        };
        if let Err(error) = requested {
            debug!(%error, ?step, "consensus is stopping");
        }
    }
}

fn step(metrics: &RaftMetrics<ControllerId, BasicNode>, log: &LogStore, bytes: u64) -> Step {
    let index = |log_id: Option<LogId>| log_id.map(|log_id| log_id.index);
    let snapshot = index(metrics.snapshot);
    let behind = log.bytes_between(index(metrics.purged), snapshot);
    let since = log.bytes_after(snapshot);
    if since > bytes && index(metrics.last_applied) > snapshot {
        return Step::Snapshot;
    }
    let kept = bytes / LOG_PART_BEHIND_SNAPSHOT;
    if behind <= kept {
        return Step::Nothing;
    }
    match (log.purge_index_for(since + kept), snapshot) {
        // Entries that no snapshot covers are never purged, however large they are.
        (Some(target), Some(snapshot)) => Step::Purge { upto: target.min(snapshot) },
        _ => Step::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use openraft::storage::RaftLogStorageExt;
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::*;
    use crate::Entry;
    use crate::disk::Disk;
    use crate::proposal::Proposal;

    const ENTRY_MIB: u64 = 4;
    const MIB: u64 = 32;

    fn log_id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, ControllerId::from(1)), index)
    }

    fn metrics(snapshot: Option<u64>, applied: u64) -> RaftMetrics<ControllerId, BasicNode> {
        RaftMetrics {
            snapshot: snapshot.map(log_id),
            last_applied: Some(log_id(applied)),
            ..RaftMetrics::new_initial(ControllerId::from(1))
        }
    }

    #[tokio::test]
    async fn a_log_of_few_large_entries_is_compacted_by_size() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = LogStore::open(&Arc::new(Disk::open(dir.path()).unwrap())).unwrap();
        let step = |metrics: &RaftMetrics<_, _>, log: &LogStore| step(metrics, log, MIB << 20);
        let enough = MIB / ENTRY_MIB;
        let envelope = Bytes::from(vec![1; usize::try_from(ENTRY_MIB << 20).unwrap()]);
        for index in 0..enough {
            assert_eq!(step(&metrics(None, index), &log), Step::Nothing);
            let payload = EntryPayload::Normal(Proposal::new([envelope.clone()]));
            log.blocking_append([Entry { log_id: log_id(index), payload }]).await.unwrap();
        }
        let last = enough - 1;
        assert_eq!(step(&metrics(None, last), &log), Step::Snapshot);
        let kept = MIB / LOG_PART_BEHIND_SNAPSHOT / ENTRY_MIB;
        assert_eq!(step(&metrics(Some(last), last), &log), Step::Purge { upto: last + 1 - kept });
        let purged = RaftMetrics { purged: Some(log_id(last + 1 - kept)), ..metrics(Some(last), last) };
        assert_eq!(step(&purged, &log), Step::Nothing);
    }
}
