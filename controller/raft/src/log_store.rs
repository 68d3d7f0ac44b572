//! The on-disk Raft log: openraft's storage interface over the [writer], the [newest entries](tail) in memory
//! and the entries [stored](entry_format) in sled.
//!
//! An append returns as soon as the entries are readable, and calls back when they are durable. A truncation, a purge
//! and a vote return when they are durable. Reads never see a purged entry, although it may stay in sled for a while.

mod change;
mod entry_format;
mod footprint;
mod journal;
pub(super) mod salvage;
mod tail;
mod watermark;
mod writer;

#[cfg(fuzzing)]
pub(super) use journal::fuzz;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, ErrorSubject, ErrorVerb, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tracing::warn;

use crate::disk::{Disk, DiskError};
use crate::limits::APPEND_BYTES;
use crate::overlap::{Log, Syncing};
use crate::storage_error::storage_error;
use crate::vote_store::VoteStore;
use crate::{Entry, LogId, StorageError, TypeConfig, Vote};
use change::Change;
use entry_format::Encoded;
use footprint::Footprint;
use journal::Journal;
use tail::Tail;
use watermark::{Watermark, WatermarkFile};
use writer::Writer;

/// The on-disk Raft log of one controller. Clones share the log.
#[derive(Clone)]
pub(super) struct LogStore {
    tail: Arc<Mutex<Tail>>,
    log: sled::Tree,
    votes: VoteStore,
    writer: Writer,
    writes: Arc<AtomicU64>,
}

const TREE: &str = "log";

/// The name of the file, next to the database, that records how far the log was synced.
pub(super) const SYNCED: &str = watermark::FILE;

// === impl LogStore ===

impl LogStore {
    /// Opens the log, checks that nothing is missing in it, and starts its writer.
    pub(super) fn open(disk: &Arc<Disk>) -> Result<Self, DiskError> {
        let (log, votes) = (disk.tree(TREE)?, VoteStore::open(disk)?);
        let journal = replay_journal(disk, &log, &votes)?;
        let cut = votes.last_purged()?;
        let (last_index, footprint) = drop_torn_entry(&log, cut)?;
        let last = match last_index {
            Some(index) => read_log_id(&log, index)?,
            None => None,
        };
        let tail = Tail::opened(last, cut, footprint);
        let synced = WatermarkFile::open(disk.data_dir()).map_err(DiskError::Read)?;
        let reach =
            Watermark { last: tail.last().map(|last| last.index), vote: votes.vote()?.unwrap_or_default() };
        check_nothing_lost(&reach, &synced.recorded())?;
        let tail = Arc::new(Mutex::new(tail));
        let writer = writer::start(
            (Arc::clone(disk), journal),
            log.clone(),
            votes.clone(),
            Arc::clone(&tail),
            (synced, reach),
        );
        Ok(Self { tail, log, votes, writer: writer?, writes: Arc::default() })
    }

    /// Returns the index of the newest entry, even if it was purged.
    pub(super) fn last(&self) -> Option<u64> {
        self.tail.lock().last().map(|last| last.index)
    }

    /// Returns the id of the newest purged entry. The log starts after it.
    pub(super) fn last_purged(&self) -> Option<LogId> {
        self.tail.lock().last_purged()
    }

    /// Returns an upper estimate of the size in bytes of the entries after `index`.
    pub(super) fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.tail.lock().footprint().bytes_after(index)
    }

    /// Returns the approximate size in bytes of the entries after `after`, up to and including `upto`.
    pub(super) fn bytes_between(&self, after: Option<u64>, upto: Option<u64>) -> u64 {
        let tail = self.tail.lock();
        tail.footprint().bytes_after(after).saturating_sub(tail.footprint().bytes_after(upto))
    }

    /// Returns the index to purge up to so that at most about `bytes` remain, or `None` if the log is already that
    /// small.
    pub(super) fn purge_index_for(&self, bytes: u64) -> Option<u64> {
        self.tail.lock().footprint().purge_index_for(bytes)
    }

    /// Reads the entries of `range`, stopping at a gap or once they total `bytes_max`. The size limit never excludes
    /// the first entry.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, DiskError> {
        let (below, newest) = self.tail.lock().read(&range, bytes_max);
        if below.is_empty() {
            return Ok(entries(newest));
        }
        let (log, wanted) = (self.log.clone(), below.end - below.start);
        let read = tokio::task::spawn_blocking(move || entry_format::read(&log, below, bytes_max));
        let mut found = read.await.map_err(|panicked| DiskError::Read(io::Error::other(panicked)))??;
        let whole = u64::try_from(found.len()) == Ok(wanted);
        let mut left = bytes_max.saturating_sub(found.iter().map(|(_entry, bytes)| bytes).sum());
        for (entry, bytes) in newest.into_iter().take_while(|_| whole) {
            if left == 0 {
                break;
            }
            left = left.saturating_sub(bytes);
            found.push((entry, bytes));
        }
        Ok(entries(found))
    }

    /// Adds entries to the in-memory part of the log, where they can be read at once. Returns the change that writes
    /// them to disk.
    fn push(&self, entries: Vec<Entry>) -> Change {
        let write = self.writes.fetch_add(1, Ordering::SeqCst) + 1;
        let encoded: Vec<Encoded> = entries.iter().map(entry_format::encode).collect();
        let mut tail = self.tail.lock();
        for (entry, encoded) in entries.into_iter().zip(&encoded) {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                proposal.accept();
            }
            tail.push(entry, encoded.bytes.len(), write);
        }
        Change::Append { entries: encoded, write }
    }

    /// Returns the id of the entry before `index`.
    fn log_id_before(&self, index: u64) -> Result<Option<LogId>, DiskError> {
        let Some(before) = index.checked_sub(1) else { return Ok(None) };
        let (kept, cut) = {
            let tail = self.tail.lock();
            (tail.log_id(before), tail.last_purged())
        };
        match kept.or_else(|| cut.filter(|cut| cut.index == before)) {
            Some(log_id) => Ok(Some(log_id)),
            None => read_log_id(&self.log, before),
        }
    }
}

