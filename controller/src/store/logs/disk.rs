//! One controller's part of the archive: what it has on its disk.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use berth_proto::peer::v1 as pb;
use berth_proto::rpc::Portable;
use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use parking_lot::RwLock;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::slices::Slices;
use super::writer::{Change, Order, WriteError, Writer};
use super::{Kind, copy, key, read};
use crate::budget::Space;
use crate::limits::{ARCHIVE_CACHE_BYTES, ARCHIVE_READS, ARCHIVE_WRITES};

/// The least that fjall takes. Twice what the memtables of a few slices hold.
const JOURNAL_BYTES: u64 = 64 << 20;

/// What is on disk. Cheap to clone.
#[derive(Clone)]
pub struct Disk {
    files: Arc<Files>,
    orders: mpsc::Sender<Order>,
}

/// The files, which have to be opened anew after a write has failed: fjall takes none after it.
pub(super) struct Files {
    pub(super) kind: Kind,
    path: PathBuf,
    most_bytes: u64,
    opened: RwLock<Option<Arc<Inner>>>,
    /// What this disk knows of itself and of others.
    pub(super) known: Arc<RwLock<Known>>,
    reads: Semaphore,
}

pub(super) struct Inner {
    pub(super) database: Database,
    /// [`pb::LogStreamRecord`] by group and name.
    pub(super) streams: Keyspace,
    /// Numbers of streams that are gone and whose events are not.
    pub(super) garbage: Keyspace,
    pub(super) slices: Slices,
    /// What `known` says, by name.
    pub(super) facts: Keyspace,
    /// The same as that of [`Files`].
    pub(super) known: Arc<RwLock<Known>>,
}

/// What a disk knows of itself and of others.
#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    pub(super) mark: pb::LogArchiveMark,
    /// Writes for memberships of a smaller number are refused.
    pub(super) least_membership: u64,
    /// How far the disks of other controllers were copied, by their ids.
    pub(super) copied: BTreeMap<u64, pb::LogCopyProgress>,
    /// How much is here of each group, as the last sweep found it.
    pub(super) bytes_by_group: Option<Arc<BTreeMap<u64, u64>>>,
}

/// The names of [`Known`]'s members on disk; that of a copy is its prefix.
pub(super) const MARK: &str = "mark";
pub(super) const LEAST_MEMBERSHIP: &str = "least-membership";
pub(super) const COPIED: &str = "copied-";

/// The archive cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("open the log archive in {}", path.display())]
pub struct OpenError {
    path: PathBuf,
    #[source]
    source: fjall::Error,
}

// === impl Disk ===

impl Disk {
    /// Opens or creates the archive below `data_dir`. Nothing is written before the writer runs.
    pub fn open(data_dir: &Path, most_bytes: u64) -> Result<(Self, Writer), OpenError> {
        Self::open_as(Kind::Logs, data_dir, most_bytes)
    }

    /// The same for an archive of any kind.
    pub fn open_as(kind: Kind, data_dir: &Path, most_bytes: u64) -> Result<(Self, Writer), OpenError> {
        let path = data_dir.join(kind.name());
        let files = Files {
            kind,
            path: path.clone(),
            most_bytes,
            opened: RwLock::default(),
            known: Arc::default(),
            reads: Semaphore::new(ARCHIVE_READS),
        };
        if let Err(source) = files.open() {
            if !is_damage(&source) {
                return Err(OpenError { path, source });
            }
            // The other controllers have what was in it, and it is filled again.
            let aside = path.with_extension("damaged");
            tracing::warn!(
                error = %source,
                kept = %aside.display(),
                "the log archive is damaged; starting with an empty one"
            );
            let moved = clear(&aside).and_then(|()| std::fs::rename(&path, &aside));
            moved
                .map_err(fjall::Error::from)
                .and_then(|()| files.open().map(drop))
                .map_err(|source| OpenError { path, source })?;
        }
        let files = Arc::new(files);
        let (orders, queue) = mpsc::channel(ARCHIVE_WRITES);
        Ok((Self { files: Arc::clone(&files), orders }, Writer::new(files, queue)))
    }

