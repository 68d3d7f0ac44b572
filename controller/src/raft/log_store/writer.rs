//! The one owner of every write to sled, and the only place that waits for the device.
//!
//! A thread of its own takes writes in the order in which openraft made them, puts everything that is waiting into the
//! [journal](super::journal), which syncs once, and then into sled. Appends are acknowledged before sled has them, because
//! they are read from the tail until then. While one sync runs the next writes gather: that is the group commit.
//! While nobody waits it deletes purged entries, a few at a time.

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

use super::super::disk::{Disk, DiskError};
use super::super::overlap::Syncing;
use super::super::vote_store::VoteStore;
use super::super::{LogId, TypeConfig};
use super::change::Change;
use super::journal::{Journal, Record};
use super::stored;
use super::synced::{Reach, SETTLE_AFTER, Synced};
use super::tail::Tail;
use crate::budget::wait_for_room;
use crate::limits::LOG_SWEEP_KEYS;

/// Where writes go. Clones write to the same log; the thread ends with the last of them.
#[derive(Clone)]
pub(super) struct Writer {
    writes: Sender<Write>,
    committed: Committed,
}

/// The newest entry that is known to be committed. It reaches the device along with the next write.
type Committed = Arc<Mutex<Option<LogId>>>;

/// A change, and who waits for it.
struct Write {
    change: Change,
    done: Done,
}

/// Who waits for a change to be on the device.
enum Done {
    Caller(oneshot::Sender<io::Result<()>>),
    Flushed(LogFlushed<TypeConfig>),
}

/// What the thread owns.
struct Thread {
    disk: Arc<Disk>,
    journal: Journal,
    log: sled::Tree,
    votes: VoteStore,
    tail: Arc<Mutex<Tail>>,
    writes: Receiver<Write>,
    committed: Committed,
    synced: Synced,
    /// How far everything came that was written here.
    reach: Reach,
    /// Entries below this index are purged and may still be in sled.
    sweep_below: Option<u64>,
    /// When the disk was last seen to have room.
    had_room: Option<Instant>,
    /// Set by the first failure. What is on the device is unknown from then on, so nothing is acknowledged any more.
    failed: Option<String>,
}

/// The check for room after one write also serves the next, if that follows within this time and has at most these bytes. They are
/// well within the margin that the check leaves.
const ROOM_LASTS: (Duration, u64) = (Duration::from_millis(10), 256 << 10);

const STOPPED: &str = "the log writer has stopped";

