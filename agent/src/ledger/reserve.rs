//! Reserves disk space for the agent's task ledger, on a disk that other processes may fill.
//!
//! After hitting a full disk the database accepts no more writes, and an agent that cannot write its ledger must not
//! act. A reserve file therefore occupies some space, and is deleted when the disk is full. That space lets the agent
//! report on running tasks until they stop, while new tasks are rejected. If that space is used up too, writes block
//! until more is freed.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::disk::of_path;

/// The free space that one write may need, because sled allocates this much at a time.
const MIN_FREE_BYTES: u64 = 768 << 10;
/// The size of the file that reserves disk space. On a small disk it is limited to the disk's size divided by
/// `RESERVE_DIVISOR`.
const RESERVE_BYTES: u64 = 8 << 20;
const RESERVE_DIVISOR: u64 = 4;

const POLL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The disk space that is reserved for the agent's on-disk task store.
pub(super) struct DiskReserve {
    dir: PathBuf,
    state: Mutex<ReserveState>,
}

#[derive(Default)]
struct ReserveState {
    /// Whether the file that reserves disk space was deleted because the disk is full.
    is_released: bool,
    logged_at: Option<Instant>,
}

// === impl DiskReserve ===

impl DiskReserve {
    /// Reserves space on the disk that holds `dir`.
    pub(super) fn open(dir: &Path) -> Self {
        let room = Self { dir: dir.to_owned(), state: Mutex::default() };
        room.ensure();
        room
    }

    /// Returns whether there is enough disk space to accept new tasks.
    pub(super) fn has_space(&self) -> bool {
        self.free_bytes().is_none_or(|free| free >= MIN_FREE_BYTES) && !self.state.lock().is_released
    }

    /// Blocks until there is enough disk space for a write.
    pub(super) fn ensure(&self) {
        while !self.try_ensure() {
            std::thread::sleep(POLL);
        }
    }

    /// Returns whether there is space for a write. Deletes the reserve file if the disk is full, and recreates it once
    /// there is space again.
    fn try_ensure(&self) -> bool {
        let Some(free) = self.free_bytes() else { return true };
        let mut held = self.state.lock();
        let file = self.dir.join("held");
        let size = self.size();
        if free < MIN_FREE_BYTES {
            let is_news = held.logged_at.is_none_or(|reported| reported.elapsed() >= LOG_INTERVAL);
            if is_news {
                tracing::error!(
                    dir = %self.dir.display(),
                    free,
                    "the agent's data disk is full; no task can start until space is freed"
                );
                held.logged_at = Some(Instant::now());
            }
            held.is_released = true;
            return fs::remove_file(&file).is_ok()
                && self.free_bytes().is_none_or(|free| free >= MIN_FREE_BYTES);
        }
        if !file.exists() && free >= MIN_FREE_BYTES * 2 + size {
            match write_reserve_file(&file, size) {
                Ok(()) if held.is_released => {
                    tracing::info!("the agent's data disk has free space again");
                    *held = ReserveState::default();
                }
                Ok(()) => {}
                Err(error) => tracing::debug!(%error, "cannot reserve disk space"),
            }
        }
        true
    }

    fn free_bytes(&self) -> Option<u64> {
        of_path(&self.dir).map(|disk| disk.available_bytes)
    }

    fn size(&self) -> u64 {
        of_path(&self.dir).map_or(RESERVE_BYTES, |disk| RESERVE_BYTES.min(disk.total_bytes / RESERVE_DIVISOR))
    }
}

/// Creates the file that reserves disk space. It writes real data, because not every file system supports
/// preallocation.
fn write_reserve_file(file: &Path, size: u64) -> io::Result<()> {
    let mut opened = File::create(file)?;
    let chunk = vec![1; 64 << 10];
    let chunks = size / (64 << 10);
    let written = (0..chunks).try_for_each(|_| opened.write_all(&chunk)).and_then(|()| opened.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opening_creates_the_reserve_file() {
        let dir = tempfile::tempdir().unwrap();
        let room = DiskReserve::open(dir.path());
        assert!(room.has_space());
        assert_eq!(fs::metadata(dir.path().join("held")).unwrap().len(), room.size());
    }
}
