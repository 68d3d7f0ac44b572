//! The log writer: the thread that performs all log writes to sled, and the only place that waits for the disk.
//!
//! The thread takes writes in the order in which openraft issued them. It writes all queued changes to the
//! [journal](super::journal), with one sync, and then to sled. Appends are acknowledged before sled has them, because
//! they are read from the in-memory tail until then. Writes that arrive during a sync share the next one (group
//! commit). While idle, the thread deletes purged entries in small batches.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::time::Duration;

use berth_process::telemetry::chain;
use openraft::storage::LogFlushed;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::error;

use super::change::Change;
use super::entry_format;
use super::journal::{Journal, Record};
use super::tail::Tail;
use super::watermark::{MAX_SYNC_DELAY, Watermark, WatermarkFile};
use crate::disk::{Disk, DiskError};
use crate::disk_space::wait_for_space;
use crate::limits::LOG_SWEEP_KEYS;
use crate::overlap::Syncing;
use crate::vote_store::VoteStore;
use crate::{LogId, TypeConfig};

/// A handle to the log writer thread. Clones write to the same log, and the thread ends when the last one is dropped.
#[derive(Clone)]
pub(super) struct Writer {
    writes: Sender<Write>,
    committed: Committed,
}

/// The newest entry that is known to be committed. It is persisted along with the next write.
type Committed = Arc<Mutex<Option<LogId>>>;

/// A queued change, and the waiter to notify when it is durable.
struct Write {
    change: Change,
    done: Completion,
}

/// How to report that a change is durable: to a waiting caller, or through openraft's callback.
enum Completion {
    Caller(oneshot::Sender<io::Result<()>>),
    Flushed(LogFlushed<TypeConfig>),
}

/// The state of the log writer thread.
struct Thread {
    disk: Arc<Disk>,
    journal: Journal,
    log: sled::Tree,
    votes: VoteStore,
    tail: Arc<Mutex<Tail>>,
    writes: Receiver<Write>,
    committed: Committed,
    watermark_file: WatermarkFile,
    /// The last index and the vote that this writer has made durable.
    watermark: Watermark,
    /// Entries below this index are purged and may still be in sled.
    sweep_below: Option<u64>,
    /// When the disk was last found to have enough free space.
    space_checked: Option<Instant>,
    /// The first write error. After it, the contents of the disk are unknown, so no further write is acknowledged.
    failed: Option<String>,
}

/// Free disk space is checked again after this much time or this many written bytes. Both limits are well within the
/// safety margin that the check leaves.
const SPACE_CHECK_VALIDITY: (Duration, u64) = (Duration::from_millis(10), 256 << 10);

const STOPPED: &str = "the log writer has stopped";

/// Starts the writer thread. It first deletes entries that an earlier run purged but did not get to delete.
pub(super) fn start(
    (disk, journal): (Arc<Disk>, Journal),
    log: sled::Tree,
    votes: VoteStore,
    tail: Arc<Mutex<Tail>>,
    (watermark_file, watermark): (WatermarkFile, Watermark),
) -> Result<Writer, DiskError> {
    let (sender, writes) = channel();
    let committed: Committed = Arc::new(Mutex::new(votes.committed()?));
    let sweep_below = Some(tail.lock().first_index());
    let thread = Thread {
        disk,
        journal,
        log,
        votes,
        tail,
        writes,
        committed: Arc::clone(&committed),
        watermark_file,
        watermark,
        sweep_below,
        space_checked: None,
        failed: None,
    };
    std::thread::Builder::new()
        .name("log-writer".to_owned())
        .spawn(move || thread.run())
        .map_err(DiskError::Write)?;
    Ok(Writer { writes: sender, committed })
}

// === impl Writer ===

impl Writer {
    /// Queues a change, and calls `flushed` when it is durable.
    pub(super) fn append(&self, change: Change, flushed: LogFlushed<TypeConfig>) {
        if let Err(unsent) = self.writes.send(Write { change, done: Completion::Flushed(flushed) }) {
            unsent.0.done.complete(Some(STOPPED));
        }
    }

    /// Queues a change, and returns a receiver that completes when it is durable.
    pub(super) fn start(&self, change: Change) -> Syncing {
        let (done, written) = oneshot::channel();
        if let Err(unsent) = self.writes.send(Write { change, done: Completion::Caller(done) }) {
            unsent.0.done.complete(Some(STOPPED));
        }
        written
    }

    /// Writes a change and waits until it is durable.
    pub(super) async fn write(&self, change: Change) -> io::Result<()> {
        self.start(change).await.map_err(|_dropped| io::Error::other(STOPPED))?
    }

    /// Returns the last known commit index.
    pub(super) fn committed(&self) -> Option<LogId> {
        *self.committed.lock()
    }

    /// Records the last known commit index in memory, without waiting. The next write persists it.
    pub(super) fn set_committed(&self, committed: Option<LogId>) {
        *self.committed.lock() = committed;
    }
}

// === impl Thread ===

impl Thread {
    fn run(mut self) {
        while let Some(first) = self.next() {
            let mut waiting = vec![first];
            waiting.extend(self.writes.try_iter());
            self.commit(waiting);
        }
        // Sync sled on exit. The journal already makes the data durable, but an older Berth release reads only sled.
        if !self.journal.is_empty() {
            self.attempt(Self::begin_journal);
        }
    }

