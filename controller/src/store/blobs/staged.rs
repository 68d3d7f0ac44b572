//! The temporary file of an upload in progress. It is hashed as it grows, synced in steps, and deleted unless it
//! becomes a blob.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use berth_types::core::digest::{Algorithm, Digest};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::disk::Disk;
use super::hash::{Hasher, digest_of};
use super::limits::{BATCH_BYTES, BATCH_CHUNKS, BODY_STALL, MAX_BLOB_BYTES, SYNC_BYTES, WRITE_LOCK_TIMEOUT};
use super::metrics::signed;
use super::{BlobInfo, ByteStream, Error, blocking, file};

pub(super) struct StagedFile {
    disk: Arc<Disk>,
    path: PathBuf,
    /// The file of the upload in progress. `None` only during `drop`.
    file: Option<Arc<File>>,
    length: AtomicU64,
    progress: Mutex<Progress>,
    /// Set when the upload's file is installed as a blob or discarded. After that, the file is not written again.
    is_closed: AtomicBool,
    write_lock: Arc<tokio::sync::Mutex<()>>,
}

/// A guard for exclusive write access to the file of an upload. Blocking jobs hold a clone, so the next writer waits
/// for the last write of a cancelled request.
#[derive(Clone)]
pub(super) struct WriteGuard {
    staged: Arc<StagedFile>,
    _guard: Arc<OwnedMutexGuard<()>>,
}

struct Progress {
    hasher: Hasher,
    /// The upload's length when the last background sync started. `sync` receives that sync's result.
    synced: u64,
    sync: Option<mpsc::Receiver<io::Result<()>>>,
}

/// A batch of chunks from a request body, and how the body ended if it has.
#[derive(Default)]
struct Batch {
    chunks: Vec<Bytes>,
    end: Option<io::Result<()>>,
}

// === impl StagedFile ===

impl StagedFile {
    pub(super) async fn create(disk: &Arc<Disk>, algorithm: Algorithm) -> Result<Arc<Self>, Error> {
        let disk = Arc::clone(disk);
        let create = move || {
            let (path, file) = disk.stage()?;
            Ok(Arc::new(Self {
                disk,
                path,
                file: Some(Arc::new(file)),
                length: AtomicU64::new(0),
                progress: Mutex::new(Progress { hasher: Hasher::new(algorithm), synced: 0, sync: None }),
                is_closed: AtomicBool::new(false),
                write_lock: Arc::default(),
            }))
        };
        blocking(create).await.map_err(Error::disk)
    }

    pub(super) fn length(&self) -> u64 {
        self.length.load(Ordering::SeqCst)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.write_lock.try_lock().is_err()
    }

    pub(super) fn file(&self) -> &Arc<File> {
        self.file.as_ref().expect("the file is only taken in drop")
    }

    pub(super) async fn write_lock(self: &Arc<Self>) -> Result<WriteGuard, Error> {
        let guard = timeout(WRITE_LOCK_TIMEOUT, Arc::clone(&self.write_lock).lock_owned()).await;
        let guard = guard.map_err(|_| Error::Unavailable("another request is using the upload".into()))?;
        if self.is_closed() {
            return Err(Error::UnknownUpload);
        }
        Ok(WriteGuard { staged: Arc::clone(self), _guard: Arc::new(guard) })
    }

    /// Deletes the upload's file and frees its space, unless it was installed as a blob.
    pub(super) async fn discard(self: &Arc<Self>) {
        let draft = Arc::clone(self);
        let discard = move || {
            if draft.is_closed.swap(true, Ordering::SeqCst) {
                return Ok(());
            }
            fs::remove_file(&draft.path).and_then(|()| draft.file().set_len(0))
        };
        // If the deletion fails, the file is deleted when the controller next starts.
        let _ = blocking(discard).await;
    }

    /// Writes `chunks` to the file while another thread hashes them. The recorded file length and the running hash are
    /// either both updated or both left unchanged.
    fn write(&self, chunks: &[Bytes], hashed: &mpsc::Receiver<Hasher>) -> io::Result<()> {
        let (before, bytes) = (self.length(), chunks.iter().map(|chunk| chunk.len() as u64).sum());
        self.disk.check_space(bytes)?;
        let mut at = before;
        for chunk in chunks {
            self.file().write_all_at(chunk, at)?;
            at += chunk.len() as u64;
        }
        let hasher = hashed.recv().map_err(io::Error::other)?;
        let is_sync_due = {
            let mut progress = self.progress.lock();
            progress.hasher = hasher;
            at - progress.synced >= SYNC_BYTES
        };
        self.length.store(at, Ordering::SeqCst);
        self.disk.metrics().upload_bytes.inc_by(signed(bytes));
        if is_sync_due {
            self.finish_sync()?;
            let ((done, sync), file) = (mpsc::sync_channel(1), Arc::clone(self.file()));
            drop(tokio::task::spawn_blocking(move || done.send(file.sync_data())));
            let mut progress = self.progress.lock();
            (progress.synced, progress.sync) = (at, Some(sync));
        }
        Ok(())
    }

    /// Waits for the background sync and returns its result, because a later sync would not report the same error
    /// again.
    fn finish_sync(&self) -> io::Result<()> {
        let sync = self.progress.lock().sync.take();
        sync.map_or(Ok(()), |sync| sync.recv().map_err(io::Error::other)?)
    }

