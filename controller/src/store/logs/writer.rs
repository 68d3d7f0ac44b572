//! The single writer of a disk of the log archive. It writes and syncs all pending changes as one batch, and then
//! acknowledges them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_proto::peer::v1 as pb;
use berth_types::logs::Position;
use fjall::{Keyspace, OwnedWriteBatch, PersistMode};
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::copy::Page;
use super::disk::{CHECKED, COPIED, DiskMetadata, Files, Inner, MARK, MIN_MEMBERSHIP, decode};
use super::eviction::{self, estimated_bytes, make_room};
use super::sweep::Expiry;
use super::{key, slices};
use crate::limits::ARCHIVE_WRITES;

/// The reason why a write to the log archive failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    #[error("this controller is stopping")]
    Stopping,
    /// The underlying database failed.
    #[error("write to the log archive")]
    Disk(#[source] Arc<fjall::Error>),
    /// The write was rejected because the remaining disk space is reserved for Raft.
    #[error(
        "a controller's disk is full: {} MiB are free, of which {} MiB are reserved for the cluster state; \
         free some space or lower --log-archive-mib",
        free >> 20, reserve >> 20
    )]
    Full {
        /// The free disk space, in bytes.
        free: u64,
        /// The disk space that must stay free, in bytes.
        reserve: u64,
    },
    /// The Raft membership has changed, so a majority of the old members is no longer a quorum.
    #[error(
        "the cluster membership has changed: the write is for membership {membership}, and the minimum is \
         {least}"
    )]
    Outdated {
        /// The number of the Raft membership that the sending controller used for this write.
        membership: u64,
        /// The number of the oldest Raft membership (set of voters) for which this disk accepts writes.
        least: u64,
    },
}

/// A change for the writer to apply to the disk.
pub(super) enum Change {
    Store(pb::StoreLogsRequest),
    /// Stores a page of log events that was copied from another controller.
    Copy(Page),
    /// Stores the streams and events of another controller that this disk has missed.
    Merge(Vec<pb::CopiedLogStream>),
    /// Records the time up to which this disk has missed no write.
    Checked(i64),
    /// Raises the minimum version of the Raft membership that writes must be based on. Writes based on an older version
    /// are then rejected.
    MinMembership(u64),
    /// Records how complete this disk's log archive is. Also clears the progress of copying from other controllers,
    /// unless the new status shows that a copy is under way.
    Mark(pb::LogArchiveMark),
    /// Removes expired events and streams.
    Expire(Expiry),
    /// Removes a batch of the events that deleted streams left behind.
    CollectGarbage,
}

/// A queued change, and the channel that reports its result to the caller.
pub(super) struct QueuedChange {
    pub(super) change: Change,
    pub(super) done: oneshot::Sender<Result<(), WriteError>>,
}

/// The task that applies all queued changes to a disk.
pub struct Writer {
    files: Arc<Files>,
    queue: mpsc::Receiver<QueuedChange>,
    /// When a write error was last logged.
    last_logged: Option<Instant>,
}

/// The minimum interval between log messages about failed writes.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of events that one batch removes.
const MAX_REMOVALS_PER_BATCH: usize = 20_000;
/// The length of the ingestion time that precedes each stored message.
const INGESTION_BYTES: u64 = 8;

/// The result of removing events from a stream.
struct Removal {
    bytes: u64,
    /// Whether all events in the range were removed. `false` if the batch limit was reached first.
    is_all: bool,
}

// === impl WriteError ===

impl From<fjall::Error> for WriteError {
    fn from(error: fjall::Error) -> Self {
        Self::Disk(Arc::new(error))
    }
}

// === impl Writer ===

impl Writer {
    pub(super) fn new(files: Arc<Files>, queue: mpsc::Receiver<QueuedChange>) -> Self {
        Self { files, queue, last_logged: None }
    }

    /// Applies queued changes in batches until shutdown.
    pub async fn run(
        mut self,
        token: CancellationToken,
        entropy: Entropy,
    ) -> Result<(), std::convert::Infallible> {
        let mut orders = Vec::new();
        loop {
            tokio::select! {
                biased;
                // Cancel-safe: the token stays cancelled.
                () = token.cancelled() => return Ok(()),
                // Cancel-safe: changes that were not received stay in the channel.
                count = self.queue.recv_many(&mut orders, ARCHIVE_WRITES) => if count == 0 { return Ok(()) },
            }
            let (changes, waiting) = self.drain_changes(&mut orders);
            let (files, entropy) = (Arc::clone(&self.files), entropy.clone());
            let written = tokio::task::spawn_blocking(move || write(&files, changes, &entropy)).await;
            let response =
                written.unwrap_or_else(|ended| Err(fjall::Error::Io(std::io::Error::other(ended)).into()));
            if let Err(error) = &response {
                self.log_error(error);
            }
            for done in waiting {
                // The caller may have stopped waiting.
                let _ = done.send(response.clone());
            }
        }
    }
}

