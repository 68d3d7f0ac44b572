//! Uploads a file to the bucket.
//!
//! Each upload runs on a blocking thread, because it reads the file and the request signature hashes every part.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use futures::stream::FuturesUnordered;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt as _, PutPayload};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Bucket, store_error};
use crate::store::blobs::hash::{Hasher, damaged};
use crate::store::blobs::limits::{PART_BYTES, PARTS_PER_UPLOAD, transfer_timeout};
use crate::store::blobs::{BlobInfo, Error, Store};

/// The timeout for aborting a multipart upload. It fits within the controller's shutdown time.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads a file as the parts of an upload, and verifies its digest along the way.
struct Parts<'a> {
    bucket: &'a Bucket,
    file: &'a File,
    blob: &'a BlobInfo,
    offset: u64,
    hasher: Hasher,
}

// === impl Store ===

impl Store {
    /// Uploads a file to the bucket under a new key. Fails if its content does not match `blob`.
    pub(in crate::store::blobs) async fn upload(
        &self,
        bucket: &Bucket,
        blob: &BlobInfo,
        file: Arc<File>,
    ) -> Result<(), Error> {
        let slot = Arc::clone(&bucket.uploads).acquire_owned().await.map_err(|_| stopped())?;
        let name = format!("{}_{}_{:016x}", self.peers.epoch_ms(), self.clock.unix_ms(), self.entropy.u64());
        let key = bucket.directory(&blob.digest).join(name);
        let cancelled = self.shutdown.token().child_token();
        let _cancel_when_dropped = cancelled.clone().drop_guard();
        let (bucket, blob, runtime) = (bucket.clone(), blob.clone(), tokio::runtime::Handle::current());
        let upload = move || {
            let _slot = slot;
            runtime.block_on(Box::pin(bucket.write(&key, &file, &blob, &cancelled)))?;
            bucket.cache_key(&blob.digest, Some(key));
            Ok(())
        };
        tokio::task::spawn_blocking(upload).await.map_err(|_| stopped())?
    }
}

// === impl Bucket ===

impl Bucket {
    async fn write(
        &self,
        key: &Path,
        file: &File,
        blob: &BlobInfo,
        cancelled: &CancellationToken,
    ) -> Result<(), Error> {
        let mut parts =
            Parts { bucket: self, file, blob, offset: 0, hasher: Hasher::new(blob.digest.algorithm()) };
        let mut multipart = None;
        let write = async {
            if blob.size <= PART_BYTES {
                let (_memory, content) = parts.next().await?;
                return self.client.put(key, content).await.map(drop).map_err(store_error);
            }
            let upload = multipart.insert(self.client.put_multipart(key).await.map_err(store_error)?);
            parts.send(upload.as_mut()).await
        };
        let written = match cancelled.run_until_cancelled(timeout(transfer_timeout(blob.size), write)).await {
            Some(Ok(written)) => written,
            Some(Err(_)) => Err(Error::Unavailable("the upload to the bucket timed out".into())),
            None => Err(stopped()),
        };
        if let Some(mut upload) = multipart.filter(|_| written.is_err()) {
            // If the abort fails, the bucket's lifecycle rule removes the incomplete upload.
            let _ = timeout(ABORT_TIMEOUT, upload.abort()).await;
        }
        written
    }
}

// === impl Parts ===

impl Parts<'_> {
    async fn send(&mut self, upload: &mut dyn MultipartUpload) -> Result<(), Error> {
        let mut sending = FuturesUnordered::new();
        while self.offset < self.blob.size || !sending.is_empty() {
            // An upload waits for a memory permit only while it holds no other permit, so uploads cannot deadlock.
            let memory = match sending.len() {
                _ if self.offset == self.blob.size => None,
                0 => Some(self.acquire_memory().await?),
                PARTS_PER_UPLOAD.. => None,
                _ => Arc::clone(&self.bucket.parts).try_acquire_owned().ok(),
            };
            if let Some(memory) = memory {
                let part = upload.put_part(self.read()?);
                sending.push(async move { part.await.map(|()| drop(memory)) });
            } else {
                sending.try_next().await.map_err(store_error)?;
            }
        }
        upload.complete().await.map(drop).map_err(store_error)
    }

    async fn next(&mut self) -> Result<(OwnedSemaphorePermit, PutPayload), Error> {
        Ok((self.acquire_memory().await?, self.read()?))
    }

    async fn acquire_memory(&self) -> Result<OwnedSemaphorePermit, Error> {
        Arc::clone(&self.bucket.parts).acquire_owned().await.map_err(|_| stopped())
    }

    /// Reads the next part. If the file is damaged, returns an error instead of the last part.
    fn read(&mut self) -> Result<PutPayload, Error> {
        let length = PART_BYTES.min(self.blob.size - self.offset);
        let mut part = vec![0; length as usize];
        self.file.read_exact_at(&mut part, self.offset).map_err(Error::disk)?;
        self.hasher.update(&part);
        self.offset += length;
        if self.offset == self.blob.size && self.hasher.clone().finish() != self.blob.digest {
            return Err(Error::disk(damaged(&self.blob.digest)));
        }
        Ok(part.into())
    }
}

fn stopped() -> Error {
    Error::Unavailable("the upload to the bucket was cancelled".into())
}
