//! Measures the disk usage of a file system, and tests whether it takes writes.

use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    pub total_bytes: u64,
    /// The free space that unprivileged users can use.
    pub available_bytes: u64,
}

/// Returns the usage of the file system that holds `path`, or `None` if the path is not accessible on this host.
pub(crate) fn of_path(path: &Path) -> Option<DiskUsage> {
    let use_ = rustix::fs::statvfs(path).ok()?;
    Some(DiskUsage {
        total_bytes: use_.f_blocks.saturating_mul(use_.f_frsize),
        available_bytes: use_.f_bavail.saturating_mul(use_.f_frsize),
    })
}

/// Creates a file without a name in `dir`, so that applications see nothing and a crash leaves nothing. If
/// `wants_sync` says so for the file's device, also writes to the file and syncs it. This call may block for ever.
pub(crate) fn test_write(dir: &Path, wants_sync: &dyn Fn(u64) -> bool) -> Result<(), Errno> {
    let create = |dir: &Path| -> Result<OwnedFd, Errno> {
        rustix::fs::open(dir, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR)
    };
    let file = match create(dir) {
        // Tries again through the root directory of process 1, which has the same mounts as Docker. The agent's unit
        // makes most paths read-only for the agent alone.
        Err(Errno::ROFS) => {
            let real = dir.canonicalize().map_err(|_| Errno::NOENT)?;
            create(&Path::new("/proc/1/root").join(real.strip_prefix("/").unwrap_or(&real)))?
        }
        other => other?,
    };
    if wants_sync(rustix::fs::fstat(&file)?.st_dev) {
        rustix::io::write(&file, &[1; 512])?;
        rustix::fs::fdatasync(&file)?;
    }
    Ok(())
}

/// Describes the error of a test write, if it means that the disk is broken. A full disk has a check of its own.
pub(crate) fn breakage(error: Errno) -> Option<&'static str> {
    match error {
        Errno::ROFS => Some("is read-only"),
        Errno::IO | Errno::UCLEAN => Some("fails writes with I/O errors"),
        _ => None,
    }
}

// === impl DiskUsage ===

impl DiskUsage {
    /// Returns the percentage of the file system that is used.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let used = self.total_bytes.saturating_sub(self.available_bytes);
        used.saturating_mul(100).checked_div(self.total_bytes).unwrap_or(0)
    }
}