/// Starts the thread. It begins by deleting what an earlier run purged and had no time to delete.
pub(super) fn start(
    (disk, journal): (Arc<Disk>, Journal),
    log: sled::Tree,
    votes: VoteStore,
    tail: Arc<Mutex<Tail>>,
    (synced, reach): (Synced, Reach),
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
        synced,
        reach,
        sweep_below,
        had_room: None,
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
    /// Hands a change over; `flushed` is called when it is on the device.
    pub(super) fn append(&self, change: Change, flushed: LogFlushed<TypeConfig>) {
        if let Err(unsent) = self.writes.send(Write { change, done: Done::Flushed(flushed) }) {
            unsent.0.done.answer(Some(STOPPED));
        }
    }

    /// Hands a change over.
    pub(super) fn start(&self, change: Change) -> Syncing {
        let (done, written) = oneshot::channel();
        if let Err(unsent) = self.writes.send(Write { change, done: Done::Caller(done) }) {
            unsent.0.done.answer(Some(STOPPED));
        }
        written
    }

    /// Returns when the change is on the device.
    pub(super) async fn write(&self, change: Change) -> io::Result<()> {
        self.start(change).await.map_err(|_dropped| io::Error::other(STOPPED))?
    }

    /// What was said last to be committed.
    pub(super) fn committed(&self) -> Option<LogId> {
        *self.committed.lock()
    }

    /// Says what is known to be committed. Nobody waits for that.
    pub(super) fn note(&self, committed: Option<LogId>) {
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
        // Nothing is lost without this; but an earlier release knows only sled.
        if !self.journal.is_empty() {
            self.attempt(Self::begin_journal);
        }
    }

    /// The next write; sweeps while there is none. Nothing when every [`Writer`] is gone.
    fn next(&mut self) -> Option<Write> {
        while self.sweep_below.is_some() {
            match self.writes.try_recv() {
                Ok(write) => return Some(write),
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => self.sweep(),
            }
        }
        if self.synced.is_unsettled() {
            match self.writes.recv_timeout(SETTLE_AFTER) {
                Ok(write) => return Some(write),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => self.settle(),
            }
        }
        self.writes.recv().ok()
    }

    fn settle(&mut self) {
        if let Err(error) = self.synced.settle() {
            self.fail(&DiskError::Sync(error));
        }
    }

    /// Writes all of it, syncs once, and answers in order.
    fn commit(&mut self, writes: Vec<Write>) {
        let (changes, mut waiting): (Vec<_>, Vec<_>) =
            writes.into_iter().map(|it| (it.change, it.done)).unzip();
        let bytes = changes.iter().map(Change::bytes).sum();
        self.attempt(|thread| thread.write_journal(&changes, bytes));
        if changes.iter().all(|change| matches!(change, Change::Append { .. })) {
            waiting.drain(..).for_each(|done| done.answer(self.failed.as_deref()));
        }
        self.attempt(|thread| thread.write_sled(&changes, bytes));
        waiting.into_iter().for_each(|done| done.answer(self.failed.as_deref()));
        if self.journal.is_full() {
            self.attempt(Self::begin_journal);
        }
        if self.synced.is_overdue() {
            self.settle();
        }
    }

    /// Takes a step, unless an earlier one has failed.
    fn attempt(&mut self, step: impl FnOnce(&mut Self) -> Result<(), DiskError>) {
        if self.failed.is_none()
            && let Err(error) = step(self)
        {
            self.fail(&error);
        }
    }

    fn write_journal(&mut self, changes: &[Change], bytes: u64) -> Result<(), DiskError> {
        if bytes > ROOM_LASTS.1 || self.had_room.is_none_or(|at| at.elapsed() > ROOM_LASTS.0) {
            wait_for_room(self.disk.data_dir(), bytes);
        }
        for change in changes {
            if let Change::Truncate { since } = change {
                self.synced.lower(since.checked_sub(1)).map_err(DiskError::Write)?;
            }
        }
        let record = Record { changes: changes.iter().collect(), committed: *self.committed.lock() };
        self.disk.timed(|| self.journal.write(&record)).map_err(DiskError::Sync)
    }

    fn write_sled(&mut self, changes: &[Change], bytes: u64) -> Result<(), DiskError> {
        wait_for_room(self.disk.data_dir(), bytes);
        self.had_room = Some(Instant::now());
        changes.iter().try_for_each(|change| self.apply(change))?;
        self.synced.note(self.reach).map_err(DiskError::Write)
    }

    fn apply(&mut self, change: &Change) -> Result<(), DiskError> {
        change.apply(&self.log, &self.votes)?;
        match change {
            Change::Append { entries, write } => {
                self.tail.lock().written(*write);
                self.reach.last = entries.last().map(|last| last.index).or(self.reach.last);
            }
            Change::Truncate { since } => self.reach.last = since.checked_sub(1),
            Change::Purge { upto } => {
                self.sweep_below = Some(upto.index + 1);
                self.reach.last = self.reach.last.max(Some(upto.index));
            }
            Change::Vote(vote) => self.reach.vote = *vote,
        }
        Ok(())
    }

    /// Has sled bring everything to the device, so that the journal can begin anew.
    fn begin_journal(&mut self) -> Result<(), DiskError> {
        self.votes.put_committed(self.committed.lock().as_ref()).map_err(DiskError::write)?;
        let generation = self.votes.next_generation()?;
        self.disk.sync().map_err(DiskError::Sync)?;
        self.journal.begin(generation).map_err(DiskError::Write)
    }

    /// Deletes some of the purged entries.
    fn sweep(&mut self) {
        let Some(below) = self.sweep_below else { return };
        match stored::remove_below(&self.log, below, LOG_SWEEP_KEYS) {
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

// === impl Done ===

impl Done {
    fn answer(self, failed: Option<&str>) {
        let result = failed.map_or(Ok(()), |failed| Err(io::Error::other(failed.to_owned())));
        match self {
            // Whoever asked may have gone; the write stands.
            Self::Caller(done) => drop(done.send(result)),
            Self::Flushed(flushed) => flushed.log_io_completed(result),
        }
    }
}
