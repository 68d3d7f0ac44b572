//! Stores blobs in an S3-compatible store, as `PREFIX/CLUSTER/sha256/HEX/EPOCH_TIME_RANDOM`.
//!
//! Every commit writes a new object key, so garbage collection cannot delete a blob that was uploaded again after it
//! listed the bucket. The cluster id separates installations that share a prefix. `EPOCH` is the time of the bootstrap
//! or last restore. It separates a restored installation from the original, which may still be running. Each
//! installation records that it is running in `PREFIX/CLUSTER/epochs/EPOCH`.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use berth_types::core::digest::Digest;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutPayload};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::warn;

use super::hash::{digest_of, verified_with};
use super::limits::{BUCKET_UPLOADS, MAX_BUFFERED_PARTS};
use super::metrics::Metrics;
use super::{BlobInfo, ByteStream, Error};

mod settings;
mod write;

pub use settings::BucketSettings;

const EPOCHS: &str = "epochs";
const DAMAGED: &str = "damaged";

/// The maximum number of cached object keys. The cache is cleared when it is full.
const CACHED_KEYS: usize = 10_000;

/// The blob storage in an S3-compatible bucket. Cheap to clone.
#[derive(Clone)]
pub(super) struct Bucket {
    client: Arc<dyn ObjectStore>,
    root: Path,
    /// A cache of the object key at which each blob was last found.
    keys: Arc<Mutex<BTreeMap<Digest, Path>>>,
    uploads: Arc<Semaphore>,
    parts: Arc<Semaphore>,
    metrics: Metrics,
}

/// One copy of a blob in the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) key: Path,
    pub(super) size: u64,
    pub(super) epoch_ms: i64,
    /// When the object was written: the later of the time in its key and the time that the store reports.
    pub(super) written_ms: i64,
}

/// All objects that this installation has in the bucket.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) blobs: BTreeMap<Digest, Vec<Object>>,
    /// When each installation last swept the bucket, in Unix milliseconds. Keyed by the time of the installation's
    /// bootstrap or last restore.
    pub(super) epochs: BTreeMap<i64, i64>,
}

/// Returns the newest copy of a blob that has the right size. Reads use this copy, and garbage collection retains it.
pub(super) fn newest<'a>(copies: impl IntoIterator<Item = &'a Object>, size: u64) -> Option<&'a Object> {
    copies.into_iter().filter(|copy| copy.size == size).max_by_key(|copy| (copy.written_ms, &copy.key))
}

// === impl Bucket ===

impl Bucket {
    pub(super) fn new(
        client: Arc<dyn ObjectStore>,
        prefix: &str,
        cluster_id: &str,
        metrics: Metrics,
    ) -> Self {
        Self {
            client,
            root: Path::from(prefix).join(cluster_id),
            keys: Arc::default(),
            uploads: Arc::new(Semaphore::new(BUCKET_UPLOADS)),
            parts: Arc::new(Semaphore::new(MAX_BUFFERED_PARTS)),
            metrics,
        }
    }

    pub(super) async fn has(&self, blob: &BlobInfo) -> Result<bool, Error> {
        if let Some(key) = self.cached(&blob.digest) {
            match self.client.head(&key).await {
                Ok(found) if found.size == blob.size => return Ok(true),
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(store_error(error)),
            }
        }
        Ok(self.find(blob).await?.is_some())
    }

    /// Streams a range of a blob from the bucket. A read of the whole blob also verifies its digest.
    pub(super) async fn read(&self, blob: &BlobInfo, range: Range<u64>) -> Result<ByteStream, Error> {
        let mut opened = None;
        if let Some(key) = self.cached(&blob.digest) {
            opened = self.get(&key, blob, range.clone()).await?.map(|content| (key, content));
        }
        if opened.is_none()
            && let Some(key) = self.find(blob).await?
        {
            opened = self.get(&key, blob, range.clone()).await?.map(|content| (key, content));
        }
        let (key, content) = opened.ok_or_else(|| Error::Missing(blob.digest.clone()))?;
        if range != (0..blob.size) {
            return Ok(content);
        }
        let (bucket, blob) = (self.clone(), blob.clone());
        Ok(verified_with(content, blob.digest.clone(), move |is_intact| async move {
            if !is_intact {
                // If the deletion fails, the next read of the blob tries again.
                let _ = Box::pin(bucket.delete_if_damaged(&blob, &key)).await;
            }
        }))
    }

    pub(super) async fn list(&self) -> Result<Listing, Error> {
        let (mut listing, mut objects) = (Listing::default(), self.client.list(Some(&self.root)));
        while let Some(found) = objects.try_next().await.map_err(store_error)? {
            berth_process::reconcile::progress();
            if let Some((digest, object)) = self.parse(&found) {
                listing.blobs.entry(digest).or_default().push(object);
            } else if let [directory, epoch] = &self.below_root(&found.location)[..]
                && directory == EPOCHS
                && let Ok(epoch) = epoch.parse()
            {
                listing.epochs.insert(epoch, found.last_modified.timestamp_millis());
            }
        }
        Ok(listing)
    }

