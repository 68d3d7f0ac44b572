//! The host's lease, without which tasks of services with `atMostOne` may not run.
//!
//! The agent renews it and writes its expiry to a file. A separate [`guard`] process enforces it, so that a crashed or
//! frozen agent cannot keep a task running.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use berth_model::ecs::lease::DURATION;
use tokio::sync::watch;

use crate::program;

pub mod guard;

/// The lease. The default has no guard: simulated containers end with their agent.
#[derive(Debug, Default)]
pub struct Lease {
    expires_at: watch::Sender<Duration>,
    guard: Option<Guarded>,
}

/// What the guard process needs.
#[derive(Clone, Debug)]
pub struct Guarded {
    /// The file with the expiry. The guard holds a lock on it.
    pub file: PathBuf,
    /// The address of the container engine.
    pub docker_host: String,
    /// The instance whose containers it stops.
    pub instance_id: String,
}

/// The time since boot. All processes share it, nobody can set it, and it includes a suspend.
pub(crate) fn now() -> Option<Duration> {
    let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(uptime.split(' ').next()?.parse().ok()?).ok()
}

// === impl Lease ===

impl Lease {
    /// An expired lease.
    #[must_use]
    pub fn new(guard: Option<Guarded>) -> Self {
        Self { expires_at: watch::Sender::default(), guard }
    }

    /// A controller granted the request that was sent at this time.
    pub(crate) async fn renew(&self, requested_at: Duration) -> io::Result<()> {
        let expires_at = requested_at + DURATION;
        if let Some(guard) = self.guard.clone() {
            tokio::task::spawn_blocking(move || guard.extend(expires_at)).await??;
        }
        self.expires_at.send_replace(expires_at);
        Ok(())
    }

    /// Waits a while for a lease with enough time left to start a container. Returns whether there is one.
    pub(crate) async fn is_held(&self) -> bool {
        let mut expiry = self.expires_at.subscribe();
        let held = expiry.wait_for(|expires_at| now().is_some_and(|now| *expires_at > now + DURATION / 2));
        tokio::time::timeout(DURATION, held).await.is_ok()
    }
}

// === impl Guarded ===

impl Guarded {
    /// Writes the expiry, and starts the guard unless it is running.
    fn extend(&self, expires_at: Duration) -> io::Result<()> {
        // In place, so that it works on a full disk.
        let file = File::options().write(true).create(true).truncate(false).open(&self.file)?;
        file.write_all_at(&expires_at.as_secs().to_le_bytes(), 0)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        let mut guard = tokio::process::Command::new(program::own_path()?);
        guard.arg(guard::COMMAND).arg(&self.file).args([&self.docker_host, &self.instance_id]);
        // It inherits the lock as its standard input. Its own process group shields it from signals to the agent.
        guard.stdin(file).stdout(Stdio::null()).process_group(0).spawn().map(drop)
    }
}
