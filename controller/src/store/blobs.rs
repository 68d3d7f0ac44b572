//! The blob store: immutable bytes, addressed by digest, on the controllers' disks or in an S3-compatible store.
//!
//! It has no Raft commands. A writer stores the bytes first and then proposes the command that refers to them. Blobs
//! that the state does not reference are swept once they are older than the grace period. A command that refers to a
//! blob without storing it again must therefore check, when it is applied, that the blob is still referenced.
//! A full store shortens the grace period to half a minute, so a writer must propose its command at once.
//!
//! Hashing and file I/O that can block run on blocking threads, and peers use connections that Raft does not share.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::blob::v1::blob_peers_server::BlobPeersServer;
use berth_raft::Consensus;
use berth_state::state::View;
use berth_types::core::digest::Digest;
use bytes::Bytes;
use futures::stream::BoxStream;
use prometheus_client::registry::Registry;

use super::epoch::epoch_ms;

mod bucket;
mod disk;
mod file;
mod hash;
mod limits;
mod lost;
mod metrics;
mod peers;
mod read;
mod reclaim;
mod repair;
mod replicate;
mod service;
mod staged;
mod sweep;
mod upload;
mod wire;

use bucket::Bucket;
pub use bucket::BucketSettings;
use disk::Disk;
pub(crate) use hash::verified;
pub use limits::MAX_BLOB_BYTES;
use metrics::Metrics;
use peers::Peers;
use read::ReadScope;
pub use service::Service;
pub(crate) use sweep::BucketSweeper;
pub use upload::{ParseUploadIdError, UploadId};

/// The content of a blob, or a part of it.
pub type ByteStream = BoxStream<'static, io::Result<Bytes>>;

/// The blob store. Cheap to clone.
#[derive(Clone)]
pub struct Blobs(Arc<Store>);

/// The digest and size of a stored blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobInfo {
    pub digest: Digest,
    /// The blob's length in bytes.
    pub size: u64,
}

/// The operator's configuration of the blob store.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The S3-compatible store. If `None`, blobs are stored on the controllers' disks.
    pub bucket: Option<BucketSettings>,
    /// The maximum disk space that blobs and uploads may use on this controller.
    pub max_bytes: Option<u64>,
    /// The age below which an unreferenced blob is retained.
    pub grace: Duration,
    /// The interval between garbage collections of unreferenced blobs.
    pub sweep_every: Duration,
    /// The interval between verifications of all blobs on the disk.
    pub scrub_every: Duration,
}

/// Why a blob store operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The upload has ended or expired, belongs to another owner, or was lost when its controller restarted.
    #[error("the upload does not exist")]
    UnknownUpload,
    /// The request's offset is not the current end of the upload.
    #[error("the upload continues at offset {expected}")]
    Offset {
        /// The current length of the upload.
        expected: u64,
    },
    /// The content does not have the expected digest. The upload is discarded.
    #[error("the content has the digest {actual}")]
    DigestMismatch { actual: Digest },
    /// The blob exceeds the size limit. The upload is discarded.
    #[error("a blob may have at most {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// The request body was interrupted or stalled. The upload retains the bytes that arrived.
    #[error("cannot read the request body")]
    Body(#[source] io::Error),
    /// Disk space has run out on this controller, or on too many other controllers. The upload is discarded.
    #[error("the blob store is full")]
    Full,
    /// This controller has reached its limit of concurrent uploads.
    #[error("too many uploads are in progress")]
    TooManyUploads,
    /// Neither any controller nor the S3-compatible store has the blob.
    #[error("the content of {0} is missing from the blob store")]
    Missing(Digest),
    /// The S3-compatible store rejects the request, and will do so until a setting is corrected.
    #[error("the bucket of --blob-store rejects requests; check its name, region and credentials: {0}")]
    Refused(String),
    /// A transient failure: the operation can be retried.
    #[error("the blob store is unavailable: {0}")]
    Unavailable(String),
}

