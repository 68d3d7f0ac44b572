//! The blobs on this controller's disk: `blobs/sha256/ab/abcd…`, and uploads in `blobs/uploads`.
//!
//! A file that is named by its digest is complete and synced, and is never written again. Its modification time is the
//! time of its last commit. Commits and deletions take the same lock, so a deletion always sees the time of the latest
//! commit.
//!
//! Methods that are not `async` block, unless their documentation says otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use berth_process::clock::Clock;
use berth_proto::peer::v1::BlobRoom;
use berth_raft::disk_space::DiskSpace;
use berth_types::core::digest::Digest;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{info, warn};

use super::hash::digest_of;
use super::limits::{
    CHUNK_BYTES, FULL_FOR, PRESSED_FOR, PRESSURE_BYTES, PRESSURE_DIVISOR, SCRUB_BYTES_PER_SECOND,
    VERIFIED_FOR, VERIFY_CLAIM_WINDOW,
};
use super::metrics::{Metrics, signed};
use super::{blocking, file};

const ROOT: &str = "blobs";
const UPLOADS: &str = "uploads";
/// The directory for damaged blobs. A damaged copy may be the last one, and most of it is usually readable.
const DAMAGED: &str = "damaged";
const ALGORITHMS: [&str; 2] = ["sha256", "sha512"];
/// A marker file whose modification time is the start of the last complete scrub (a verification of all blobs).
const SCRUBBED: &str = "scrubbed";

pub(super) struct Disk {
    data_dir: PathBuf,
    max_bytes: Option<u64>,
    clock: Clock,
    metrics: Metrics,
    next_staged_id: AtomicU64,
    /// The lock for changing a blob file's name or modification time. Only blocking threads take it.
    change_lock: Mutex<()>,
    /// The in-memory index of the blobs on disk. Its lock is never held during I/O.
    index: Mutex<BTreeMap<Digest, Entry>>,
    /// The blobs that were deleted because they were damaged, and are not replaced yet.
    damaged: Mutex<BTreeSet<Digest>>,
    /// When a write last failed for lack of space.
    full_at: Mutex<Option<Instant>>,
    /// When room was last found to be short, or an operator asked for some.
    pressed_at: Mutex<Option<Instant>>,
    /// Notified when a blob is found to be damaged or missing.
    pub(super) lost: Notify,
}

/// A blob file that is open for reading.
#[derive(Clone)]
pub(super) struct OpenBlob {
    pub(super) file: Arc<File>,
    pub(super) size: u64,
    pub(super) trust: Trust,
    stamp: FileStamp,
}

/// Whether a blob file's content is known to match its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// The file matched its digest recently.
    Verified,
    Unknown,
    /// The file was modified outside the blob store since it was verified.
    Suspect,
}

/// How fast a verification reads a blob from disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Speed {
    Full,
    Background,
}

#[derive(Default)]
struct Entry {
    size: u64,
    verified: Option<(FileStamp, Instant)>,
    /// When a read last started to verify this blob.
    claimed: Option<Instant>,
}

/// A file's inode and time of last change, which reveal whether it was replaced or modified.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileStamp(u64, i64, i64);

// === impl Disk ===

impl Disk {
    /// Opens the blob directory, and deletes uploads left by the previous run. Creates no files. The index is empty
    /// until [`Self::scan`] fills it.
    pub(super) fn open(data_dir: &Path, max_bytes: Option<u64>, clock: Clock, metrics: Metrics) -> Self {
        if let Err(error) = if_found(fs::remove_dir_all(data_dir.join(ROOT).join(UPLOADS))) {
            warn!(%error, "cannot delete unfinished uploads");
        }
        Self {
            data_dir: data_dir.to_owned(),
            max_bytes,
            clock,
            metrics,
            next_staged_id: AtomicU64::new(0),
            change_lock: Mutex::new(()),
            index: Mutex::default(),
            damaged: Mutex::default(),
            full_at: Mutex::default(),
            pressed_at: Mutex::default(),
            lost: Notify::new(),
        }
    }

