//! The state directory of the `local` driver, with a subdirectory for each machine.
//!
//! A machine exists exactly as long as its `machine.json` does. Writers hold a lock on the directory; readers need no
//! lock.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;

use super::network::Subnet;
use crate::contract::{Error, Machine, State};
use crate::{limits, validate};

const RECORD: &str = "machine.json";
const PID: &str = "init.pid";
/// A marker file that is written once the machine has booted. From then on, the machine keeps running even if the
/// `create` call is dropped.
const BOOTED: &str = "booted";
const DELETING: &str = "deleting";
/// A marker file that keeps the network in place while there are no machines. Its name is not a valid machine token, so
/// it cannot clash with a machine's directory.
const PINNED: &str = "network.pinned";

pub(super) struct Store(PathBuf);

/// The directory of one machine.
pub(super) struct Files(PathBuf);

#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) token: String,
    pub(super) shape: String,
    pub(super) subnet: Subnet,
    /// The last byte of the machine's IPv4 address.
    pub(super) host: u8,
    pub(super) tags: BTreeMap<String, String>,
}

/// Returns a function that converts an I/O error into a driver error naming the action and the path.
pub(super) fn failed(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let what = format!("cannot {action} {}", path.display());
    move |error| Error::unknown(format!("{what}: {error}"))
}

/// Converts a "not found" I/O error into `Ok(None)`.
pub(super) fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        other => other.map(Some),
    }
}

// === impl Store ===

impl Store {
    pub(super) fn new(directory: &Path) -> Self {
        Self(directory.to_owned())
    }

    pub(super) fn directory(&self) -> &Path {
        &self.0
    }

    /// Returns the files of the machine with this token, which the caller must have validated.
    pub(super) fn files(&self, token: &str) -> Files {
        Files(self.0.join(token))
    }

    /// Creates the directory, and locks it until the result is dropped.
    pub(super) async fn lock(&self) -> Result<File, Error> {
        create(&self.0)?;
        let file = File::open(&self.0).map_err(failed("open", &self.0))?;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(TryLockError::Error(error)) => return Err(failed("lock", &self.0)(error)),
            }
        }
    }

    /// Returns the tokens of all machine directories, including those whose record was never written.
    pub(super) fn tokens(&self) -> Result<Vec<String>, Error> {
        let entries = optional(fs::read_dir(&self.0).and_then(Iterator::collect::<io::Result<Vec<_>>>));
        let entries = entries.map_err(failed("list", &self.0))?.unwrap_or_default();
        let names = entries.into_iter().filter_map(|entry| entry.file_name().into_string().ok());
        Ok(names.filter(|name| validate::is_token(name)).collect())
    }

    pub(super) fn records(&self) -> Result<Vec<Record>, Error> {
        self.tokens()?.iter().filter_map(|token| self.files(token).record().transpose()).collect()
    }

    pub(super) fn pin(&self) -> Result<(), Error> {
        touch(&self.0.join(PINNED))
    }

    pub(super) fn is_pinned(&self) -> bool {
        self.0.join(PINNED).exists()
    }

    /// Removes the marker file that keeps the network in place, and the state directory. The directory stays if it
    /// contains other files.
    pub(super) fn remove(&self) -> Result<(), Error> {
        let pin = self.0.join(PINNED);
        optional(fs::remove_file(&pin)).map_err(failed("remove", &pin))?;
        let _ = fs::remove_dir(&self.0);
        Ok(())
    }
}

// === impl Files ===

impl Files {
    pub(super) fn directory(&self) -> &Path {
        &self.0
    }

    /// Returns the directory that holds the data of the machine's Docker daemon, agent and proxy.
    pub(super) fn disk(&self) -> PathBuf {
        self.0.join("disk")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.0.join("console.log")
    }

    pub(super) fn record(&self) -> Result<Option<Record>, Error> {
        let path = self.0.join(RECORD);
        let read = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        optional(read).map_err(failed("read", &path))
    }

