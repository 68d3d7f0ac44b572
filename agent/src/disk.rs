//! Measures the disk usage of a file system.

use std::path::Path;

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

// === impl DiskUsage ===

impl DiskUsage {
    /// Returns the percentage of the file system that is used.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let used = self.total_bytes.saturating_sub(self.available_bytes);
        used.saturating_mul(100).checked_div(self.total_bytes).unwrap_or(0)
    }
}