impl Writer {
    fn log_error(&mut self, error: &WriteError) {
        if self.last_logged.is_none_or(|reported| reported.elapsed() >= ERROR_LOG_INTERVAL) {
            tracing::error!(
                archive = self.files.kind.name(),
                error = %berth_process::telemetry::chain(error),
                "cannot store logs on this controller; other functions are not affected"
            );
            self.last_logged = Some(Instant::now());
        }
    }

    /// Drains `orders` into the changes to write and their result channels. Rejects writes for an outdated membership
    /// immediately.
    fn drain_changes(
        &self,
        orders: &mut Vec<QueuedChange>,
    ) -> (Vec<Change>, Vec<oneshot::Sender<Result<(), WriteError>>>) {
        let mut least = self.files.metadata.read().min_membership;
        let (mut changes, mut waiting) = (Vec::new(), Vec::new());
        for QueuedChange { change, done } in orders.drain(..) {
            match &change {
                Change::MinMembership(membership) => least = least.max(*membership),
                Change::Store(pb::StoreLogsRequest { membership, .. }) if *membership < least => {
                    // The caller may have stopped waiting.
                    let _ = done.send(Err(WriteError::Outdated { membership: *membership, least }));
                    continue;
                }
                _ => {}
            }
            changes.push(change);
            waiting.push(done);
        }
        (changes, waiting)
    }
}

/// Writes a batch of changes. A batch that adds events is rejected if the remaining space is reserved for Raft. After a
/// disk error, closes the database so that the next write reopens it.
fn write(files: &Files, changes: Vec<Change>, entropy: &Entropy) -> Result<(), WriteError> {
    let result = files.open().map_err(WriteError::from).and_then(|inner| {
        let adds = |change: &Change| matches!(change, Change::Store(_) | Change::Copy(_) | Change::Merge(_));
        if changes.iter().any(adds) {
            make_room(files, &inner)?;
        }
        for change in &changes {
            if let Change::Expire(expiry) = change {
                eviction::drop_expired(&inner, expiry)?;
            }
        }
        Batch::write(&inner, changes, entropy)?;
        make_room(files, &inner)
            .or_else(|error| if matches!(error, WriteError::Full { .. }) { Ok(()) } else { Err(error) })
    });
    if matches!(result, Err(WriteError::Disk(_))) {
        files.close();
    }
    result
}

/// A set of changes that are committed to the disk atomically.
struct Batch<'a> {
    inner: &'a Inner,
    entropy: &'a Entropy,
    writes: OwnedWriteBatch,
    /// The slices that this batch adds events to, by number, each with the latest ingestion time of those events.
    slices: BTreeMap<u64, (Keyspace, i64)>,
    /// The updated records of the streams that this batch changes.
    streams: BTreeMap<Vec<u8>, pb::LogStreamRecord>,
    /// The disk's metadata as it will be after this batch commits.
    metadata: DiskMetadata,
}

// === impl Batch ===

impl<'a> Batch<'a> {
    fn write(inner: &'a Inner, changes: Vec<Change>, entropy: &'a Entropy) -> Result<(), fjall::Error> {
        let mut batch = Self {
            inner,
            entropy,
            writes: inner.database.batch().durability(Some(PersistMode::SyncData)),
            slices: BTreeMap::new(),
            streams: BTreeMap::new(),
            metadata: inner.metadata.read().clone(),
        };
        for change in changes {
            match change {
                Change::Store(request) => batch.store(request)?,
                Change::Copy(page) => batch.copy(page)?,
                Change::Merge(streams) => batch.merge(streams)?,
                Change::Checked(at_ms) => {
                    batch.writes.insert(&inner.metadata_store, CHECKED, at_ms.to_be_bytes());
                    batch.metadata.checked_ms = Some(at_ms);
                }
                Change::MinMembership(membership) => batch.raise_min_membership(membership),
                Change::Mark(mark) => batch.mark(mark),
                Change::Expire(expiry) => batch.expire(&expiry)?,
                Change::CollectGarbage => batch.collect_garbage()?,
            }
        }
        for (key, record) in batch.streams {
            batch.writes.insert(&inner.streams, key, record.encode_to_vec());
        }
        for (slice, last) in batch.slices.into_values() {
            if Some(last) > slices::last_ingestion_ms(&slice)? {
                batch.writes.insert(&slice, key::LAST_INGESTION, last.to_be_bytes());
            }
        }
        batch.writes.commit()?;
        *inner.metadata.write() = batch.metadata;
        Ok(())
    }