    /// Closes and deletes the upload's file if `result` is an error, because the file's content is unknown after a disk
    /// failure.
    fn close_on_error(&self, result: io::Result<()>) -> io::Result<()> {
        if result.is_err() && !self.is_closed.swap(true, Ordering::SeqCst) {
            let _ = fs::remove_file(&self.path).and_then(|()| self.file().set_len(0));
        }
        result
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        self.disk.metrics().upload_bytes.dec_by(signed(self.length()));
        let (path, file) = ((!self.is_closed()).then(|| self.path.clone()), self.file.take());
        // Release the file on a blocking thread. Freeing a large file's blocks is slow, and happens when the file is
        // unlinked or last closed.
        let release = move || drop((path.map(fs::remove_file), file));
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(release)),
            Err(_) => release(),
        }
    }
}

// === impl WriteGuard ===

impl WriteGuard {
    pub(super) fn staged(&self) -> &Arc<StagedFile> {
        &self.staged
    }

    /// Appends `body` to the upload. If the body is interrupted, the bytes that arrived are retained. Any other error
    /// discards the upload.
    pub(super) async fn append(&self, mut body: ByteStream) -> Result<u64, Error> {
        let mut batch = Batch::receive(&mut body).await;
        loop {
            if let Some(end) = batch.end {
                self.write(batch.chunks).await?;
                return end.map(|()| self.staged.length()).map_err(Error::Body);
            }
            let (written, next) = join(self.write(batch.chunks), Batch::receive(&mut body)).await;
            written?;
            batch = next;
        }
    }

    /// Returns the upload's digest and size. If the digest differs from `expected`, discards the upload and returns an
    /// error.
    pub(super) async fn finish_digest(&self, expected: Option<&Digest>) -> Result<BlobInfo, Error> {
        let (size, hasher) = (self.staged.length(), self.staged.progress.lock().hasher.clone());
        let mut digest = hasher.finish();
        if let Some(other) = expected.map(Digest::algorithm).filter(|other| *other != digest.algorithm()) {
            let content = file::stream(Arc::clone(self.staged.file()), 0..size);
            digest = digest_of(content, other).await.map_err(Error::disk)?;
        }
        if expected.is_some_and(|expected| *expected != digest) {
            self.staged.discard().await;
            return Err(Error::DigestMismatch { actual: digest });
        }
        Ok(BlobInfo { digest, size })
    }

    /// Syncs the upload's content to disk.
    pub(super) async fn sync(&self) -> Result<(), Error> {
        let turn = self.clone();
        let sync = move || {
            let draft = turn.staged();
            draft.close_on_error(draft.finish_sync().and_then(|()| draft.file().sync_data()))
        };
        blocking(sync).await.map_err(Error::disk)
    }

    /// Installs the upload's synced file on this controller's disk as the blob with this digest.
    pub(super) async fn install(&self, digest: &Digest) -> Result<(), Error> {
        let (turn, digest) = (self.clone(), digest.clone());
        let install = move || {
            let draft = turn.staged();
            if draft.is_closed.swap(true, Ordering::SeqCst) {
                return Ok(Err(Error::UnknownUpload));
            }
            let installed = draft.disk.install(&draft.path, draft.file(), &digest);
            installed.inspect_err(|_| drop(fs::remove_file(&draft.path))).map(Ok)
        };
        blocking(install).await.map_err(Error::disk)?
    }

    async fn write(&self, chunks: Vec<Bytes>) -> Result<(), Error> {
        let bytes: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        if self.staged.is_closed() {
            return Err(Error::UnknownUpload);
        }
        if self.staged.length() + bytes > MAX_BLOB_BYTES {
            self.staged.discard().await;
            return Err(Error::TooLarge { limit: MAX_BLOB_BYTES });
        }
        if bytes == 0 {
            return Ok(());
        }
        let (mut hasher, copies) = (self.staged.progress.lock().hasher.clone(), chunks.clone());
        let (done, hashed) = mpsc::sync_channel(1);
        // Spawn the hash job before the write job that waits for it. Blocking jobs start in order, so the write job
        // cannot take the last thread and deadlock.
        drop(tokio::task::spawn_blocking(move || {
            copies.iter().for_each(|chunk| hasher.update(chunk));
            done.send(hasher).is_ok()
        }));
        let turn = self.clone();
        let write = move || turn.staged().close_on_error(turn.staged().write(&chunks, &hashed));
        blocking(write).await.map_err(Error::disk)
    }
}

// === impl Batch ===

impl Batch {
    async fn receive(body: &mut ByteStream) -> Self {
        let (mut batch, mut bytes) = (Self::default(), 0);
        while batch.end.is_none() && bytes < BATCH_BYTES && batch.chunks.len() < BATCH_CHUNKS {
            match timeout(BODY_STALL, body.next()).await {
                Ok(Some(Ok(chunk))) => {
                    bytes += chunk.len();
                    batch.chunks.push(chunk);
                }
                Ok(Some(Err(error))) => batch.end = Some(Err(error)),
                Ok(None) => batch.end = Some(Ok(())),
                Err(_) => batch.end = Some(Err(io::Error::new(io::ErrorKind::TimedOut, "the body stalled"))),
            }
        }
        batch
    }
}
