//! The only writer of a disk: whatever waits is written and flushed together, then answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_model::logs::Position;
use berth_process::entropy::Entropy;
use berth_proto::peer::v1 as pb;
use fjall::{Keyspace, OwnedWriteBatch, PersistMode};
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::copy::Page;
use super::disk::{COPIED, Files, Inner, Known, LEAST_MEMBERSHIP, MARK, decode};
use super::key;
use super::sweep::Expiry;
use crate::limits::ARCHIVE_WRITES;

/// Why nothing was kept.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    /// This controller is stopping.
    #[error("this controller is stopping")]
    Stopping,
    /// The disk does not take it.
    #[error("write to the log archive")]
    Disk(#[source] Arc<fjall::Error>),
    /// Consensus needs what is left of the disk.
    #[error(
        "a controller's disk is full: {} MiB are free, of which {} MiB are reserved for the cluster state; \
         free some space or lower --log-archive-mib",
        free >> 20, reserve >> 20
    )]
    Full {
        /// Bytes that are free.
        free: u64,
        /// Bytes that stay free.
        reserve: u64,
    },
    /// Its majority would be one of controllers that are no more all there are.
    #[error(
        "the cluster membership has changed: the write is for membership {membership}, and the minimum is \
         {least}"
    )]
    Outdated {
        /// Whose majority was to have it.
        membership: u64,
        /// What is taken.
        least: u64,
    },
}

/// Something to write.
pub(super) enum Change {
    Store(pb::StoreLogsRequest),
    /// Keeps what another disk has.
    Copy(Page),
    /// From now on nothing is taken that is for an older membership.
    LeastMembership(u64),
    /// What this disk may lack. What was copied until then belongs to it.
    Mark(pb::LogArchiveMark),
    /// Forgets what is too old.
    Expire(Expiry),
    /// Takes away a part of what streams left that are gone.
    Collect,
}

/// A change, and who waits for it.
pub(super) struct Order {
    pub(super) change: Change,
    pub(super) done: oneshot::Sender<Result<(), WriteError>>,
}

/// Writes to a disk.
pub struct Writer {
    files: Arc<Files>,
    queue: mpsc::Receiver<Order>,
    /// When it was last told that something is wrong.
    told: Option<Instant>,
}

/// A disk that does not take writes is told of as often.
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// Events that are taken away at a time.
const COLLECTED: usize = 20_000;
/// Of the time that stands before each message.
const INGESTION_BYTES: u64 = 8;

/// What was taken away of a stream.
struct Removed {
    bytes: u64,
    /// Nothing is left of what was to go.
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
    pub(super) fn new(files: Arc<Files>, queue: mpsc::Receiver<Order>) -> Self {
        Self { files, queue, told: None }
    }

    /// Writes until the shutdown.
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
                // Cancel-safe: orders that are not taken stay in the channel.
                count = self.queue.recv_many(&mut orders, ARCHIVE_WRITES) => if count == 0 { return Ok(()) },
            }
            let (changes, waiting) = self.taken(&mut orders);
            let (files, entropy) = (Arc::clone(&self.files), entropy.clone());
            let written = tokio::task::spawn_blocking(move || write(&files, changes, &entropy)).await;
            let answer =
                written.unwrap_or_else(|ended| Err(fjall::Error::Io(std::io::Error::other(ended)).into()));
            if let Err(error) = &answer {
                self.tell(error);
            }
            for done in waiting {
                // Whoever asked may be gone.
                let _ = done.send(answer.clone());
            }
        }
    }
}

impl Writer {
    fn tell(&mut self, error: &WriteError) {
        if self.told.is_none_or(|told| told.elapsed() >= TOLD_EVERY) {
            tracing::error!(
                archive = self.files.kind.name(),
                error = %berth_process::telemetry::chain(error),
                "cannot store logs on this controller; other functions are not affected"
            );
            self.told = Some(Instant::now());
        }
    }