    /// Takes a stream's pending record out of this batch, or else loads it from disk. Returns a default record for an
    /// unknown stream.
    fn record(&mut self, key: &[u8], group: u64, name: &str) -> Result<pb::LogStreamRecord, fjall::Error> {
        match self.streams.remove(key) {
            Some(record) => Ok(record),
            None => Ok(self.inner.stream(group, name)?.unwrap_or_default()),
        }
    }

    fn begin(&self, record: &mut pb::LogStreamRecord, name: String, created_at_ms: i64) {
        record.name = name;
        record.created_at_ms = created_at_ms;
        // Choose the log stream's number at random, so that the numbers stored on a disk that was lost are never
        // reused.
        record.local_number = self.entropy.u64().max(1);
    }

    fn store(&mut self, request: pb::StoreLogsRequest) -> Result<(), fjall::Error> {
        let key = key::stream(request.group_id, &request.stream);
        let mut record = self.record(&key, request.group_id, &request.stream)?;
        if request.deleted {
            self.discard(&record);
            let deleted_at_ms = record.deleted_at_ms.max(request.at_ms);
            record = pb::LogStreamRecord { name: request.stream, deleted_at_ms, ..Default::default() };
        } else if request.at_ms > record.deleted_at_ms {
            if record.local_number == 0 {
                self.begin(&mut record, request.stream, request.at_ms);
            }
            if record.writer.is_empty() {
                record.writer = request.writer;
            }
            self.add(request.group_id, &mut record, request.events);
        }
        self.streams.insert(key, record);
        Ok(())
    }

    /// Merges a page copied from another controller, adding the streams and events that this disk lacks.
    fn merge(&mut self, streams: Vec<pb::CopiedLogStream>) -> Result<(), fjall::Error> {
        for copied in streams {
            let Some(theirs) = copied.record else { continue };
            let key = key::stream(copied.group_id, &theirs.name);
            let mut record = self.record(&key, copied.group_id, &theirs.name)?;
            if theirs.deleted_at_ms > record.deleted_at_ms {
                if record.created_at_ms <= theirs.deleted_at_ms {
                    self.discard(&record);
                    record = pb::LogStreamRecord { name: theirs.name.clone(), ..Default::default() };
                }
                record.deleted_at_ms = theirs.deleted_at_ms;
            }
            if theirs.created_at_ms > record.deleted_at_ms {
                if record.local_number == 0 {
                    self.begin(&mut record, theirs.name, theirs.created_at_ms);
                }
                record.created_at_ms = record.created_at_ms.min(theirs.created_at_ms);
                if record.writer.is_empty() {
                    record.writer = theirs.writer;
                }
                let held = self.inner.slices.between(copied.group_id, record.first_slice, record.last_slice);
                let mut missing = Vec::new();
                for event in copied.events {
                    if event.ingested_at_ms > record.deleted_at_ms && !has(&held, &record, &event)? {
                        missing.push(event);
                    }
                }
                self.add(copied.group_id, &mut record, missing);
            }
            self.streams.insert(key, record);
        }
        Ok(())
    }

    fn copy(&mut self, page: Page) -> Result<(), fjall::Error> {
        self.merge(page.streams)?;
        let name = format!("{COPIED}{}", page.source);
        self.writes.insert(&self.inner.metadata_store, name, page.progress.encode_to_vec());
        self.metadata.copied.insert(page.source, page.progress);
        Ok(())
    }

    fn raise_min_membership(&mut self, membership: u64) {
        self.metadata.min_membership = self.metadata.min_membership.max(membership);
        let least = self.metadata.min_membership.to_be_bytes();
        self.writes.insert(&self.inner.metadata_store, MIN_MEMBERSHIP, least);
    }

    fn mark(&mut self, mark: pb::LogArchiveMark) {
        self.writes.insert(&self.inner.metadata_store, MARK, mark.encode_to_vec());
        self.metadata.mark = mark;
        // The log archive is not being copied from other controllers, so discard the stored progress of earlier copies.
        if mark.voters_since == 0 {
            for (id, _) in std::mem::take(&mut self.metadata.copied) {
                self.writes.remove(&self.inner.metadata_store, format!("{COPIED}{id}"));
            }
        }
    }

