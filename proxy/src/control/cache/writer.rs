//! Writes the cache on another thread, so that the proxy keeps following the routing table while its disk hangs.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// How long an update waits for its write. Later updates do not wait while that write is overdue.
const PATIENCE: Duration = Duration::from_secs(1);

/// The updates of this time share one sync.
const SYNC_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(super) struct Writer(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// Notified when the thread has emptied the queue.
    emptied: Condvar,
}

#[derive(Debug)]
pub(super) struct FileWrite {
    pub(super) path: PathBuf,
    pub(super) bytes: Vec<u8>,
    /// `None` appends to the file. Otherwise the file is replaced, and this other one is removed.
    pub(super) outdates: Option<PathBuf>,
}

/// The writes that wait for the disk. The queue is bounded like the file, because a replacement of the file empties it.
#[derive(Debug, Default)]
struct Queue {
    writes: VecDeque<FileWrite>,
    has_thread: bool,
    /// Whether the file lacks an update, so that nothing may be appended to it.
    has_gap: bool,
    /// The file, if it has updates that a power cut would lose.
    unsynced: Option<PathBuf>,
    is_syncing: bool,
}

// === impl Writer ===

impl Writer {
    /// Returns false if the file has to be replaced.
    pub(super) fn write(&self, write: FileWrite) -> bool {
        let mut queue = self.0.queue.lock();
        if write.outdates.is_some() {
            queue.writes.clear();
        }
        queue.writes.push_back(write);

        if !queue.has_thread {
            let writer = self.clone();
            queue.has_thread = std::thread::Builder::new().spawn(move || writer.run()).is_ok();
            self.0.emptied.wait_while_for(&mut queue, |queue| queue.has_thread, PATIENCE);
        }
        !queue.has_gap
    }

    fn run(&self) {
        let mut queue = self.0.queue.lock();
        while let Some(write) = queue.writes.pop_front() {
            if write.outdates.is_some() || !queue.has_gap {
                queue.has_gap = MutexGuard::unlocked(&mut queue, || write.run()).is_err();
                queue.unsynced = Some(write.path);
            }
        }
        queue.has_thread = false;
        self.0.emptied.notify_all();

        // After a power cut, the proxy may have to serve this file without a controller. No update waits for the sync.
        if std::mem::replace(&mut queue.is_syncing, true) {
            return;
        }
        while queue.unsynced.is_some() {
            MutexGuard::unlocked(&mut queue, || std::thread::sleep(SYNC_DELAY));
            let Some(path) = queue.unsynced.take() else { break };
            // A failure costs only the latest updates, and only after a power cut.
            let _ = MutexGuard::unlocked(&mut queue, || sync(&path));
        }
        queue.is_syncing = false;
    }
}

// === impl FileWrite ===

impl FileWrite {
    fn run(&self) -> io::Result<()> {
        let Some(outdated) = &self.outdates else {
            return OpenOptions::new().append(true).open(&self.path)?.write_all(&self.bytes);
        };

        let path = &self.path;
        let beside = path.with_file_name("table.tmp");
        let replace = || {
            // The file contains the private keys of certificates.
            let mut file =
                OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
            file.set_permissions(Permissions::from_mode(0o600))?;
            file.write_all(&self.bytes)?;
            file.sync_data()?;
            std::fs::rename(&beside, path)?;
            match std::fs::remove_file(outdated) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            }
        };
        replace().inspect_err(
            |error| tracing::warn!(%error, path = %path.display(), "cannot cache the configuration"),
        )
    }
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_data()?;
    File::open(path.with_file_name("."))?.sync_all()
}