    /// Waits for the next write, and deletes purged entries while idle. Returns `None` once every [`Writer`] is
    /// dropped.
    fn next(&mut self) -> Option<Write> {
        while self.sweep_below.is_some() {
            match self.writes.try_recv() {
                Ok(write) => return Some(write),
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => self.sweep(),
            }
        }
        if self.watermark_file.is_dirty() {
            match self.writes.recv_timeout(MAX_SYNC_DELAY) {
                Ok(write) => return Some(write),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => self.sync_watermark(),
            }
        }
        self.writes.recv().ok()
    }

    fn sync_watermark(&mut self) {
        if let Err(error) = self.watermark_file.sync() {
            self.fail(&DiskError::Sync(error));
        }
    }

    /// Writes a batch of changes with one sync, and acknowledges them in order.
    fn commit(&mut self, writes: Vec<Write>) {
        let (changes, mut waiting): (Vec<_>, Vec<_>) =
            writes.into_iter().map(|it| (it.change, it.done)).unzip();
        let bytes = changes.iter().map(Change::bytes).sum();
        self.attempt(|thread| thread.write_journal(&changes, bytes));
        if changes.iter().all(|change| matches!(change, Change::Append { .. })) {
            waiting.drain(..).for_each(|done| done.complete(self.failed.as_deref()));
        }
        self.attempt(|thread| thread.write_sled(&changes, bytes));
        waiting.into_iter().for_each(|done| done.complete(self.failed.as_deref()));
        if self.journal.is_full() {
            self.attempt(Self::begin_journal);
        }
        if self.watermark_file.is_overdue() {
            self.sync_watermark();
        }
    }

    /// Runs `step` and records its failure. Does nothing if an earlier step has failed.
    fn attempt(&mut self, step: impl FnOnce(&mut Self) -> Result<(), DiskError>) {
        if self.failed.is_none()
            && let Err(error) = step(self)
        {
            self.fail(&error);
        }
    }

    fn write_journal(&mut self, changes: &[Change], bytes: u64) -> Result<(), DiskError> {
        if bytes > SPACE_CHECK_VALIDITY.1
            || self.space_checked.is_none_or(|at| at.elapsed() > SPACE_CHECK_VALIDITY.0)
        {
            wait_for_space(self.disk.data_dir(), bytes);
        }
        for change in changes {
            if let Change::Truncate { since } = change {
                self.watermark_file.lower(since.checked_sub(1)).map_err(DiskError::Write)?;
            }
        }
        let record = Record { changes: changes.iter().collect(), committed: *self.committed.lock() };
        self.disk.timed(|| self.journal.write(&record)).map_err(DiskError::Sync)
    }

    fn write_sled(&mut self, changes: &[Change], bytes: u64) -> Result<(), DiskError> {
        wait_for_space(self.disk.data_dir(), bytes);
        self.space_checked = Some(Instant::now());
        changes.iter().try_for_each(|change| self.apply(change))?;
        self.watermark_file.record(self.watermark).map_err(DiskError::Write)
    }

    fn apply(&mut self, change: &Change) -> Result<(), DiskError> {
        change.apply(&self.log, &self.votes)?;
        match change {
            Change::Append { entries, write } => {
                self.tail.lock().written(*write);
                self.watermark.last = entries.last().map(|last| last.index).or(self.watermark.last);
            }
            Change::Truncate { since } => self.watermark.last = since.checked_sub(1),
            Change::Purge { upto } => {
                self.sweep_below = Some(upto.index + 1);
                self.watermark.last = self.watermark.last.max(Some(upto.index));
            }
            Change::Vote(vote) => self.watermark.vote = *vote,
        }
        Ok(())
    }

    /// Syncs sled, and then restarts the write-ahead journal with the next generation number.
    fn begin_journal(&mut self) -> Result<(), DiskError> {
        self.votes.put_committed(self.committed.lock().as_ref()).map_err(DiskError::write)?;
        let generation = self.votes.next_generation()?;
        self.disk.sync().map_err(DiskError::Sync)?;
        self.journal.begin(generation).map_err(DiskError::Write)
    }

    /// Deletes one batch of purged entries from sled.
    fn sweep(&mut self) {
        let Some(below) = self.sweep_below else { return };
        match entry_format::remove_below(&self.log, below, LOG_SWEEP_KEYS) {
            Ok(0) => self.sweep_below = None,
            Ok(_removed) => {}
            Err(error) => {
                self.sweep_below = None;
                self.fail(&error);
            }
        }
    }

    fn fail(&mut self, error: &DiskError) {
        let error = chain(error).to_string();
        error!(error, "cannot write the log; no further writes will be acknowledged");
        self.failed = Some(error);
    }
}

// === impl Completion ===

impl Completion {
    fn complete(self, failed: Option<&str>) {
        let result = failed.map_or(Ok(()), |failed| Err(io::Error::other(failed.to_owned())));
        match self {
            // The caller may have stopped waiting, which does not affect the write.
            Self::Caller(done) => drop(done.send(result)),
            Self::Flushed(flushed) => flushed.log_io_completed(result),
        }
    }
}
