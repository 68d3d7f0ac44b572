//! Syncs many files at once, and reports every write that failed in the background.

use std::fs::File;
use std::io;
use std::path::Path;

/// The file system that holds a path. Open it **before** the first write: Linux does not report an earlier write error
/// to a new descriptor if another process's sync has already received that error.
#[derive(Debug)]
pub struct FileSystem(File);

// === impl FileSystem ===

impl FileSystem {
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Writes all cached data to the disk. Fails if any write to the file system has failed since it was opened.
    #[expect(clippy::disallowed_methods, reason = "this is the one caller")]
    pub fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.0)?)
    }
}