    pub(super) async fn write_record(&self, record: &Record) -> Result<(), Error> {
        create(&self.0)?;
        let (path, new) = (self.0.join(RECORD), self.unfinished_record());
        let write = async {
            let mut file = tokio::fs::File::from_std(File::create(&new)?);
            file.write_all(&serde_json::to_vec(record)?).await?;
            file.flush().await?;
            file.sync_all().await?;
            fs::rename(&new, &path)
        };
        write.await.map_err(failed("write", &path))
    }

    pub(super) fn has_booted(&self) -> bool {
        self.0.join(BOOTED).exists()
    }

    pub(super) fn mark_booted(&self) -> Result<(), Error> {
        touch(&self.0.join(BOOTED))
    }

    pub(super) fn is_deleting(&self) -> bool {
        self.0.join(DELETING).exists()
    }

    pub(super) fn mark_deleting(&self) -> Result<(), Error> {
        touch(&self.0.join(DELETING))
    }

    /// Records the PID of the init process of a machine that has not booted yet.
    pub(super) fn write_pid(&self, pid: i32) -> Result<(), Error> {
        let path = self.0.join(PID);
        let identity = identity(pid).ok_or_else(|| Error::unknown("the machine's init process has ended"))?;
        fs::write(&path, format!("{pid}\n{identity}\n")).map_err(failed("write", &path))
    }

    /// Returns the PID of the machine's init process, or `None` if it is not running.
    pub(super) fn pid(&self) -> Option<i32> {
        let text = fs::read_to_string(self.0.join(PID)).ok()?;
        let (pid, recorded) = text.trim_end().split_once('\n')?;
        pid.parse().ok().filter(|pid| identity(*pid).is_some_and(|now| now == recorded))
    }

    pub(super) fn machine(&self, record: Record) -> Machine {
        let state = match (self.is_deleting(), self.has_booted()) {
            (true, _) => State::Stopping,
            (false, false) => State::Starting,
            (false, true) if self.pid().is_some() => State::Running,
            (false, true) => State::Stopped,
        };
        let reason = (state == State::Stopped)
            .then(|| format!("its init process has ended; see {}", self.log().display()));
        let address = Some(record.subnet.address(record.host).to_string());
        Machine { address, reason, tags: record.tags, ..Machine::new(&record.token, &record.token, state) }
    }

    /// Returns the end of the log written by the boot script and the Docker daemon.
    pub(super) fn console(&self) -> String {
        let read = || -> io::Result<Vec<u8>> {
            let (mut file, limit, mut bytes) =
                (File::open(self.log())?, limits::CONSOLE_BYTES as u64, Vec::new());
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(limit)))?;
            file.take(limit).read_to_end(&mut bytes).map(|_| bytes)
        };
        String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
    }

    /// Removes the machine's directory, deleting its record last. A directory without a record is removed only if it is
    /// empty, because it may not belong to this driver.
    pub(super) fn remove(&self) -> Result<(), Error> {
        let remove = || -> io::Result<()> {
            let record = self.0.join(RECORD);
            if !record.exists() {
                let _ = fs::remove_file(self.unfinished_record());
                let _ = fs::remove_dir(&self.0);
                return Ok(());
            }
            for entry in fs::read_dir(&self.0)? {
                match entry? {
                    entry if entry.file_name() == RECORD => {}
                    entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path())?,
                    entry => fs::remove_file(entry.path())?,
                }
            }
            fs::remove_file(record)?;
            fs::remove_dir(&self.0)
        };
        remove().map_err(failed("remove", &self.0))
    }

    fn unfinished_record(&self) -> PathBuf {
        self.0.join(RECORD).with_extension("new")
    }
}

/// Returns the system's boot id and the start time of a live process. Together they distinguish the process from a
/// later process with the same PID.
fn identity(pid: i32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // Read the process state and start time: fields 3 and 22 in proc_pid_stat(5).
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.next().filter(|state| !matches!(*state, "Z" | "X"))?;
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(format!("{} {}", boot.trim(), fields.nth(18)?))
}

fn create(directory: &Path) -> Result<(), Error> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed("create", directory))
}

fn touch(path: &Path) -> Result<(), Error> {
    fs::write(path, "").map_err(failed("write", path))
}