    /// Keeps events. They are on disk when this returns.
    pub async fn store(&self, request: pb::StoreLogsRequest) -> Result<(), WriteError> {
        self.order(Change::Store(request)).await
    }

    pub(super) async fn order(&self, change: Change) -> Result<(), WriteError> {
        let (done, answer) = oneshot::channel();
        self.orders.send(Order { change, done }).await.map_err(|_| WriteError::Stopping)?;
        answer.await.unwrap_or(Err(WriteError::Stopping))
    }

    /// The events that are asked for, as far as they are here.
    pub async fn read(
        &self,
        request: pb::ReadLogEventsRequest,
    ) -> Result<pb::ReadLogEventsResponse, fjall::Error> {
        self.look(move |inner| {
            // Before the look: who becomes whole meanwhile was not when it began.
            let mark = Some(inner.mark());
            Ok(pb::ReadLogEventsResponse { mark, ..read::events(inner, &request)? })
        })
        .await
    }

    /// The streams that are asked for, as far as they are known here.
    pub async fn streams(
        &self,
        request: pb::ListLogStreamsRequest,
    ) -> Result<pb::ListLogStreamsResponse, fjall::Error> {
        self.look(move |inner| {
            let mark = Some(inner.mark());
            Ok(pb::ListLogStreamsResponse { mark, ..read::streams(inner, &request)? })
        })
        .await
    }

    /// How much is here of some groups.
    pub fn measure(&self, request: &pb::MeasureLogGroupsRequest) -> pb::MeasureLogGroupsResponse {
        let known = self.files.known.read();
        let bytes_of = |sizes: &Arc<BTreeMap<u64, u64>>| {
            request.group_ids.iter().map(|group| sizes.get(group).copied().unwrap_or_default()).collect()
        };
        let bytes = known.bytes_by_group.as_ref().map(bytes_of).unwrap_or_default();
        pb::MeasureLogGroupsResponse { bytes, mark: Some(known.mark) }
    }

    /// A part of everything that is here, for another controller.
    pub async fn page(&self, request: pb::CopyLogsRequest) -> Result<pb::CopyLogsResponse, WriteError> {
        if request.membership > self.files.known.read().least_membership {
            // Done when everything is written that was accepted before.
            self.order(Change::LeastMembership(request.membership)).await?;
        }
        let page = self.look(move |inner| copy::page(inner, request.from)).await;
        page.map_err(|error| WriteError::Disk(Arc::new(error)))
    }

