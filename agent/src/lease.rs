//! The host's lease, without which tasks of services with `atMostOne` may not run.
//!
//! The agent renews it and writes its expiry to a file. A separate [`guard`] process enforces it, so that a crashed or
//! frozen agent cannot keep a task running.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use berth_types::ecs::lease::{DURATION, STOP_TIMEOUT};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::program;

pub mod guard;

/// The host's lease for running `atMostOne` tasks. The default value is for simulated hosts. It starts no process to
/// enforce the lease, because simulated containers end with their agent.
#[derive(Debug, Default)]
pub struct Lease {
    expires_at: watch::Sender<Duration>,
    /// When the lease was last renewed after it had expired.
    regained_at: Mutex<Option<Duration>>,
    guard: Option<GuardConfig>,
    /// Held during a write, so that only one thread waits for a disk that hangs.
    writing: Arc<tokio::sync::Mutex<()>>,
}

/// The arguments of the separate process that stops `atMostOne` tasks when the host's lease expires.
#[derive(Clone, Debug)]
pub struct GuardConfig {
    /// The file that holds the lease's expiry time. The guard process holds a lock on it.
    pub file: PathBuf,
    /// The address of the Docker daemon.
    pub docker_host: String,
    /// The container instance whose containers are stopped when the host's lease expires.
    pub instance_id: String,
}

/// Returns the time since boot. This clock is shared by all processes, cannot be set, and includes time spent
/// suspended.
pub(crate) fn now() -> Option<Duration> {
    let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(uptime.split(' ').next()?.parse().ok()?).ok()
}

// === impl Lease ===

impl Lease {
    /// Creates a lease that is initially expired.
    #[must_use]
    pub fn new(guard: Option<GuardConfig>) -> Self {
        Self { guard, ..Self::default() }
    }

    /// Extends the lease after a controller has granted the request that was sent at `requested_at`.
    pub(crate) async fn renew(&self, requested_at: Duration) -> io::Result<()> {
        let expires_at = requested_at + DURATION;
        if let Some(guard) = self.guard.clone() {
            let Ok(writing) = self.writing.clone().try_lock_owned() else { return Ok(()) };
            tokio::task::spawn_blocking(move || guard.extend(expires_at).map(|()| drop(writing))).await??;
        }
        if self.is_expired() {
            *self.regained_at.lock() = now();
        }
        self.expires_at.send_replace(expires_at);
        Ok(())
    }

    /// Returns whether the guard may just have stopped the containers that need the lease.
    pub(crate) fn has_lapsed(&self) -> bool {
        let is_recent = |at: Duration| now().is_some_and(|now| now < at + STOP_TIMEOUT * 2);
        self.is_expired() || self.regained_at.lock().is_some_and(is_recent)
    }

    /// Returns whether a lease that a guard enforces was held, and has ended. The guard counts whole seconds.
    pub(crate) fn is_expired(&self) -> bool {
        let expires_at = self.expires_at.borrow().as_secs();
        self.guard.is_some() && expires_at > 0 && now().is_some_and(|now| now.as_secs() >= expires_at)
    }

    /// Waits until the host's lease has enough time left to start a container. Returns false if that does not happen
    /// within one lease duration.
    pub(crate) async fn is_held(&self) -> bool {
        let mut expiry = self.expires_at.subscribe();
        let held = expiry.wait_for(|expires_at| now().is_some_and(|now| *expires_at > now + DURATION / 2));
        tokio::time::timeout(DURATION, held).await.is_ok()
    }
}

// === impl GuardConfig ===

impl GuardConfig {
    /// Writes the lease's expiry time to its file, and starts the process that enforces the expiry unless it is already
    /// running.
    fn extend(&self, expires_at: Duration) -> io::Result<()> {
        // Overwrite the file in place, so that this works on a full disk.
        let file = File::options().write(true).create(true).truncate(false).open(&self.file)?;
        file.write_all_at(&expires_at.as_secs().to_le_bytes(), 0)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        let mut guard = tokio::process::Command::new(program::own_path()?);
        guard.arg(guard::COMMAND).arg(&self.file).args([&self.docker_host, &self.instance_id]);
        // The process that enforces the lease inherits the locked file as its standard input. A separate process group
        // shields it from signals sent to the agent.
        guard.stdin(file).stdout(Stdio::null()).process_group(0).spawn().map(drop)
    }
}