/// Why the blob store cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A file given in a command-line flag cannot be used.
    #[error("cannot use {} ({flag})", path.display())]
    File {
        flag: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The settings of the S3-compatible store are invalid.
    #[error("cannot set up the client for --blob-store")]
    Bucket(#[source] Box<object_store::Error>),
}

/// Imports blobs into a data directory, before a controller is started on that directory.
pub(crate) struct Import(Arc<Disk>);

struct Store {
    /// This controller's blobs on disk. `None` in a simulation.
    disk: Option<Arc<Disk>>,
    bucket: Option<Bucket>,
    peers: Peers,
    uploads: upload::Table,
    transfers: replicate::Transfers,
    /// Whether there may be blobs left to copy from the other controllers, or to move to the bucket.
    is_copying: AtomicBool,
    metrics: Metrics,
    settings: Settings,
    clock: Clock,
    entropy: Entropy,
    shutdown: Shutdown,
    #[cfg(test)]
    directory: Option<tempfile::TempDir>,
}

// === impl Blobs ===

impl Blobs {
    /// Opens the store below `data_dir` and starts its background tasks.
    pub fn start(
        settings: &Settings,
        data_dir: Option<&Path>,
        cluster_id: &str,
        consensus: &Consensus,
        shutdown: &Shutdown,
        registry: &mut Registry,
    ) -> Result<Self, StartError> {
        let (clock, entropy) = (consensus.clock().clone(), consensus.entropy().clone());
        let mut store = Store::new(settings, data_dir, clock, entropy, shutdown.child());
        store.peers = Peers::new(Some(consensus.clone()));
        if let Some(bucket) = &settings.bucket {
            let client = bucket.client()?;
            store.bucket = Some(Bucket::new(client, &bucket.prefix, cluster_id, store.metrics.clone()));
        }
        if store.bucket.is_some() {
            // Only the leader compares the bucket with the state.
            store.metrics.missing.set(0);
        }
        store.metrics.register(registry);
        let store = Arc::new(store);
        if let Some(disk) = &store.disk {
            let (disk, consensus) = (|| Arc::clone(disk), || consensus.clone());
            let store = || Arc::clone(&store);
            store().spawn("blob replication", OnError::Shutdown, repair::fill(store(), disk(), consensus()));
            store().spawn("blob scrub", OnError::Shutdown, repair::scrub(store(), disk()));
            store().spawn("blob sweep", OnError::Shutdown, sweep::run(store(), disk(), consensus()));
            store().spawn("full blob store", OnError::Shutdown, reclaim::run(store(), disk(), consensus()));
            store().spawn("upload expiry", OnError::Shutdown, upload::expire(store()));
        }
        Ok(Self(store))
    }

    /// Creates a blob store in a temporary directory, without peers or background tasks.
    #[cfg(test)]
    pub(crate) fn temporary() -> Self {
        Self(Arc::new(Store::temporary(&Settings::default(), Clock::system())))
    }

    /// Returns the gRPC service that other controllers call. It relies on the API's middleware to reject all other
    /// callers.
    pub fn peer_server(&self) -> BlobPeersServer<Service> {
        BlobPeersServer::new(Service(Arc::clone(&self.0)))
    }

    /// Returns the grace period: the age below which an unreferenced blob is retained.
    pub fn grace(&self) -> Duration {
        self.0.settings.grace
    }

    /// Starts an upload. Only `owner` can continue it, but through any controller.
    pub async fn begin(&self, owner: &str) -> Result<UploadId, Error> {
        self.0.begin(owner).await
    }

    /// Returns the current length of an upload.
    pub async fn offset(&self, owner: &str, id: UploadId) -> Result<u64, Error> {
        match self.0.peers.upload_host(id)? {
            Some(peer) => peer.offset(owner, id).await,
            None => self.0.offset(owner, id).await,
        }
    }

    /// Appends `body` to an upload, and returns the new length. If `at` is given, it must equal the current length.
    pub async fn append(
        &self,
        owner: &str,
        id: UploadId,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<u64, Error> {
        match self.0.peers.upload_host(id)? {
            Some(peer) => Box::pin(peer.append(owner, id, at, body)).await,
            None => Box::pin(self.0.append(owner, id, at, body)).await,
        }
    }

    /// Completes an upload. On success, the blob is on a majority of the controllers' disks, or in the S3-compatible
    /// store.
    pub async fn commit(
        &self,
        owner: &str,
        id: UploadId,
        expected: Option<&Digest>,
    ) -> Result<BlobInfo, Error> {
        match self.0.peers.upload_host(id)? {
            Some(peer) => Box::pin(peer.commit(owner, id, expected)).await,
            None => Box::pin(self.0.commit(owner, id, expected)).await,
        }
    }

    /// Discards an upload.
    pub async fn abort(&self, owner: &str, id: UploadId) -> Result<(), Error> {
        match self.0.peers.upload_host(id)? {
            Some(peer) => peer.abort(owner, id).await,
            None => self.0.abort(owner, id).await,
        }
    }

    /// Stores a whole blob. An error or a cancellation leaves no upload behind.
    pub async fn put(&self, body: ByteStream, expected: Option<&Digest>) -> Result<BlobInfo, Error> {
        Box::pin(self.0.put(body, expected)).await
    }

    /// Streams a range of a blob. If the copy being read fails, the stream continues from another copy.
    pub async fn read(&self, blob: &BlobInfo, range: Range<u64>) -> Result<ByteStream, Error> {
        Box::pin(self.0.read(blob, range, ReadScope::Everywhere)).await
    }

    /// Returns `false` if the blob is lost, so that a client should upload it again. Returns `true` if the blob exists,
    /// or if its presence cannot be checked right now.
    pub async fn is_available(&self, blob: &BlobInfo) -> bool {
        Box::pin(self.0.is_available(blob)).await
    }

    /// Returns whether this controller may still have blobs to copy from the others, or to move to the bucket.
    pub(crate) fn is_copying(&self) -> bool {
        self.0.is_copying.load(Ordering::Relaxed)
    }

    pub(crate) fn has_bucket(&self) -> bool {
        self.0.bucket.is_some()
    }

    /// Counts the blobs referenced by `view` whose only copy is on the controller `controller_id`. A controller that
    /// does not respond counts as having no blobs.
    pub async fn count_only_on(&self, controller_id: u64, view: View) -> usize {
        Box::pin(self.0.count_only_on(controller_id, view)).await
    }
}

impl std::fmt::Debug for Blobs {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Blobs")
    }
}

// === impl Settings ===

impl Default for Settings {
    fn default() -> Self {
        Self {
            bucket: None,
            max_bytes: None,
            // The grace period must outlast any image push, from uploading the first layer to storing the manifest.
            grace: Duration::from_secs(6 * 3_600),
            sweep_every: Duration::from_secs(600),
            scrub_every: Duration::from_secs(7 * 24 * 3_600),
        }
    }
}

// === impl Error ===

impl Error {
    fn stopping() -> Self {
        Self::Unavailable("this controller is stopping".into())
    }

    /// Converts an I/O error of this controller's disk.
    fn disk(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            _ => Self::Unavailable(format!("disk error: {error}")),
        }
    }
}