    /// Records in the bucket that an installation is still running. The installation is identified by the time of its
    /// bootstrap or last restore.
    pub(super) async fn mark_epoch(&self, epoch_ms: i64) -> Result<(), Error> {
        let key = self.root.clone().join(EPOCHS).join(epoch_ms.to_string());
        self.client.put(&key, PutPayload::from_static(b"running\n")).await.map(drop).map_err(store_error)
    }

    pub(super) async fn delete(&self, key: &Path) -> Result<(), Error> {
        match self.client.delete(key).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(store_error(error)),
        }
    }

    /// Reads a blob from the bucket a second time, and deletes it if its digest is still wrong. The first read may have
    /// been corrupted in transit.
    async fn delete_if_damaged(&self, blob: &BlobInfo, key: &Path) -> Result<(), Error> {
        let Some(content) = self.get(key, blob, 0..blob.size).await? else { return Ok(()) };
        if digest_of(content, blob.digest.algorithm()).await.is_ok_and(|actual| actual != blob.digest) {
            // It may be the last copy. If it cannot be kept, it must still go, because it prevents the repair.
            let _ = self.client.copy(key, &self.root.clone().join(DAMAGED).join(blob.digest.as_str())).await;
            self.delete(key).await?;
            self.metrics.damaged.inc();
            warn!(digest = %blob.digest, %key, "deleted a damaged blob from the bucket; upload it again");
        }
        Ok(())
    }

    async fn get(&self, key: &Path, blob: &BlobInfo, range: Range<u64>) -> Result<Option<ByteStream>, Error> {
        // Some stores respond with 200 to a range that covers the whole object, which the client rejects.
        let options =
            GetOptions { range: (range != (0..blob.size)).then(|| range.into()), ..GetOptions::default() };
        match self.client.get_opts(key, options).await {
            Ok(found) if found.meta.size != blob.size => Ok(None),
            Ok(found) => Ok(Some(found.into_stream().map_err(io::Error::other).boxed())),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(store_error(error)),
        }
    }

    async fn find(&self, blob: &BlobInfo) -> Result<Option<Path>, Error> {
        let found = self.client.list(Some(&self.directory(&blob.digest)));
        let found: Vec<ObjectMeta> = found.try_collect().await.map_err(store_error)?;
        let copies: Vec<Object> = found.iter().filter_map(|found| Some(self.parse(found)?.1)).collect();
        let key = newest(&copies, blob.size).map(|copy| copy.key.clone());
        self.cache_key(&blob.digest, key.clone());
        Ok(key)
    }

    fn cached(&self, digest: &Digest) -> Option<Path> {
        self.keys.lock().get(digest).cloned()
    }

    fn cache_key(&self, digest: &Digest, key: Option<Path>) {
        let mut keys = self.keys.lock();
        if keys.len() >= CACHED_KEYS {
            keys.clear();
        }
        match key {
            Some(key) => keys.insert(digest.clone(), key),
            None => keys.remove(digest),
        };
    }

    fn directory(&self, digest: &Digest) -> Path {
        digest.as_str().split(':').fold(self.root.clone(), |path, part| path.join(part))
    }

    /// Parses a listed object's key and metadata. Returns `None` for a key that Berth did not write.
    fn parse(&self, found: &ObjectMeta) -> Option<(Digest, Object)> {
        let [algorithm, hex, name] = &self.below_root(&found.location)[..] else { return None };
        let [epoch, time, _random] = name.split('_').collect::<Vec<_>>()[..] else { return None };
        let object = Object {
            key: found.location.clone(),
            size: found.size,
            epoch_ms: epoch.parse().ok()?,
            written_ms: found.last_modified.timestamp_millis().max(time.parse().ok()?),
        };
        Some((format!("{algorithm}:{hex}").parse().ok()?, object))
    }

    fn below_root(&self, key: &Path) -> Vec<String> {
        key.prefix_match(&self.root).into_iter().flatten().map(|part| part.as_ref().to_owned()).collect()
    }
}

fn store_error(error: object_store::Error) -> Error {
    // object_store has no variants for these responses, which a wrong region or bucket name causes.
    const WRONG_SETTING: [&str; 4] =
        ["AuthorizationHeaderMalformed", "InvalidRegion", "NoSuchBucket", "redirect without LOCATION"];
    let text = error.to_string();
    let is_denied = matches!(
        error,
        object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. }
    );
    // A response to HEAD has no body that could name the cause.
    let is_bad = text.trim_end_matches([' ', ':']).ends_with("400 Bad Request");
    if is_denied || is_bad || WRONG_SETTING.iter().any(|code| text.contains(code)) {
        Error::Refused(text)
    } else {
        Error::Unavailable(text)
    }
}
