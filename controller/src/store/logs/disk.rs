//! One controller's local, on-disk replica of the log archive.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use berth_proto::peer::v1 as pb;
use berth_proto::rpc::Portable;
use berth_raft::disk_space::DiskSpace;
use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use parking_lot::RwLock;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::catch_up::Status;
use super::slices::Slices;
use super::writer::{Change, QueuedChange, WriteError, Writer};
use super::{Kind, copy, damage, key, read};
use crate::limits::{ARCHIVE_CACHE_BYTES, ARCHIVE_READS, ARCHIVE_WRITES};

/// The maximum journal size. This is the smallest value that fjall accepts, and twice what the memtables of a few of
/// the archive's partitions hold.
const JOURNAL_BYTES: u64 = 64 << 20;

/// A handle to this controller's on-disk replica of an archive. Cheap to clone.
#[derive(Clone)]
pub struct Disk {
    files: Arc<Files>,
    queue: mpsc::Sender<QueuedChange>,
}

/// The archive's database files. They must be reopened after a failed write, because fjall rejects all further writes.
pub(super) struct Files {
    pub(super) kind: Kind,
    path: PathBuf,
    max_bytes: u64,
    opened: RwLock<Option<Arc<Inner>>>,
    /// The metadata of this disk's log archive, such as whether it is complete and how far copying from other
    /// controllers has got.
    pub(super) metadata: Arc<RwLock<DiskMetadata>>,
    reads: Semaphore,
    catch_up: Status,
}

pub(super) struct Inner {
    pub(super) database: Database,
    /// The [`pb::LogStreamRecord`] of each stream, keyed by group id and stream name.
    pub(super) streams: Keyspace,
    /// The local stream numbers of deleted log streams whose events have not been removed from this disk yet.
    pub(super) garbage: Keyspace,
    pub(super) slices: Slices,
    /// The on-disk copy of `metadata`, keyed by field name.
    pub(super) metadata_store: Keyspace,
    /// The disk's metadata, shared with [`Files`].
    pub(super) metadata: Arc<RwLock<DiskMetadata>>,
}

/// A disk's metadata: its completeness status, the oldest Raft membership that it accepts writes for, copy progress and
/// log group sizes.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskMetadata {
    pub(super) mark: pb::LogArchiveMark,
    /// The number of the oldest Raft membership (set of voters) that this disk accepts. Writes sent under an older
    /// membership are rejected.
    pub(super) min_membership: u64,
    /// The progress of the copy from each other controller, keyed by controller id.
    pub(super) copied: BTreeMap<u64, pb::LogCopyProgress>,
    /// The time up to which this disk is known to have missed no write.
    pub(super) checked_ms: Option<i64>,
    /// The bytes stored on this disk for each log group, as measured by the last periodic cleanup. `None` before the
    /// first one.
    pub(super) bytes_by_group: Option<Arc<BTreeMap<u64, u64>>>,
}

/// The storage keys of the disk's metadata ([`DiskMetadata`]). `COPIED` is a prefix, followed by a controller id.
pub(super) const MARK: &str = "mark";
pub(super) const MIN_MEMBERSHIP: &str = "least-membership";
pub(super) const CHECKED: &str = "checked";
pub(super) const COPIED: &str = "copied-";

#[derive(Debug, thiserror::Error)]
#[error("open the log archive in {}", path.display())]
pub struct OpenError {
    path: PathBuf,
    #[source]
    source: fjall::Error,
}

// === impl Disk ===

impl Disk {
    /// Opens or creates the container log archive under `data_dir`. Writes make no progress until the returned
    /// [`Writer`] runs.
    pub fn open(data_dir: &Path, most_bytes: u64) -> Result<(Self, Writer), OpenError> {
        Self::open_as(Kind::Logs, data_dir, most_bytes)
    }

    /// Opens or creates the archive of the given `kind` under `data_dir`. Writes make no progress until the returned
    /// [`Writer`] runs.
    pub fn open_as(kind: Kind, data_dir: &Path, max_bytes: u64) -> Result<(Self, Writer), OpenError> {
        let path = data_dir.join(kind.name());
        let files = Files {
            kind,
            path: path.clone(),
            max_bytes,
            opened: RwLock::default(),
            metadata: Arc::default(),
            catch_up: Status::default(),
            reads: Semaphore::new(ARCHIVE_READS),
        };
        damage::open_or_replace(&path, || files.open().map(drop))
            .map_err(|source| OpenError { path, source })?;
        let files = Arc::new(files);
        let (orders, queue) = mpsc::channel(ARCHIVE_WRITES);
        Ok((Self { files: Arc::clone(&files), queue: orders }, Writer::new(files, queue)))
    }

    /// Stores log events, and returns once they are on disk.
    pub async fn store(&self, request: pb::StoreLogsRequest) -> Result<(), WriteError> {
        self.submit(Change::Store(request)).await
    }

