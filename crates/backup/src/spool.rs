//! A temporary file for data that a backup must hold on the host. It has no name, so tasks do not see it, and a crash
//! leaves nothing behind.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags};

use crate::blocks::BLOCK_BYTES;

/// The room that is left for the volume's writers, or a twentieth of the disk if that is less.
const RESERVE_BYTES: u64 = 1 << 30;

pub(crate) struct Spool {
    pub(crate) file: File,
    pub(crate) end: u64,
    /// Whether the file system can share blocks between the volume's files and this one.
    pub(crate) has_reflinks: bool,
}

// === impl Spool ===

impl Spool {
    /// Creates the file on the volume's file system if that is possible, and otherwise in the container's.
    pub(crate) fn new(root: &Path) -> io::Result<Self> {
        let unnamed = |dir: &Path| {
            rustix::fs::open(dir, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR)
                .map(File::from)
        };
        if let Ok(file) = unnamed(root) {
            let has_reflinks = rustix::fs::ioctl_ficlone(&file, unnamed(root)?).is_ok();
            return Ok(Self { file, end: 0, has_reflinks });
        }
        std::fs::create_dir_all(std::env::temp_dir())?;
        Ok(Self { file: tempfile::tempfile()?, end: 0, has_reflinks: false })
    }

    /// Appends bytes, and returns their offset.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let disk = rustix::fs::fstatvfs(&self.file)?;
        if disk.f_bavail * disk.f_frsize < RESERVE_BYTES.min(disk.f_blocks * disk.f_frsize / 20) {
            let message = "the host's disk has no room for the temporary data of the backup";
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        let offset = self.end;
        self.file.write_all_at(bytes, offset)?;
        self.end += bytes.len() as u64;
        Ok(offset)
    }

    /// Appends a whole file, and returns its offset. The kernel shares the blocks where it can, and copies otherwise.
    pub(crate) fn clone_file(&mut self, file: &File, size: u64) -> io::Result<u64> {
        // Only aligned ranges can be shared.
        self.end = self.end.next_multiple_of(BLOCK_BYTES);
        let (start, mut from) = (self.end, 0);
        while from < size {
            let rest = (size - from).min(1 << 30) as usize;
            if rustix::fs::copy_file_range(file, Some(&mut from), &self.file, Some(&mut self.end), rest)? == 0
            {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(start)
    }
}
