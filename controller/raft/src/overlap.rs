//! Wraps the log so that a leader syncs its entries in parallel with replicating them (Raft thesis 10.2.1,
//! docs/design/raft-and-storage.md).
//!
//! openraft replicates an entry only after its own append is reported as flushed. So a leader's append is reported
//! immediately, and three rules keep that safe:
//!
//! 1. **A commit waits for the leader's sync.** openraft's main loop blocks in `save_committed`, before it applies
//!    anything or handles another message. Followers learn only of commits that have passed that point ([`Commits`]).
//! 2. **A leader never resumes its term after a restart.** Its log may have lost entries that followers have, and it
//!    would reuse their ids for other entries. Its own vote is stored and read as that of a candidate.
//! 3. **Every other write waits** for the leader's earlier appends, and for its own sync.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{ErrorSubject, ErrorVerb, OptionalSend, RaftLogReader};
use tokio::sync::oneshot;

use crate::commits::Commits;
use crate::storage_error::storage_error;
use crate::{ControllerId, Entry, LogId, StorageError, TypeConfig, Vote};

/// A log that can append without waiting for its disk.
pub(super) trait Log: RaftLogStorage<TypeConfig> {
    /// Appends the entries so that they can be read at once, and starts syncing them to disk.
    fn start_append(&mut self, entries: Vec<Entry>) -> Syncing;
}

/// Completes when an append is durable.
pub(super) type Syncing = oneshot::Receiver<io::Result<()>>;

/// A log wrapper that reports a leader's appends as flushed before they are synced, and delays commits until they are.
pub(super) struct OverlappedLog<L> {
    id: ControllerId,
    log: L,
    commits: Commits,
    /// Whether the newest vote makes this controller the leader. openraft always saves a vote before it appends entries
    /// under that vote.
    is_leader: bool,
    /// The pending syncs of appends that were already reported to openraft as flushed, each with its first index. The
    /// limit on entries in flight bounds their number.
    unsynced: VecDeque<(u64, Syncing)>,
}

// === impl OverlappedLog ===

impl<L: Log> OverlappedLog<L> {
    pub(super) fn new(id: ControllerId, log: L, commits: Commits) -> Self {
        Self { id, log, commits, is_leader: false, unsynced: VecDeque::new() }
    }

    /// Waits until the entries up to `index` are durable.
    async fn sync_to(&mut self, index: u64) -> Result<(), StorageError> {
        while let Some((_first, syncing)) = self.unsynced.pop_front_if(|(first, _)| *first <= index) {
            let synced = syncing.await.unwrap_or_else(|stopped| Err(io::Error::other(stopped)));
            synced.map_err(|error| storage_error(ErrorSubject::Logs, ErrorVerb::Write, &error))?;
        }
        Ok(())
    }

    /// Returns `vote` as it is restored after a restart. If the vote makes this controller the leader, it is downgraded
    /// to a candidate's vote.
    fn durable(&self, vote: Vote) -> Vote {
        Vote { committed: vote.committed && vote.leader_id.node_id != self.id, ..vote }
    }
}

impl<L: Log> RaftLogReader<TypeConfig> for OverlappedLog<L> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        self.log.try_get_log_entries(range).await
    }
}

impl<L: Log> RaftLogStorage<TypeConfig> for OverlappedLog<L> {
    type LogReader = L::LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.log.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.sync_to(u64::MAX).await?;
        self.is_leader = vote.committed && vote.leader_id.node_id == self.id;
        let vote = self.durable(*vote);
        self.log.save_vote(&vote).await
    }

    /// Reads the stored vote. A vote that makes this controller the leader is downgraded to a candidate's vote, because
    /// older Berth releases did not downgrade it before storing it.
    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.log.read_vote().await?.map(|vote| self.durable(vote)))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        if let Some(committed) = committed {
            self.sync_to(committed.index).await?;
            self.commits.commit(committed);
        }
        self.log.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        self.log.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        if !self.is_leader {
            return self.log.append(entries, callback).await;
        }
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let Some((first, last)) = entries.first().zip(entries.last()) {
            let (first, last) = (first.log_id.index, last.log_id.index);
            self.unsynced.push_back((first, self.log.start_append(entries)));
            self.commits.append(last);
        }
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.sync_to(u64::MAX).await?;
        self.log.truncate(log_id).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.sync_to(u64::MAX).await?;
        self.log.purge(log_id).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use openraft::CommittedLeaderId;
    use openraft::storage::RaftLogStorageExt as _;

    use super::*;
    use crate::MemoryDisk;

    fn log_id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(3, 1.into()), index)
    }

    fn blank(index: u64) -> [Entry; 1] {
        [Entry { log_id: log_id(index), payload: openraft::EntryPayload::Blank }]
    }

    /// Returns the log of controller 1, with a stored vote for `leader`.
    async fn led_by(leader: u64) -> (OverlappedLog<MemoryDisk>, MemoryDisk, Commits) {
        let (disk, commits) = (MemoryDisk::slow(|| Duration::from_millis(10)), Commits::default());
        let mut log = OverlappedLog::new(1.into(), disk.clone(), commits.clone());
        log.save_vote(&Vote::new_committed(3, leader.into())).await.unwrap();
        (log, disk, commits)
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_replicates_before_its_sync_and_commits_after_it() {
        let (mut log, disk, commits) = led_by(1).await;
        log.blocking_append(blank(0)).await.unwrap();
        assert_eq!((log.try_get_log_entries(..).await.unwrap().len(), disk.synced()), (1, None));
        let mut committing = Box::pin(log.save_committed(Some(log_id(0))));
        assert!((&mut committing).now_or_never().is_none());
        assert_eq!(commits.committed(), None);
        committing.await.unwrap();
        assert_eq!((disk.synced(), commits.committed()), (Some(0), Some(log_id(0))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_acknowledges_only_synced_entries_even_if_it_led_before() {
        let (mut log, disk, _commits) = led_by(1).await;
        log.blocking_append(blank(0)).await.unwrap();
        log.save_vote(&Vote::new_committed(4, 2.into())).await.unwrap();
        assert_eq!(disk.synced(), Some(0));
        log.blocking_append(blank(1)).await.unwrap();
        assert_eq!(disk.synced(), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leaders_own_vote_is_stored_and_read_as_a_candidates() {
        let (mut log, mut disk, _commits) = led_by(1).await;
        let candidate = Some(Vote::new(3, 1.into()));
        assert_eq!(disk.read_vote().await.unwrap(), candidate, "an earlier release reads this");
        disk.save_vote(&Vote::new_committed(3, 1.into())).await.unwrap();
        assert_eq!(log.read_vote().await.unwrap(), candidate, "an earlier release wrote this");
        assert_eq!(led_by(2).await.0.read_vote().await.unwrap(), Some(Vote::new_committed(3, 2.into())));
    }
}