    pub(super) async fn submit(&self, change: Change) -> Result<(), WriteError> {
        let (done, response) = oneshot::channel();
        self.queue.send(QueuedChange { change, done }).await.map_err(|_| WriteError::Stopping)?;
        response.await.unwrap_or(Err(WriteError::Stopping))
    }

    /// Returns the requested log events that this disk holds.
    pub async fn read(
        &self,
        request: pb::ReadLogEventsRequest,
    ) -> Result<pb::ReadLogEventsResponse, fjall::Error> {
        self.read_blocking(move |inner| {
            // Check whether this disk's archive is complete before reading from it. If it only becomes complete during
            // the read, the result may still lack events.
            let mark = Some(inner.mark());
            Ok(pb::ReadLogEventsResponse { mark, ..read::events(inner, &request)? })
        })
        .await
    }

    /// Returns the requested log streams that this disk knows of.
    pub async fn streams(
        &self,
        request: pb::ListLogStreamsRequest,
    ) -> Result<pb::ListLogStreamsResponse, fjall::Error> {
        self.read_blocking(move |inner| {
            let mark = Some(inner.mark());
            Ok(pb::ListLogStreamsResponse { mark, ..read::streams(inner, &request)? })
        })
        .await
    }

    /// Returns the bytes that this disk stores for each requested log group, as measured by the last periodic cleanup.
    pub fn group_sizes(&self, request: &pb::MeasureLogGroupsRequest) -> pb::MeasureLogGroupsResponse {
        let known = self.files.metadata.read();
        let bytes_of = |sizes: &Arc<BTreeMap<u64, u64>>| {
            request.group_ids.iter().map(|group| sizes.get(group).copied().unwrap_or_default()).collect()
        };
        let bytes = known.bytes_by_group.as_ref().map(bytes_of).unwrap_or_default();
        pb::MeasureLogGroupsResponse { bytes, mark: Some(known.mark) }
    }

    /// Returns one page of this disk's contents, for a controller that is copying the archive.
    pub async fn page(&self, request: pb::CopyLogsRequest) -> Result<pb::CopyLogsResponse, WriteError> {
        if request.membership > self.files.metadata.read().min_membership {
            // The writer works in order, so this returns only after all previously accepted writes are on disk.
            self.submit(Change::MinMembership(request.membership)).await?;
        }
        let failed_writes = Some(self.catch_up().failed_writes(request.caller_id));
        let since_ms = request.ingested_since_ms.unwrap_or(i64::MIN);
        let page = self.read_blocking(move |inner| copy::page(inner, request.from, since_ms)).await?;
        Ok(pb::CopyLogsResponse { failed_writes, ..page })
    }

    /// Returns whether this disk had every acknowledged event when it last checked, a few seconds ago.
    pub fn is_current(&self) -> bool {
        self.mark().is_whole && self.catch_up().is_current()
    }

    pub(super) fn catch_up(&self) -> &Status {
        &self.files.catch_up
    }

    /// Returns the stored time up to which this disk has missed no write.
    pub(super) fn checked_ms(&self) -> Option<i64> {
        self.files.metadata.read().checked_ms
    }

    /// Returns the archive's name, for log messages.
    pub(super) fn name(&self) -> &'static str {
        self.files.kind.name()
    }

    /// Returns the disk's completeness status, which describes the events that this disk may lack.
    pub fn mark(&self) -> pb::LogArchiveMark {
        self.files.metadata.read().mark
    }

    /// Returns the progress of the copy from each other controller, keyed by controller id.
    pub(super) fn copied(&self) -> BTreeMap<u64, pb::LogCopyProgress> {
        self.files.metadata.read().copied.clone()
    }

    /// Returns the disk space that the archive's events use.
    pub fn bytes(&self) -> u64 {
        self.files.opened.read().as_ref().map_or(0, |inner| inner.slices.bytes())
    }

    /// Returns whether every stored event belongs to an existing stream.
    #[cfg(test)]
    pub(super) fn inner_is_clean(&self) -> bool {
        let inner = self.files.open().expect("the archive opens");
        let number = |value: fjall::UserValue| {
            decode::<pb::LogStreamRecord>(&value).expect("the stream record decodes").local_number
        };
        let streams = inner.streams.iter().map(|found| found.value().expect("the stream record is readable"));
        let known: std::collections::BTreeSet<u64> = streams.map(number).collect();
        let slices = inner.slices.all();
        let mut events = slices
            .iter()
            .flat_map(Keyspace::iter)
            .map(|found| found.key().expect("the event key is readable"));
        events.all(|event| key::group(&event).is_none_or(|stream| known.contains(&stream)))
    }

    async fn read_blocking<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Inner) -> Result<T, fjall::Error> + Send + 'static,
    ) -> Result<T, fjall::Error> {
        let _slot = self.files.reads.acquire().await;
        let files = Arc::clone(&self.files);
        let looked = tokio::task::spawn_blocking(move || look(&*files.get()?)).await;
        looked.unwrap_or_else(|ended| Err(fjall::Error::Io(std::io::Error::other(ended))))
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Disk").field("mark", &self.mark()).finish_non_exhaustive()
    }
}

