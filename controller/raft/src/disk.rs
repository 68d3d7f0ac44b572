//! The sled database, and the syncs that make its writes durable.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_process::sled_snapshot;
use prometheus_client::metrics::histogram::Histogram;
use tokio::time::Instant;

/// The database of one controller. Every write goes through sled's trees; [`Disk::sync`] makes them durable.
pub(super) struct Disk {
    db: sled::Db,
    /// A second handle to the file that sled appends to, because sled does not let us sync its own handle.
    file: File,
    data_dir: PathBuf,
    sync_seconds: Histogram,
}

/// The subdirectory of the data directory that holds sled's files.
pub(super) const DIR: &str = "raft";

/// The size of sled's page cache. The log store caches the newest entries itself, so this cache only serves startup and
/// followers that are far behind.
const CACHE_BYTES: u64 = 8 << 20;

/// How long to wait for the previous process to release the database lock. The supervisor may start this process before
/// the previous one has fully exited, and sled's threads briefly outlive the database.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const RELEASE_POLL: Duration = Duration::from_millis(10);

/// The histogram buckets for sync latency, from a fast local disk to one slow enough to delay elections.
const SYNC_SECONDS: [f64; 10] = [0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.1, 0.25, 1.0];

/// Why the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error("open the database in {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the data directory {} is in use by another process", path.display())]
    InUse { path: PathBuf },
    #[error("read from the database")]
    Read(#[source] io::Error),
    #[error("write to the database")]
    Write(#[source] io::Error),
    #[error("sync the database")]
    Sync(#[source] io::Error),
    /// A stored value is not in the format that this build writes.
    #[error("the stored {what} is malformed")]
    Malformed {
        /// The kind of value that is malformed.
        what: &'static str,
    },
    #[error("the log has a gap before entry {before}")]
    Gap {
        /// The index of the first entry after the gap.
        before: u64,
    },
    /// The log has lost entries at its end that had been synced.
    #[error("the log ends {}, but had previously reached entry {synced}", after(*.last))]
    Truncated {
        /// The index of the last entry that exists, or `None` if the log is empty.
        last: Option<u64>,
        /// The index of the last entry that is known to have been synced.
        synced: u64,
    },
    /// The latest vote was lost, so this controller could vote twice in the same term.
    #[error("the latest vote is missing")]
    VoteLost,
}

// === impl Disk ===

impl Disk {
    /// Opens or creates the database below `data_dir`.
    pub(super) fn open(data_dir: &Path) -> Result<Self, DiskError> {
        let path = data_dir.join(DIR);
        let failed = |source| DiskError::Open { path: path.clone(), source };
        fs::create_dir_all(&path).map_err(failed)?;
        let config = sled::Config::new()
            .path(&path)
            .mode(sled::Mode::HighThroughput)
            .cache_capacity(CACHE_BYTES)
            // Disable background flushes: the log writer decides when to flush, and waits for the device.
            .flush_every_ms(None);
        let db = open_when_unlocked(&config, &path).map_err(|error| match error {
            busy if is_locked(&busy) => DiskError::InUse { path: path.clone() },
            source => failed(source),
        })?;
        let file = File::open(path.join("db")).map_err(failed)?;
        let disk =
            Self { db, file, data_dir: data_dir.to_owned(), sync_seconds: Histogram::new(SYNC_SECONDS) };
        disk.sync().map_err(failed)?;
        sync_dir(&path).and_then(|()| sync_dir(data_dir)).map_err(failed)?;
        Ok(disk)
    }

    /// Returns the directory of sled's files.
    pub(super) fn dir(&self) -> PathBuf {
        self.data_dir.join(DIR)
    }

    /// Returns the data directory, which contains the database and the other Raft files.
    pub(super) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Opens or creates the sled tree `name`. Each kind of data has its own tree.
    pub(super) fn tree(&self, name: &str) -> Result<sled::Tree, DiskError> {
        self.db.open_tree(name).map_err(DiskError::read)
    }

    /// Makes all writes that preceded this call durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.db.flush()?;
        self.file.sync_data()
    }

    /// Runs `sync` and records its duration in the sync latency histogram.
    pub(super) fn timed<T>(&self, sync: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let synced = sync();
        self.sync_seconds.observe(started.elapsed().as_secs_f64());
        synced
    }

    /// Returns the histogram of sync durations.
    pub(super) fn sync_seconds(&self) -> Histogram {
        self.sync_seconds.clone()
    }

    /// Returns the size of the database's files.
    pub(super) fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.db.size_on_disk()?)
    }
}

// === impl DiskError ===