// === impl Import ===

impl Import {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self(Arc::new(Disk::open(data_dir, None, Clock::system(), Metrics::default())))
    }

    /// Stores a blob, and fails if its content does not match `digest`.
    pub(crate) async fn put(&self, digest: &Digest, body: ByteStream) -> Result<(), Error> {
        replicate::store_local(&self.0, digest, body).await
    }
}

// === impl Store ===

impl Store {
    fn new(
        settings: &Settings,
        data_dir: Option<&Path>,
        clock: Clock,
        entropy: Entropy,
        shutdown: Shutdown,
    ) -> Self {
        let metrics = Metrics::default();
        let open = |data_dir| Disk::open(data_dir, settings.max_bytes, clock.clone(), metrics.clone());
        Self {
            disk: data_dir.map(open).map(Arc::new),
            bucket: None,
            peers: Peers::new(None),
            uploads: upload::Table::default(),
            transfers: replicate::Transfers::default(),
            is_copying: AtomicBool::new(data_dir.is_some()),
            metrics,
            settings: settings.clone(),
            clock,
            entropy,
            shutdown,
            #[cfg(test)]
            directory: None,
        }
    }

    #[cfg(test)]
    fn temporary(settings: &Settings, clock: Clock) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory can be created");
        let store = Self::new(settings, Some(directory.path()), clock, Entropy::system(), Shutdown::new());
        Self { directory: Some(directory), ..store }
    }

    fn disk(&self) -> Result<&Arc<Disk>, Error> {
        self.disk.as_ref().ok_or_else(|| Error::Unavailable("this controller has no data directory".into()))
    }

    /// Spawns a background task that runs until it ends or the controller stops.
    fn spawn(&self, name: &'static str, on_error: OnError, task: impl Future<Output = ()> + Send + 'static) {
        let (token, task) = (self.shutdown.token().clone(), Box::pin(task));
        self.shutdown.spawn(name, on_error, async move {
            token.run_until_cancelled_owned(task).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }
}

/// Runs file I/O or hashing on a blocking thread. The job runs to its end even if the future is dropped.
async fn blocking<T: Send + 'static>(job: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(job).await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests;