// === impl Files ===

impl Files {
    /// Returns the open database, or an error if it is closed after a failed write.
    fn get(&self) -> Result<Arc<Inner>, fjall::Error> {
        let closed = || fjall::Error::Io(std::io::Error::other("the log archive is being reopened"));
        self.opened.read().clone().ok_or_else(closed)
    }

    /// Returns the database, opening it first if it is closed.
    pub(super) fn open(&self) -> Result<Arc<Inner>, fjall::Error> {
        let mut opened = self.opened.write();
        if let Some(inner) = &*opened {
            return Ok(Arc::clone(inner));
        }
        let inner = Arc::new(Inner::open(&self.path, self.max_bytes, Arc::clone(&self.metadata))?);
        *opened = Some(Arc::clone(&inner));
        Ok(inner)
    }

    /// Releases the database. It closes once the reads in progress have finished.
    pub(super) fn close(&self) {
        self.opened.write().take();
    }

    /// Returns the total and free space of the file system that holds the archive.
    pub(super) fn space(&self) -> std::io::Result<DiskSpace> {
        DiskSpace::of(&self.path)
    }

    /// Returns how many bytes the archive's events may currently use.
    pub(super) fn allowance(&self, disk_space: DiskSpace, used: u64) -> u64 {
        self.kind.allowance(disk_space, used, self.max_bytes)
    }
}

// === impl Inner ===

impl Inner {
    pub(super) fn mark(&self) -> pb::LogArchiveMark {
        self.metadata.read().mark
    }

    fn open(path: &Path, most_bytes: u64, metadata: Arc<RwLock<DiskMetadata>>) -> Result<Self, fjall::Error> {
        let database = Database::builder(path)
            .cache_size(ARCHIVE_CACHE_BYTES)
            .max_journaling_size(JOURNAL_BYTES)
            .worker_threads(1)
            // The writer syncs the journal itself, once for each batch of pending writes.
            .manual_journal_persist(true)
            .open()?;
        let is_new = !database.list_keyspace_names().iter().any(|name| **name == *"streams");
        let metadata_store = database.keyspace("facts", KeyspaceCreateOptions::default)?;
        let bytes_by_group = metadata.read().bytes_by_group.clone();
        *metadata.write() = DiskMetadata { bytes_by_group, ..DiskMetadata::read(&metadata_store, is_new)? };
        Ok(Self {
            metadata,
            metadata_store,
            streams: database.keyspace("streams", KeyspaceCreateOptions::default)?,
            garbage: database.keyspace("garbage", KeyspaceCreateOptions::default)?,
            slices: Slices::open(&database, most_bytes)?,
            database,
        })
    }

    /// Returns the record of a log stream, or `None` if this disk has no record of it.
    pub(super) fn stream(&self, group: u64, name: &str) -> Result<Option<pb::LogStreamRecord>, fjall::Error> {
        self.streams.get(key::stream(group, name))?.map(|bytes| decode(&bytes)).transpose()
    }

    /// Iterates over the streams of a log group whose names start with `prefix` and sort after `after`.
    pub(super) fn streams_of(
        &self,
        group: u64,
        prefix: &str,
        after: &str,
    ) -> impl Iterator<Item = Result<pb::LogStreamRecord, fjall::Error>> {
        let prefix = key::stream(group, prefix);
        let mut first = key::stream(group, after);
        if !after.is_empty() {
            first.push(0);
        }
        let found = self.streams.range(first.max(prefix.clone())..).map(fjall::Guard::into_inner);
        found
            .take_while(move |found| found.as_ref().map_or(true, |(key, _)| key.starts_with(&prefix)))
            .map(|found| found.and_then(|(_, value)| decode(&value)))
    }
}

// === impl DiskMetadata ===

impl DiskMetadata {
    /// Loads a disk's metadata. An existing archive without a completeness status was written by a release that did not
    /// record one. Such an archive belonged to a voter and was never the target of a copy, so it counts as complete.
    fn read(facts: &Keyspace, is_new: bool) -> Result<Self, fjall::Error> {
        let without_mark = pb::LogArchiveMark { is_whole: !is_new, ..Default::default() };
        let mut known = Self { mark: without_mark, ..Self::default() };
        for fact in facts.iter() {
            let (name, value) = fact.into_inner()?;
            let name = String::from_utf8_lossy(&name);
            if name == MARK {
                known.mark = decode(&value)?;
            } else if name == CHECKED {
                known.checked_ms = key::group(&value).map(u64::cast_signed);
            } else if name == MIN_MEMBERSHIP {
                known.min_membership = key::group(&value).unwrap_or_default();
            } else if let Some(id) = name.strip_prefix(COPIED).and_then(|id| id.parse().ok()) {
                known.copied.insert(id, decode(&value)?);
            }
        }
        Ok(known)
    }
}

pub(super) fn decode<M: Portable>(bytes: &[u8]) -> Result<M, fjall::Error> {
    M::read(bytes).map_err(|error| fjall::Error::Io(std::io::Error::other(error)))
}
