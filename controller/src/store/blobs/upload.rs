//! The table of the uploads in progress on this controller. Uploads do not survive a restart, because their hash state
//! is in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use berth_types::core::digest::{Algorithm, Digest};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use super::limits::{MAX_UPLOADS, MAX_UPLOADS_PER_OWNER, UPLOAD_IDLE};
use super::staged::{StagedFile, WriteGuard};
use super::{BlobInfo, ByteStream, Error, Store};

/// The interval between checks for idle uploads.
const EXPIRY_PERIOD: Duration = Duration::from_secs(60);

/// How long a request for an upload's offset waits for an interrupted append to finish.
const APPEND_WAIT: Duration = Duration::from_secs(5);

/// Identifies an upload and the controller that holds it. Formatted like a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UploadId {
    pub(super) controller: u64,
    number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an upload id")]
pub struct ParseUploadIdError;

pub(super) struct Table {
    uploads: Mutex<BTreeMap<UploadId, Upload>>,
    slots: Arc<Semaphore>,
}

struct Upload {
    owner: String,
    staged: Arc<StagedFile>,
    used: Instant,
    _slot: OwnedSemaphorePermit,
}

/// Periodically discards idle uploads. Runs until the future is dropped.
pub(super) async fn expire(store: Arc<Store>) {
    loop {
        tokio::time::sleep(EXPIRY_PERIOD).await;
        store.uploads.expire(Instant::now());
    }
}

// === impl UploadId ===

impl fmt::Display for UploadId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", Uuid::from_u64_pair(self.controller, self.number))
    }
}

impl FromStr for UploadId {
    type Err = ParseUploadIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id: Hyphenated = text.parse().map_err(|_| ParseUploadIdError)?;
        let (controller, number) = id.into_uuid().as_u64_pair();
        Ok(Self { controller, number })
    }
}

// === impl Table ===

impl Default for Table {
    fn default() -> Self {
        Self { uploads: Mutex::default(), slots: Arc::new(Semaphore::new(MAX_UPLOADS)) }
    }
}

impl Table {
    pub(super) fn expire(&self, now: Instant) {
        self.uploads.lock().retain(|_, upload| {
            if upload.staged.is_busy() {
                upload.used = now;
            }
            !upload.staged.is_closed() && now.saturating_duration_since(upload.used) < UPLOAD_IDLE
        });
    }

    fn slot(&self) -> Result<OwnedSemaphorePermit, Error> {
        Arc::clone(&self.slots).try_acquire_owned().map_err(|_| Error::TooManyUploads)
    }

    fn get(&self, owner: &str, id: UploadId) -> Result<Arc<StagedFile>, Error> {
        let mut uploads = self.uploads.lock();
        let upload =
            uploads.get_mut(&id).filter(|upload| upload.owner == owner && !upload.staged.is_closed());
        let upload = upload.ok_or(Error::UnknownUpload)?;
        upload.used = Instant::now();
        Ok(Arc::clone(&upload.staged))
    }

    /// Removes an upload from the table if its file was installed as a blob or discarded.
    fn release(&self, id: UploadId, staged_file: &StagedFile) {
        if staged_file.is_closed() {
            self.uploads.lock().remove(&id);
        }
    }
}

// === impl Store ===

impl Store {
    pub(super) async fn begin(&self, owner: &str) -> Result<UploadId, Error> {
        let slot = self.uploads.slot()?;
        let staged = StagedFile::create(self.disk()?, Algorithm::Sha256).await?;
        let id = UploadId { controller: self.peers.own_id(), number: self.entropy.u64() };
        let mut uploads = self.uploads.uploads.lock();
        if uploads.values().filter(|upload| upload.owner == owner).count() >= MAX_UPLOADS_PER_OWNER {
            return Err(Error::TooManyUploads);
        }
        uploads.insert(id, Upload { owner: owner.to_owned(), staged, used: Instant::now(), _slot: slot });
        Ok(id)
    }

    pub(super) async fn offset(&self, owner: &str, id: UploadId) -> Result<u64, Error> {
        let draft = self.uploads.get(owner, id)?;
        match timeout(APPEND_WAIT, draft.write_lock()).await {
            Ok(Err(error)) => Err(error),
            Ok(Ok(_)) | Err(_) => Ok(draft.length()),
        }
    }

    pub(super) async fn append(
        &self,
        owner: &str,
        id: UploadId,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<u64, Error> {
        let draft = self.uploads.get(owner, id)?;
        let turn = draft.write_lock().await?;
        if at.is_some_and(|at| at != draft.length()) {
            return Err(Error::Offset { expected: draft.length() });
        }
        let appended = turn.append(body).await;
        self.uploads.release(id, &draft);
        appended
    }

    pub(super) async fn commit(
        &self,
        owner: &str,
        id: UploadId,
        expected: Option<&Digest>,
    ) -> Result<BlobInfo, Error> {
        let draft = self.uploads.get(owner, id)?;
        let stored = self.finish(&draft.write_lock().await?, expected).await;
        self.uploads.release(id, &draft);
        stored
    }

    pub(super) async fn abort(&self, owner: &str, id: UploadId) -> Result<(), Error> {
        let draft = self.uploads.get(owner, id)?;
        draft.discard().await;
        self.uploads.release(id, &draft);
        Ok(())
    }

    pub(super) async fn put(&self, body: ByteStream, expected: Option<&Digest>) -> Result<BlobInfo, Error> {
        let _slot = self.uploads.slot()?;
        let draft =
            StagedFile::create(self.disk()?, expected.map_or(Algorithm::Sha256, Digest::algorithm)).await?;
        let turn = draft.write_lock().await?;
        let stored = match turn.append(body).await {
            Ok(_) => self.finish(&turn, expected).await,
            Err(error) => Err(error),
        };
        if stored.is_err() {
            draft.discard().await;
        }
        stored
    }

    /// Stores an upload as a durable blob. The upload stays open only after a failure that can be retried.
    async fn finish(&self, write_guard: &WriteGuard, expected: Option<&Digest>) -> Result<BlobInfo, Error> {
        let (blob, draft) = (write_guard.finish_digest(expected).await?, write_guard.staged());
        let stored = match &self.bucket {
            Some(bucket) => self.upload(bucket, &blob, Arc::clone(draft.file())).await,
            None => self.replicate(write_guard, &blob).await,
        };
        if !draft.is_closed() && matches!(stored, Ok(()) | Err(Error::Full)) {
            draft.discard().await;
        }
        stored.map(|()| blob)
    }
}