    /// What is to be written, and who waits for it. What came for an older membership than it may is answered at once.
    fn taken(&self, orders: &mut Vec<Order>) -> (Vec<Change>, Vec<oneshot::Sender<Result<(), WriteError>>>) {
        let mut least = self.files.known.read().least_membership;
        let (mut changes, mut waiting) = (Vec::new(), Vec::new());
        for Order { change, done } in orders.drain(..) {
            match &change {
                Change::LeastMembership(membership) => least = least.max(*membership),
                Change::Store(pb::StoreLogsRequest { membership, .. }) if *membership < least => {
                    // Whoever asked may be gone.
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

/// Writes what consensus leaves room for. After a failure the files are opened anew with the next write.
fn write(files: &Files, changes: Vec<Change>, entropy: &Entropy) -> Result<(), WriteError> {
    let result = files.open().map_err(WriteError::from).and_then(|inner| {
        let adds = |change: &Change| matches!(change, Change::Store(_) | Change::Copy(_));
        if changes.iter().any(adds) {
            make_room(files, &inner)?;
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

/// Lets the oldest events go where there are too many, or too little of the disk is left.
fn make_room(files: &Files, inner: &Inner) -> Result<(), WriteError> {
    let failed = |error: std::io::Error| WriteError::from(fjall::Error::from(error));
    let space = files.space().map_err(failed)?;
    let gone = inner.slices.make_room(files.allowance(space, inner.slices.bytes()))?;
    if gone > 0 {
        tracing::warn!(
            archive = files.kind.name(),
            slices = gone,
            "the log archive is full; dropped the oldest events"
        );
    }
    let space = if gone > 0 { files.space().map_err(failed)? } else { space };
    let reserve = files.kind.floor(space);
    if space.free < reserve { Err(WriteError::Full { free: space.free, reserve }) } else { Ok(()) }
}

/// What is written together.
struct Batch<'a> {
    inner: &'a Inner,
    entropy: &'a Entropy,
    writes: OwnedWriteBatch,
    slice: (u64, Keyspace),
    /// Streams that change, as they will be.
    streams: BTreeMap<Vec<u8>, pb::LogStreamRecord>,
    /// What is known when that is done.
    known: Known,
}

// === impl Batch ===

impl<'a> Batch<'a> {
    fn write(inner: &'a Inner, changes: Vec<Change>, entropy: &'a Entropy) -> Result<(), fjall::Error> {
        let mut batch = Self {
            inner,
            entropy,
            writes: inner.database.batch().durability(Some(PersistMode::SyncData)),
            slice: inner.slices.newest(),
            streams: BTreeMap::new(),
            known: inner.known.read().clone(),
        };
        for change in changes {
            match change {
                Change::Store(request) => batch.store(request)?,
                Change::Copy(page) => batch.copy(page)?,
                Change::LeastMembership(membership) => batch.raise(membership),
                Change::Mark(mark) => batch.mark(mark),
                Change::Expire(expiry) => batch.expire(&expiry)?,
                Change::Collect => batch.collect()?,
            }
        }
        for (key, record) in batch.streams {
            batch.writes.insert(&inner.streams, key, record.encode_to_vec());
        }
        batch.writes.commit()?;
        *inner.known.write() = batch.known;
        Ok(())
    }

    /// What is known of a stream, as it will be.
    fn record(&mut self, key: &[u8], group: u64, name: &str) -> Result<pb::LogStreamRecord, fjall::Error> {
        match self.streams.remove(key) {
            Some(record) => Ok(record),
            None => Ok(self.inner.stream(group, name)?.unwrap_or_default()),
        }
    }

    fn begin(&self, record: &mut pb::LogStreamRecord, name: String, created_at_ms: i64) {
        record.name = name;
        record.created_at_ms = created_at_ms;
        // Drawn, because what a lost disk numbered must not be met again.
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
            for event in request.events {
                self.add(&mut record, event);
            }
        }
        self.streams.insert(key, record);
        Ok(())
    }

    /// Adds what another disk has and this one has not.
    fn copy(&mut self, page: Page) -> Result<(), fjall::Error> {
        for copied in page.streams {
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
                for event in copied.events {
                    if event.ingested_at_ms > record.deleted_at_ms && !self.has(&record, &event)? {
                        self.add(&mut record, event);
                    }
                }
            }
            self.streams.insert(key, record);
        }
        let name = format!("{COPIED}{}", page.source);
        self.writes.insert(&self.inner.facts, name, page.progress.encode_to_vec());
        self.known.copied.insert(page.source, page.progress);
        Ok(())
    }

    fn has(&self, record: &pb::LogStreamRecord, event: &pb::LogEvent) -> Result<bool, fjall::Error> {
        let at = Position::from_message(&event.key.unwrap_or_default());
        let key = key::event(record.local_number, at);
        for slice in self.inner.slices.between(record.first_slice, record.last_slice) {
            if slice.contains_key(key)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn raise(&mut self, membership: u64) {
        self.known.least_membership = self.known.least_membership.max(membership);
        let least = self.known.least_membership.to_be_bytes();
        self.writes.insert(&self.inner.facts, LEAST_MEMBERSHIP, least);
    }

    fn mark(&mut self, mark: pb::LogArchiveMark) {
        self.writes.insert(&self.inner.facts, MARK, mark.encode_to_vec());
        self.known.mark = mark;
        // A copy that is not under way has nothing to go on with.
        if mark.voters_since == 0 {
            for (id, _) in std::mem::take(&mut self.known.copied) {
                self.writes.remove(&self.inner.facts, format!("{COPIED}{id}"));
            }
        }
    }

    fn add(&mut self, record: &mut pb::LogStreamRecord, event: pb::LogEvent) {
        let at = Position::from_message(&event.key.unwrap_or_default());
        let mut value = Vec::with_capacity(8 + event.message.len());
        value.extend(event.ingested_at_ms.to_be_bytes());
        value.extend(event.message.as_bytes());
        record.stored_bytes += u64::try_from(event.message.len()).unwrap_or(0);
        record.first_event_ms =
            Some(record.first_event_ms.map_or(at.timestamp_ms, |first| first.min(at.timestamp_ms)));
        record.last_event_ms =
            Some(record.last_event_ms.map_or(at.timestamp_ms, |last| last.max(at.timestamp_ms)));
        record.last_ingestion_ms = record.last_ingestion_ms.max(event.ingested_at_ms);
        if record.first_slice == 0 {
            record.first_slice = self.slice.0;
        }
        record.last_slice = self.slice.0;
        self.writes.insert(&self.slice.1, key::event(record.local_number, at), value);
    }

    /// What the stream has is to go, bit by bit.
    fn discard(&mut self, record: &pb::LogStreamRecord) {
        if record.local_number != 0 {
            self.writes.insert(&self.inner.garbage, record.local_number.to_be_bytes(), []);
        }
    }

    /// Takes away what is too old, and measures what is left on the way: every stream is looked at.
    fn expire(&mut self, expiry: &Expiry) -> Result<(), fjall::Error> {
        let mut sizes = BTreeMap::<u64, u64>::new();
        let oldest = self.inner.slices.oldest();
        for found in self.inner.streams.iter() {
            let (key, value) = found.into_inner()?;
            let Some(group) = key::group(&key) else { continue };
            let mut record: pb::LogStreamRecord = decode(&value)?;
            let Some(before_ms) = expiry.before(group) else {
                *sizes.entry(group).or_default() += held(&record, oldest);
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
            *sizes.entry(group).or_default() += held(&record, oldest);
        }
        self.known.bytes_by_group = Some(Arc::new(sizes));
        Ok(())
    }

    fn collect(&mut self) -> Result<(), fjall::Error> {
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

    /// Takes events of a stream away that are before a position, as many as can go at once.
    fn remove(&mut self, stream: u64, until: Position) -> Result<Removed, fjall::Error> {
        let mut removed = Removed { bytes: 0, is_all: true };
        let range = || key::event(stream, Position::at(i64::MIN))..key::event(stream, until);
        for slice in self.inner.slices.all() {
            for found in slice.range(range()) {
                if self.writes.len() >= COLLECTED {
                    return Ok(Removed { is_all: false, ..removed });
                }
                let (key, value) = found.into_inner()?;
                removed.bytes += u64::try_from(value.len()).unwrap_or(0).saturating_sub(INGESTION_BYTES);
                self.writes.remove(&slice, key);
            }
        }
        Ok(removed)
    }
}

/// What is here of a stream, as near as can be told: with each slice that is gone went its part.
fn held(record: &pb::LogStreamRecord, oldest: u64) -> u64 {
    let slices = record.last_slice.saturating_sub(record.first_slice) + 1;
    let left = (record.last_slice + 1).saturating_sub(oldest.max(record.first_slice));
    record.stored_bytes.saturating_mul(left) / slices
}