    /// Returns the blob store's metrics. Does not block.
    pub(super) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Returns whether the index lists this blob. Does not block.
    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.index.lock().contains_key(digest)
    }

    /// Returns whether the index lists no blobs. Does not block.
    pub(super) fn is_empty(&self) -> bool {
        self.index.lock().is_empty()
    }

    /// Returns the path of a blob's file. Does not block.
    pub(super) fn path(&self, digest: &Digest) -> PathBuf {
        let (algorithm, hex) = digest.as_str().split_once(':').expect("a digest has a colon");
        self.data_dir.join(ROOT).join(algorithm).join(&hex[..2]).join(hex)
    }

    /// Fails with `StorageFull` unless `bytes` more bytes fit into the disk budget.
    pub(super) fn check_space(&self, bytes: u64) -> io::Result<()> {
        let used = (self.metrics.bytes.get() + self.metrics.upload_bytes.get()).unsigned_abs();
        let is_within_limit = self.max_bytes.is_none_or(|most| used.saturating_add(bytes) <= most);
        if is_within_limit && DiskSpace::of(&self.data_dir)?.has_room_for_blobs(bytes) {
            Ok(())
        } else {
            *self.full_at.lock() = Some(Instant::now());
            Err(io::ErrorKind::StorageFull.into())
        }
    }

    /// Measures the room for further blobs. If little is left, or with `prune`, the store counts as full for a while.
    pub(super) fn room(&self, prune: bool) -> io::Result<BlobRoom> {
        let (space, most) = (DiskSpace::of(&self.data_dir)?, self.max_bytes.unwrap_or(u64::MAX));
        let within_limit = most.saturating_sub(self.metrics.bytes.get().unsigned_abs());
        let (capacity_bytes, left_bytes) =
            (space.total.min(most), space.free.saturating_sub(space.blob_floor()).min(within_limit));
        if prune || left_bytes < (capacity_bytes / PRESSURE_DIVISOR).min(PRESSURE_BYTES) {
            *self.pressed_at.lock() = Some(Instant::now());
        }
        Ok(BlobRoom { capacity_bytes, left_bytes, has_rejected: self.has_rejected(), full_in_seconds: None })
    }

    /// Returns whether space should be freed early. Does not block.
    pub(super) fn is_full(&self) -> bool {
        self.has_rejected() || self.pressed_at.lock().is_some_and(|at| at.elapsed() < PRESSED_FOR)
    }

    fn has_rejected(&self) -> bool {
        self.full_at.lock().is_some_and(|at| at.elapsed() < FULL_FOR)
    }

    /// Returns the blobs in the index. Does not block.
    pub(super) fn digests(&self) -> Vec<Digest> {
        self.index.lock().keys().cloned().collect()
    }

    /// Returns where the damaged copy of a blob is kept. Does not block.
    pub(super) fn damaged_path(&self, digest: &Digest) -> PathBuf {
        self.data_dir.join(ROOT).join(DAMAGED).join(digest.as_str())
    }

    /// Deletes the damaged copies for which `is_due` returns `true`, given the time of their last commit.
    pub(super) fn remove_damaged(&self, is_due: impl Fn(&Digest, i64) -> bool) -> io::Result<()> {
        for path in entries(&self.data_dir.join(ROOT).join(DAMAGED))? {
            let digest = path.file_name().and_then(|name| name.to_str()?.parse::<Digest>().ok());
            let found = digest.zip(if_found(fs::metadata(&path))?);
            if found.is_some_and(|(digest, metadata)| is_due(&digest, modified_ms(&metadata))) {
                if_found(fs::remove_file(&path))?;
            }
        }
        Ok(())
    }

    /// Creates an empty file for an upload.
    pub(super) fn stage(&self) -> io::Result<(PathBuf, File)> {
        let uploads = self.data_dir.join(ROOT).join(UPLOADS);
        fs::create_dir_all(&uploads)?;
        self.check_space(0)?;
        let path = uploads.join(self.next_staged_id.fetch_add(1, Ordering::Relaxed).to_string());
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        Ok((path, file))
    }

    /// Durably moves a synced file to its blob's path. It replaces any earlier copy, which may be damaged.
    pub(super) fn install(&self, from: &Path, file: &File, digest: &Digest) -> io::Result<()> {
        let path = self.path(digest);
        let directory = path.parent().expect("a blob's path has a parent directory");
        // Hold the earlier copy open, so that its disk blocks are freed on close, outside the lock.
        let _replaced = File::open(&path);
        {
            let _changing = self.change_lock.lock();
            if !directory.exists() {
                fs::create_dir_all(directory)?;
                let mut above = directory.ancestors().skip(1).take(3);
                above.try_for_each(|above| File::open(above)?.sync_all())?;
            }
            self.set_modified(file, self.clock.unix_ms())?;
            fs::rename(from, &path)?;
            let metadata = file.metadata()?;
            self.record(digest, Some(&metadata));
            self.set_verified(digest, FileStamp::of(&metadata));
        }
        File::open(directory)?.sync_all()?;
        if_found(fs::remove_file(self.damaged_path(digest)))?;
        if self.damaged.lock().remove(digest) {
            self.metrics.repaired.inc();
            info!(%digest, "repaired a damaged blob");
        }
        Ok(())
    }

    /// Marks a verified blob as newly stored, which restarts the grace period before it can be deleted. Returns `false`
    /// if its file was deleted or replaced meanwhile.
    pub(super) fn refresh(&self, digest: &Digest, open_blob: &OpenBlob) -> io::Result<bool> {
        let path = self.path(digest);
        {
            let _changing = self.change_lock.lock();
            if if_found(fs::metadata(&path))?.is_none_or(|now| now.ino() != open_blob.stamp.0) {
                return Ok(false);
            }
            self.set_modified(&open_blob.file, self.clock.unix_ms())?;
            self.set_verified(digest, FileStamp::of(&open_blob.file.metadata()?));
        }
        open_blob.file.sync_all()?;
        // Sync the directory, because the write that first stored the blob may not have synced it yet.
        File::open(path.parent().expect("a blob's path has a parent directory"))?.sync_all().map(|()| true)
    }

    /// Deletes a blob if `is_due` returns `true` for the time of its last commit.
    pub(super) fn remove_if(&self, digest: &Digest, is_due: impl FnOnce(i64) -> bool) -> io::Result<bool> {
        self.remove(digest, |metadata| is_due(modified_ms(metadata)))
    }

    /// Brings the index up to date, and returns every blob with its size.
    pub(super) fn scan(&self) -> io::Result<BTreeMap<Digest, u64>> {
        let mut digests: BTreeSet<Digest> = self.index.lock().keys().cloned().collect();
        for algorithm in ALGORITHMS {
            for directory in entries(&self.data_dir.join(ROOT).join(algorithm))? {
                let names = entries(&directory)?;
                let names = names.iter().filter_map(|path| path.file_name()?.to_str());
                digests.extend(names.filter_map(|hex| format!("{algorithm}:{hex}").parse::<Digest>().ok()));
            }
        }
        let mut blobs = BTreeMap::new();
        for digest in digests {
            if let Some(size) = self.size(&digest)? {
                blobs.insert(digest, size);
            }
        }
        Ok(blobs)
    }

    /// Returns the size of a blob's file, or `None` if the file does not exist.
    pub(super) fn size(&self, digest: &Digest) -> io::Result<Option<u64>> {
        let _changing = self.change_lock.lock();
        let metadata = if_found(fs::metadata(self.path(digest)))?;
        self.record(digest, metadata.as_ref());
        Ok(metadata.map(|metadata| metadata.len()))
    }

    pub(super) async fn open_blob(self: &Arc<Self>, digest: &Digest) -> io::Result<Option<OpenBlob>> {
        let (disk, digest) = (Arc::clone(self), digest.clone());
        blocking(move || {
            let _changing = disk.change_lock.lock();
            let Some(file) = if_found(File::open(disk.path(&digest)))? else {
                disk.record(&digest, None);
                return Ok(None);
            };
            let metadata = file.metadata()?;
            disk.record(&digest, Some(&metadata));
            let stamp = FileStamp::of(&metadata);
            let trust = match disk.index.lock().get(&digest).and_then(|entry| entry.verified) {
                Some((verified, _)) if verified != stamp => Trust::Suspect,
                Some((_, at)) if at.elapsed() < VERIFIED_FOR => Trust::Verified,
                _ => Trust::Unknown,
            };
            Ok(Some(OpenBlob { file: Arc::new(file), size: metadata.len(), trust, stamp }))
        })
        .await
    }

    /// Returns whether the caller should verify a blob's digest while serving it. For each blob, only one caller gets
    /// `true` within the interval `VERIFY_CLAIM_WINDOW`. Does not block.
    pub(super) fn claim_verification(&self, digest: &Digest) -> bool {
        let mut index = self.index.lock();
        let is_free = |entry: &&mut Entry| entry.claimed.is_none_or(|at| at.elapsed() >= VERIFY_CLAIM_WINDOW);
        index.get_mut(digest).filter(is_free).map(|entry| entry.claimed = Some(Instant::now())).is_some()
    }

    /// Records that an open blob matched its digest. Does not block.
    pub(super) fn confirm(&self, digest: &Digest, open_blob: &OpenBlob) {
        self.set_verified(digest, open_blob.stamp);
    }

    /// Returns whether a blob was verified at or after `since`. Does not block.
    pub(super) fn is_verified_since(&self, digest: &Digest, since: Instant) -> bool {
        self.index.lock().get(digest).and_then(|entry| entry.verified).is_some_and(|(_, at)| at >= since)
    }

    /// Hashes a blob, and deletes it if it is damaged or unreadable twice in a row. Returns whether it is intact.
    pub(super) async fn verify(
        self: &Arc<Self>,
        digest: &Digest,
        open_blob: &OpenBlob,
        speed: Speed,
    ) -> io::Result<bool> {
        for _ in 0..2 {
            let mut content = file::stream(Arc::clone(&open_blob.file), 0..open_blob.size);
            if speed == Speed::Background {
                let pause = Duration::from_micros(CHUNK_BYTES as u64 * 1_000_000 / SCRUB_BYTES_PER_SECOND);
                content = tokio_stream::StreamExt::throttle(content, pause).boxed();
            }
            match digest_of(content, digest.algorithm()).await {
                Ok(actual) if actual == *digest => {
                    self.confirm(digest, open_blob);
                    return Ok(true);
                }
                Err(error) if !is_corruption(&error) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        let (disk, digest, inode) = (Arc::clone(self), digest.clone(), open_blob.stamp.0);
        blocking(move || {
            let remove = |now: &Metadata| {
                // Mark the blob as damaged while holding the lock, so that a commit that repairs the blob knows about
                // the damage.
                let is_same = now.ino() == inode;
                if is_same {
                    disk.damaged.lock().insert(digest.clone());
                    // If this fails, the file must still go, because it prevents the repair.
                    let _ = fs::create_dir_all(disk.data_dir.join(ROOT).join(DAMAGED))
                        .and_then(|()| fs::hard_link(disk.path(&digest), disk.damaged_path(&digest)));
                }
                is_same
            };
            if disk.remove(&digest, remove)? {
                disk.metrics.damaged.inc();
                let kept = disk.damaged_path(&digest);
                warn!(
                    %digest, kept = %kept.display(),
                    "deleted a damaged blob; it is copied from another controller if one has it"
                );
                disk.lost.notify_one();
            }
            Ok(false)
        })
        .await
    }

    /// Returns when the last complete verification of all blobs began, in Unix milliseconds.
    pub(super) fn scrubbed_ms(&self) -> Option<i64> {
        fs::metadata(self.data_dir.join(ROOT).join(SCRUBBED)).ok().as_ref().map(modified_ms)
    }

    pub(super) fn set_scrubbed(&self, unix_ms: i64) -> io::Result<()> {
        self.set_modified(&File::create(self.data_dir.join(ROOT).join(SCRUBBED))?, unix_ms)
    }

    fn remove(&self, digest: &Digest, is_due: impl FnOnce(&Metadata) -> bool) -> io::Result<bool> {
        let path = self.path(digest);
        // Hold the file open, so that its disk blocks are freed on close, outside the lock.
        let _removed = File::open(&path);
        let _changing = self.change_lock.lock();
        if !if_found(fs::metadata(&path))?.as_ref().is_some_and(is_due) {
            return Ok(false);
        }
        fs::remove_file(&path)?;
        if let Some(entry) = self.index.lock().remove(digest) {
            self.metrics.bytes.dec_by(signed(entry.size));
        }
        Ok(true)
    }

    fn set_modified(&self, file: &File, unix_ms: i64) -> io::Result<()> {
        file.set_modified(UNIX_EPOCH + Duration::from_millis(u64::try_from(unix_ms).unwrap_or(0)))
    }

    /// Updates a blob's index entry from file metadata that was read under the lock. `None` means that the file is
    /// missing.
    fn record(&self, digest: &Digest, found: Option<&Metadata>) {
        let mut index = self.index.lock();
        if let Some(metadata) = found {
            let before =
                std::mem::replace(&mut index.entry(digest.clone()).or_default().size, metadata.len());
            self.metrics.bytes.inc_by(signed(metadata.len()) - signed(before));
        } else if let Some(entry) = index.remove(digest) {
            self.metrics.bytes.dec_by(signed(entry.size));
            self.lost.notify_one();
        }
    }

    fn set_verified(&self, digest: &Digest, file_stamp: FileStamp) {
        if let Some(entry) = self.index.lock().get_mut(digest) {
            entry.verified = Some((file_stamp, Instant::now()));
        }
    }
}

// === impl FileStamp ===

impl FileStamp {
    fn of(metadata: &Metadata) -> Self {
        Self(metadata.ino(), metadata.ctime(), metadata.ctime_nsec())
    }
}

fn modified_ms(metadata: &Metadata) -> i64 {
    metadata.mtime().saturating_mul(1_000).saturating_add(metadata.mtime_nsec() / 1_000_000)
}

/// Returns whether a read error means that the file is damaged, rather than a problem in this process.
fn is_corruption(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof
        || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// Lists a directory. Returns an empty list if the path is missing or is a file.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = if_found(fs::read_dir(directory))?;
    entries.into_iter().flatten().map(|entry| Ok(entry?.path())).collect()
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
