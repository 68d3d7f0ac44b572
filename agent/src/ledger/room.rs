//! Room for what has to be written down, on a disk that others may fill.
//!
//! A database that met a full disk takes nothing more, and an agent that cannot write things down must not act. So a part of
//! the disk is held by a file that goes when nothing else is left: with it, what runs can be reported to its end. New tasks
//! are refused meanwhile. When that is used up as well, writes wait until somebody frees the disk.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::disk::of_path;

/// What a write may need; sled takes as much at a time.
const LEAST_FREE: u64 = 768 << 10;
/// What is held, and the part of a small disk that it is at most.
const HELD: u64 = 8 << 20;
const HELD_PART: u64 = 4;

const POLL: Duration = Duration::from_millis(200);
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// The room on one disk.
pub(super) struct Room {
    dir: PathBuf,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    /// The disk is full, and what was held is in use.
    is_released: bool,
    told: Option<Instant>,
}

// === impl Room ===

impl Room {
    /// Holds a part of the disk that `dir` is on.
    pub(super) fn open(dir: &Path) -> Self {
        let room = Self { dir: dir.to_owned(), held: Mutex::default() };
        room.ensure();
        room
    }

    /// Whether there is enough for new tasks.
    pub(super) fn is_enough(&self) -> bool {
        self.free().is_none_or(|free| free >= LEAST_FREE) && !self.held.lock().is_released
    }

    /// Returns when a write has room.
    pub(super) fn ensure(&self) {
        while !self.make() {
            std::thread::sleep(POLL);
        }
    }

    /// Whether there is room now, made if need be.
    fn make(&self) -> bool {
        let Some(free) = self.free() else { return true };
        let mut held = self.held.lock();
        let file = self.dir.join("held");
        let size = self.size();
        if free < LEAST_FREE {
            let is_news = held.told.is_none_or(|told| told.elapsed() >= TOLD_EVERY);
            if is_news {
                tracing::error!(
                    dir = %self.dir.display(),
                    free,
                    "the agent's data disk is full; no task can start until space is freed"
                );
                held.told = Some(Instant::now());
            }
            held.is_released = true;
            return fs::remove_file(&file).is_ok() && self.free().is_none_or(|free| free >= LEAST_FREE);
        }
        if !file.exists() && free >= LEAST_FREE * 2 + size {
            match hold(&file, size) {
                Ok(()) if held.is_released => {
                    tracing::info!("the agent's data disk has free space again");
                    *held = Held::default();
                }
                Ok(()) => {}
                Err(error) => tracing::debug!(%error, "cannot reserve disk space"),
            }
        }
        true
    }

    fn free(&self) -> Option<u64> {
        of_path(&self.dir).map(|disk| disk.available_bytes)
    }

    fn size(&self) -> u64 {
        of_path(&self.dir).map_or(HELD, |disk| HELD.min(disk.total_bytes / HELD_PART))
    }
}

/// Written rather than reserved: not every file system can.
fn hold(file: &Path, size: u64) -> io::Result<()> {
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
    fn a_part_of_the_disk_is_held_until_it_is_needed() {
        let dir = tempfile::tempdir().unwrap();
        let room = Room::open(dir.path());
        assert!(room.is_enough());
        assert_eq!(fs::metadata(dir.path().join("held")).unwrap().len(), room.size());
    }
}
