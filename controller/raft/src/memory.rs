//! An in-memory Raft log for simulated controllers. It persists as long as a clone of the [`MemoryDisk`] exists: a
//! simulated crash drops the controller and retains the disk.
//!
//! A sync may take simulated time, and a power failure loses unsynced data. No threads are involved, so a simulated run
//! depends only on its seed.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::overlap::{self, Syncing};
use crate::proposal::Proposal;
use crate::snapshot_store::InMemory;
use crate::{ControllerId, Entry, LogId, StorageError, TypeConfig, Vote};

/// The simulated disk of one controller. Clones share the contents.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    log: Arc<Mutex<Log>>,
    pub(super) snapshot: Arc<Mutex<Option<InMemory>>>,
    /// Returns the duration of each sync. With `None`, writes are durable immediately.
    latency: Option<Arc<dyn Fn() -> Duration + Send + Sync>>,
    is_full: watch::Sender<bool>,
    /// An injected bug for tests: a leader's append is reported as synced before it is.
    acks_before_sync: bool,
}

#[derive(Default)]
struct Log {
    id: Option<ControllerId>,
    entries: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    last_purged: Option<LogId>,
    /// The index of the last entry and the last known commit index, as they would be after a power failure.
    synced: (Option<u64>, Option<LogId>),
}

// === impl MemoryDisk ===

impl MemoryDisk {
    /// Creates a disk on which each sync takes the time that `latency` returns.
    pub fn slow(latency: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self { latency: Some(Arc::new(latency)), ..Self::default() }
    }

    /// Returns this disk with an injected bug: a leader's appends are reported as synced before they are.
    #[cfg(test)]
    pub(super) fn lying(self) -> Self {
        Self { acks_before_sync: true, ..self }
    }

    /// Returns the index of the newest durable entry.
    #[cfg(test)]
    pub(super) fn synced(&self) -> Option<u64> {
        self.log.lock().synced.0
    }

    /// Returns whether a power failure would lose an entry now.
    #[cfg(test)]
    pub(super) fn is_syncing(&self) -> bool {
        let log = self.log.lock();
        log.last() > log.synced.0
    }

    /// While the disk is full, its writes wait, as those of the real log do.
    pub fn set_full(&self, is_full: bool) {
        self.is_full.send_replace(is_full);
    }

    async fn wait_for_space(&self) {
        // This cannot fail while `self` holds the sender.
        drop(self.is_full.subscribe().wait_for(|is_full| !is_full).await);
    }

    /// Simulates a power failure by dropping all unsynced data. The disk's controller must already be stopped.
    pub fn lose_power(&self) {
        let mut log = self.log.lock();
        let (last, committed) = log.synced;
        log.entries.retain(|index, _| Some(*index) <= last);
        log.committed = committed;
    }

    /// Silently changes the commands in the log, so that a replay gives a different state. The disk's controller must
    /// already be stopped.
    pub fn tamper(&self, change: impl Fn(&mut [u8])) {
        for entry in self.log.lock().entries.values_mut() {
            if let EntryPayload::Normal(proposal) = &mut entry.payload {
                let mut envelopes: Vec<Vec<u8>> = proposal.envelopes().iter().map(|it| it.to_vec()).collect();
                envelopes.iter_mut().for_each(|envelope| change(envelope));
                *proposal = Proposal::new(envelopes.into_iter().map(Into::into).collect::<Vec<_>>());
            }
        }
    }

    /// Appends entries, and returns a future that syncs them.
    fn write(&self, entries: Vec<Entry>) -> impl Future<Output = ()> + Send + use<> {
        let mut log = self.log.lock();
        for entry in entries {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                proposal.accept();
            }
            log.entries.insert(entry.log_id.index, entry);
        }
        let (disk, written) = (self.clone(), (log.last(), log.committed));
        async move {
            disk.wait_for_space().await;
            if let Some(latency) = &disk.latency {
                tokio::time::sleep(latency()).await;
            }
            let mut log = disk.log.lock();
            log.synced = log.synced.max((written.0.min(log.last()), written.1));
        }
    }

    /// Returns the stored controller id. At the first start, `draw` generates it.
    pub(super) fn id(&self, draw: impl FnOnce() -> ControllerId) -> ControllerId {
        *self.log.lock().id.get_or_insert_with(draw)
    }
}

impl Log {
    fn last(&self) -> Option<u64> {
        self.entries.keys().next_back().copied().or_else(|| self.last_purged.map(|cut| cut.index))
    }
}

impl overlap::Log for MemoryDisk {
    fn start_append(&mut self, entries: Vec<Entry>) -> Syncing {
        let (sync, (done, syncing)) = (self.write(entries), oneshot::channel());
        let done = if self.acks_before_sync { done.send(Ok(())).err().and(None) } else { Some(done) };
        #[expect(
            clippy::disallowed_methods,
            reason = "the task simulates the disk, and must end with a simulated crash"
        )]
        tokio::spawn(async move {
            sync.await;
            drop(done.map(|done| done.send(Ok(()))));
        });
        syncing
    }
}

impl Debug for MemoryDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MemoryDisk({} entries)", self.log.lock().entries.len())
    }
}

impl RaftLogReader<TypeConfig> for MemoryDisk {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        Ok(self.log.lock().entries.range(range).map(|(_index, entry)| entry.clone()).collect())
    }
}

impl RaftLogStorage<TypeConfig> for MemoryDisk {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let log = self.log.lock();
        let last = log.entries.last_key_value().map(|(_index, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: log.last_purged, last_log_id: last.or(log.last_purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.wait_for_space().await;
        self.log.lock().vote = Some(*vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.log.lock().vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.log.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.log.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let sync = self.write(entries.into_iter().collect());
        sync.await;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let mut log = self.log.lock();
        log.entries.split_off(&log_id.index);
        log.synced.0 = log.synced.0.min(log.last());
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let mut log = self.log.lock();
        log.last_purged = Some(log_id);
        log.entries = log.entries.split_off(&(log_id.index + 1));
        log.synced.0 = log.synced.0.max(Some(log_id.index));
        Ok(())
    }
}