    fn add(&mut self, group: u64, record: &mut pb::LogStreamRecord, events: Vec<pb::LogEvent>) {
        let Some(ingested_at_ms) = events.iter().map(|event| event.ingested_at_ms).max() else { return };
        let bytes: u64 = events.iter().map(|event| event.message.len() as u64).sum();
        let overhead = events.len() as u64 * (INGESTION_BYTES + key::EVENT_BYTES as u64);
        let (number, slice) = self.inner.slices.for_writing(group, bytes + overhead);
        record.stored_bytes += bytes;
        record.last_ingestion_ms = record.last_ingestion_ms.max(ingested_at_ms);
        // A group that has lost all its own slices returns to a shared one, whose number may be lower.
        record.first_slice = if record.first_slice == 0 { number } else { record.first_slice.min(number) };
        record.last_slice = record.last_slice.max(number);
        for event in events {
            let at = Position::from_message(&event.key.unwrap_or_default());
            let value = [&event.ingested_at_ms.to_be_bytes(), event.message.as_bytes()].concat();
            record.first_event_ms =
                Some(record.first_event_ms.map_or(at.timestamp_ms, |first| first.min(at.timestamp_ms)));
            record.last_event_ms = record.last_event_ms.max(Some(at.timestamp_ms));
            self.writes.insert(&slice, key::event(record.local_number, at), value);
        }
        let (_, last) = self.slices.entry(number).or_insert((slice, ingested_at_ms));
        *last = ingested_at_ms.max(*last);
    }

    /// Queues a stream's events for incremental garbage collection.
    fn discard(&mut self, record: &pb::LogStreamRecord) {
        if record.local_number != 0 {
            self.writes.insert(&self.inner.garbage, record.local_number.to_be_bytes(), []);
        }
    }

    /// Removes expired events and streams. This scans every stream, so it also measures the remaining size of each log
    /// group.
    fn expire(&mut self, expiry: &Expiry) -> Result<(), fjall::Error> {
        let mut sizes = BTreeMap::<u64, u64>::new();
        for found in self.inner.streams.iter() {
            let (key, value) = found.into_inner()?;
            let Some(group) = key::group(&key) else { continue };
            let mut record: pb::LogStreamRecord = decode(&value)?;
            let oldest = self.inner.slices.oldest(group);
            let is_dropped = (1..oldest.max(record.first_slice)).contains(&record.last_slice);
            let is_emptied = is_dropped && expiry.is_idle(&record) && !self.streams.contains_key(&*key);
            let Some(before_ms) =
                expiry.before(group, record.created_at_ms).max(is_emptied.then_some(i64::MAX))
            else {
                *sizes.entry(group).or_default() += estimated_bytes(&record, oldest);
                continue;
            };
            let last_sign = record.last_event_ms.unwrap_or(record.created_at_ms).max(record.deleted_at_ms);
            if last_sign < before_ms {
                self.discard(&record);
                self.writes.remove(&self.inner.streams, key.clone());
                self.streams.remove(&*key);
                continue;
            }
            if record.first_event_ms.is_some_and(|first| first < before_ms) {
                let removed = self.remove(record.local_number, Position::at(before_ms))?;
                let changed = self.streams.entry(key.to_vec()).or_insert(record);
                changed.stored_bytes = changed.stored_bytes.saturating_sub(removed.bytes);
                if removed.is_all {
                    changed.first_event_ms = Some(before_ms);
                }
                record = changed.clone();
            }
            *sizes.entry(group).or_default() += estimated_bytes(&record, oldest);
        }
        self.metadata.bytes_by_group = Some(Arc::new(sizes));
        Ok(())
    }

    fn collect_garbage(&mut self) -> Result<(), fjall::Error> {
        for found in self.inner.garbage.iter() {
            let key = found.key()?;
            let Some(number) = key::group(&key) else { continue };
            if !self.remove(number, Position::at(i64::MAX))?.is_all {
                break;
            }
            self.writes.remove(&self.inner.garbage, key);
        }
        Ok(())
    }

    /// Removes a stream's events before the position `until`, up to the limit for one batch.
    fn remove(&mut self, stream: u64, until: Position) -> Result<Removal, fjall::Error> {
        let mut removed = Removal { bytes: 0, is_all: true };
        let range = || key::event(stream, Position::at(i64::MIN))..key::event(stream, until);
        for slice in self.inner.slices.all() {
            for found in slice.range(range()) {
                if self.writes.len() >= MAX_REMOVALS_PER_BATCH {
                    return Ok(Removal { is_all: false, ..removed });
                }
                let (key, value) = found.into_inner()?;
                removed.bytes += u64::try_from(value.len()).unwrap_or(0).saturating_sub(INGESTION_BYTES);
                self.writes.remove(&slice, key);
            }
        }
        Ok(removed)
    }
}

/// Returns whether one of `slices` holds this event of a stream.
fn has(
    slices: &[Keyspace],
    record: &pb::LogStreamRecord,
    event: &pb::LogEvent,
) -> Result<bool, fjall::Error> {
    let key = key::event(record.local_number, Position::from_message(&event.key.unwrap_or_default()));
    for slice in slices {
        if slice.contains_key(key)? {
            return Ok(true);
        }
    }
    Ok(false)
}