impl DiskError {
    pub(super) fn read(error: sled::Error) -> Self {
        Self::Read(error.into())
    }

    pub(super) fn write(error: sled::Error) -> Self {
        Self::Write(error.into())
    }

    /// Returns whether the error means corrupt or lost data, as opposed to data that cannot be accessed.
    pub(super) fn is_corruption(&self) -> bool {
        match self {
            Self::Open { source, .. } | Self::Read(source) => {
                // sled reports inconsistent records with `ErrorKind::Other`.
                matches!(
                    source.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::Other
                )
            }
            Self::Malformed { .. } | Self::Gap { .. } | Self::Truncated { .. } | Self::VoteLost => true,
            Self::InUse { .. } | Self::Write(_) | Self::Sync(_) => false,
        }
    }
}

fn after(last: Option<u64>) -> String {
    last.map_or_else(|| "before its first entry".to_owned(), |last| format!("at entry {last}"))
}

/// Syncs a directory, which makes file creations, renames and deletions in it durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Opens the database, retrying for up to `LOCK_RELEASE_TIMEOUT` while another process holds its lock.
fn open_when_unlocked(config: &sled::Config, dir: &Path) -> io::Result<sled::Db> {
    let deadline = Instant::now() + LOCK_RELEASE_TIMEOUT;
    loop {
        match config.open().map_err(io::Error::from) {
            Err(busy) if is_locked(&busy) && Instant::now() < deadline => std::thread::sleep(RELEASE_POLL),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput)
                    && sled_snapshot::remove_broken(dir)? => {}
            opened => return opened,
        }
    }
}

/// Returns whether another process holds the database lock. sled has no error kind for that, so the message is checked
/// too.
fn is_locked(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock || error.to_string().contains("could not acquire lock")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_in_use_is_reported_as_such() {
        let dir = tempfile::tempdir().unwrap();
        let _first = Disk::open(dir.path()).unwrap();
        let second = Disk::open(dir.path()).map(|_disk| ());
        assert!(matches!(second, Err(DiskError::InUse { .. })), "{second:?}");
    }

    #[test]
    fn synced_data_survives_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        disk.tree("t").unwrap().insert(b"k", b"v").unwrap();
        disk.sync().unwrap();
        drop(disk);
        let disk = Disk::open(dir.path()).unwrap();
        assert_eq!(disk.tree("t").unwrap().get(b"k").unwrap().as_deref(), Some(&b"v"[..]));
    }

    #[test]
    fn damaged_settings_of_sled_lose_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        disk.tree("t").unwrap().insert(b"k", b"v").unwrap();
        disk.sync().unwrap();
        drop(disk);
        let path = dir.path().join(DIR).join("conf");
        let whole = fs::read(&path).unwrap();
        for position in (0..whole.len()).step_by(7) {
            let mut flipped = whole.clone();
            flipped[position] ^= 1;
            for damaged in [&flipped[..], &whole[..position]] {
                fs::write(&path, damaged).unwrap();
                let disk = Disk::open(dir.path()).unwrap();
                assert!(disk.tree("t").unwrap().contains_key(b"k").unwrap(), "at {position}");
            }
        }
    }

    #[test]
    fn a_broken_snapshot_of_sled_loses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = || {
            let files = fs::read_dir(dir.path().join(DIR)).unwrap().map(|it| it.unwrap());
            Vec::from_iter(
                files.filter(|it| it.file_name().to_string_lossy().starts_with("snap.")).map(|it| it.path()),
            )
        };
        // Each round replaces all values, so that sled reuses its segments.
        let reopen = |round: u8| {
            let disk = Disk::open(dir.path()).unwrap();
            let tree = disk.tree("t").unwrap();
            for key in 0..=u8::MAX {
                let before = tree.insert([key], vec![round; 4_000]).unwrap();
                assert!(
                    before.map(|it| it.to_vec()) == round.checked_sub(1).map(|it| vec![it; 4_000]),
                    "round {round}"
                );
            }
            disk.sync().unwrap();
        };
        (0..4).for_each(reopen);
        let whole = snapshots().pop().unwrap();
        assert!(!sled_snapshot::remove_broken(&dir.path().join(DIR)).unwrap() && whole.exists());

        fs::write(whole.with_file_name("snap.7FFFFFFFFFFFFFFF.generating"), []).unwrap();
        reopen(4);
        let [newest] = &snapshots()[..] else { panic!("{:?}", snapshots()) };
        let mut damaged = fs::read(newest).unwrap();
        damaged[0] ^= 1;
        fs::write(newest, damaged).unwrap();
        (5..7).for_each(reopen);
    }
}