    /// Which archive it is, for log lines.
    pub(super) fn name(&self) -> &'static str {
        self.files.kind.name()
    }

    /// What may be missing here.
    pub fn mark(&self) -> pb::LogArchiveMark {
        self.files.known.read().mark
    }

    /// How far the disks of others were copied.
    pub(super) fn copied(&self) -> BTreeMap<u64, pb::LogCopyProgress> {
        self.files.known.read().copied.clone()
    }

    /// What the archive takes on disk.
    pub fn bytes(&self) -> u64 {
        self.files.opened.read().as_ref().map_or(0, |inner| inner.slices.bytes())
    }

    /// Whether there is not one event of a stream that is not known.
    #[cfg(test)]
    pub(super) fn inner_is_clean(&self) -> bool {
        let inner = self.files.open().expect("it is open");
        let number =
            |value: fjall::UserValue| decode::<pb::LogStreamRecord>(&value).expect("a stream").local_number;
        let streams = inner.streams.iter().map(|found| found.value().expect("a stream"));
        let known: std::collections::BTreeSet<u64> = streams.map(number).collect();
        let slices = inner.slices.all();
        let mut events = slices.iter().flat_map(Keyspace::iter).map(|found| found.key().expect("an event"));
        events.all(|event| key::group(&event).is_some_and(|stream| known.contains(&stream)))
    }

    async fn look<T: Send + 'static>(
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
    /// The files, if they are open.
    fn get(&self) -> Result<Arc<Inner>, fjall::Error> {
        let closed = || fjall::Error::Io(std::io::Error::other("the log archive is being reopened"));
        self.opened.read().clone().ok_or_else(closed)
    }

    /// The files, opened if they are not.
    pub(super) fn open(&self) -> Result<Arc<Inner>, fjall::Error> {
        let mut opened = self.opened.write();
        if let Some(inner) = &*opened {
            return Ok(Arc::clone(inner));
        }
        let inner = Arc::new(Inner::open(&self.path, self.most_bytes, Arc::clone(&self.known))?);
        *opened = Some(Arc::clone(&inner));
        Ok(inner)
    }

    /// Lets go of the files; whoever reads them now ends first.
    pub(super) fn close(&self) {
        self.opened.write().take();
    }

    /// What there is of the disk.
    pub(super) fn space(&self) -> std::io::Result<Space> {
        Space::of(&self.path)
    }

    /// What the slices may have now.
    pub(super) fn allowance(&self, space: Space, used: u64) -> u64 {
        self.kind.allowance(space, used, self.most_bytes)
    }
}

/// Whether bytes are not what they were, rather than out of reach.
fn is_damage(error: &fjall::Error) -> bool {
    match error {
        fjall::Error::Io(error) => matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof),
        fjall::Error::Locked | fjall::Error::InvalidVersion(_) | fjall::Error::Poisoned => false,
        _ => true,
    }
}

fn clear(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        cleared => cleared,
    }
}

// === impl Inner ===

impl Inner {
    pub(super) fn mark(&self) -> pb::LogArchiveMark {
        self.known.read().mark
    }

    fn open(path: &Path, most_bytes: u64, known: Arc<RwLock<Known>>) -> Result<Self, fjall::Error> {
        let database = Database::builder(path)
            .cache_size(ARCHIVE_CACHE_BYTES)
            .max_journaling_size(JOURNAL_BYTES)
            .worker_threads(1)
            // Flushed by the writer, once for all that waits.
            .manual_journal_persist(true)
            .open()?;
        let is_new = !database.list_keyspace_names().iter().any(|name| **name == *"streams");
        let facts = database.keyspace("facts", KeyspaceCreateOptions::default)?;
        let bytes_by_group = known.read().bytes_by_group.clone();
        *known.write() = Known { bytes_by_group, ..Known::read(&facts, is_new)? };
        Ok(Self {
            known,
            facts,
            streams: database.keyspace("streams", KeyspaceCreateOptions::default)?,
            garbage: database.keyspace("garbage", KeyspaceCreateOptions::default)?,
            slices: Slices::open(&database, most_bytes)?,
            database,
        })
    }

    /// What is known of a stream.
    pub(super) fn stream(&self, group: u64, name: &str) -> Result<Option<pb::LogStreamRecord>, fjall::Error> {
        self.streams.get(key::stream(group, name))?.map(|bytes| decode(&bytes)).transpose()
    }

    /// The streams of a group whose names begin with the prefix, from one on.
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

// === impl Known ===

impl Known {
    /// A disk from before there were marks was never copied to, and was a voter's: nothing is missing.
    fn read(facts: &Keyspace, is_new: bool) -> Result<Self, fjall::Error> {
        let without_mark = pb::LogArchiveMark { is_whole: !is_new, ..Default::default() };
        let mut known = Self { mark: without_mark, ..Self::default() };
        for fact in facts.iter() {
            let (name, value) = fact.into_inner()?;
            let name = String::from_utf8_lossy(&name);
            if name == MARK {
                known.mark = decode(&value)?;
            } else if name == LEAST_MEMBERSHIP {
                known.least_membership = key::group(&value).unwrap_or_default();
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