impl Log for LogStore {
    fn start_append(&mut self, entries: Vec<Entry>) -> Syncing {
        self.writer.start(self.push(entries))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        self.read(bounds(&range), usize::MAX).await.map_err(|error| log_error(ErrorVerb::Read, &error))
    }

    /// Reads the entries for one message to a follower, limited in bytes as well as in number.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        self.read(start..end, APPEND_BYTES).await.map_err(|error| log_error(ErrorVerb::Read, &error))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let tail = self.tail.lock();
        Ok(LogState { last_purged_log_id: tail.last_purged(), last_log_id: tail.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let saved = self.writer.write(Change::Vote(*vote)).await;
        saved.map_err(|error| storage_error(ErrorSubject::Vote, ErrorVerb::Write, &error))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        self.votes.vote().map_err(|error| storage_error(ErrorSubject::Vote, ErrorVerb::Read, &error))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.writer.set_committed(committed);
        Ok(())
    }

    /// Returns the commit index that is stored on disk, or `None` if it points beyond the end of the log.
    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        let committed = self.writer.committed();
        let last = self.tail.lock().last();
        Ok(committed.filter(|committed| last.is_some_and(|last| committed.index <= last.index)))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.writer.append(self.push(entries.into_iter().collect()), callback);
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let last = self.log_id_before(log_id.index).map_err(|error| log_error(ErrorVerb::Read, &error))?;
        self.tail.lock().truncate(log_id.index, last);
        let truncated = self.writer.write(Change::Truncate { since: log_id.index }).await;
        truncated.map_err(|error| log_error(ErrorVerb::Delete, &error))
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.tail.lock().purge(log_id);
        let purged = self.writer.write(Change::Purge { upto: log_id }).await;
        purged.map_err(|error| log_error(ErrorVerb::Delete, &error))
    }
}

/// Replays the journal into sled, which may lack the most recent changes, and starts a new journal generation.
fn replay_journal(disk: &Disk, log: &sled::Tree, votes: &VoteStore) -> Result<Journal, DiskError> {
    let (mut journal, records) = Journal::open(&disk.dir(), votes.generation()?).map_err(DiskError::Read)?;
    for record in records {
        record.changes.iter().try_for_each(|change| change.apply(log, votes))?;
        votes.put_committed(record.committed.as_ref()).map_err(DiskError::write)?;
    }
    // Start a new journal generation even if nothing was replayed. Otherwise, stale records that follow a corrupt one
    // could later be read as if they followed a new record.
    let generation = votes.next_generation()?;
    disk.sync().map_err(DiskError::Sync)?;
    journal.begin(generation).map_err(DiskError::Write)?;
    Ok(journal)
}

/// Returns an error if the log or the vote is older than what was recorded as synced.
fn check_nothing_lost(found: &Watermark, noted: &Watermark) -> Result<(), DiskError> {
    match noted.last {
        Some(synced) if found.last < Some(synced) => Err(DiskError::Truncated { last: found.last, synced }),
        _ if found.vote < noted.vote => Err(DiskError::VoteLost),
        _ => Ok(()),
    }
}

fn entries(found: Vec<(Entry, usize)>) -> Vec<Entry> {
    found.into_iter().map(|(entry, _bytes)| entry).collect()
}

fn log_error(verb: ErrorVerb, error: &(impl std::error::Error + 'static)) -> StorageError {
    storage_error(ErrorSubject::Logs, verb, error)
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

fn read_log_id(log: &sled::Tree, index: u64) -> Result<Option<LogId>, DiskError> {
    Ok(entry_format::read(log, index..index + 1, usize::MAX)?.first().map(|(entry, _bytes)| entry.log_id))
}

/// Scans the log after `cut`, and returns the index of the newest complete entry and the log's size estimates. An
/// incomplete last entry is dropped: it was never synced, and so never acknowledged. A gap anywhere else is corruption.
fn drop_torn_entry(log: &sled::Tree, cut: Option<LogId>) -> Result<(Option<u64>, Footprint), DiskError> {
    let first = cut.map_or(0, |cut| cut.index + 1);
    let mut whole = None;
    let mut open: Option<(u64, u16)> = None;
    let mut footprint = Footprint::default();
    for pair in log.range(entry_format::key(first)..) {
        let (key, value) = pair.map_err(DiskError::read)?;
        let (index, part) = entry_format::parse_key(&key)?;
        let (expected, parts_left) = match (open, part) {
            (None, 0) => (whole.map_or(first, |whole| whole + 1), entry_format::part_count(&value)?),
            (Some((expected, parts_left)), 1..) => (expected, parts_left),
            _ => return Err(DiskError::Gap { before: index }),
        };
        if index != expected {
            return Err(DiskError::Gap { before: index });
        }
        footprint.add(index, value.len());
        open = (parts_left > 1).then_some((index, parts_left - 1));
        whole = if open.is_none() { Some(index) } else { whole };
    }
    if let Some((torn, _parts_left)) = open {
        warn!(index = torn, "dropping a partially written log entry");
        entry_format::remove_from(log, torn)?;
    }
    Ok((whole, footprint))
}

#[cfg(test)]
mod tests;
