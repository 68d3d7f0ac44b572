//! Finds out which blocks of a file have changed since it was read.
//!
//! Timestamps alone miss two kinds of write: one within the tick of the previous write, and one through `mmap` to a page
//! that is already dirty. So a timestamp is trusted only as [`Cutoff`] describes. All other files are compared by hashes.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::Duration;

use rustic_core::jiff::Timestamp;
use rustic_core::repofile::Node;
use rustix::fs::SeekFrom;
pub(crate) use xxhash_rust::xxh3::xxh3_128 as hash;

use crate::FileSystem;

pub(crate) const BLOCK_BYTES: u64 = 256 << 10;
pub(crate) static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

/// How old a change must be for its timestamp to be trusted. A write sets the time when it begins, and may take long.
pub(crate) const SETTLED_AFTER: Duration =
    if cfg!(test) { Duration::from_millis(50) } else { Duration::from_secs(30) };
/// The magic numbers of ext4, XFS and btrfs. They set a file's times when a clean mapped page is written.
const TRUSTED_FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

/// A file's change time and size.
pub(crate) type Stamp = (Timestamp, u64);

/// A device, and a time shortly before its dirty pages were written out. If a file was last changed before that time,
/// every later write changes its [`Stamp`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Cutoff(Option<(u64, Timestamp)>);

/// What a file contained when it was last read.
#[derive(Default)]
pub(crate) struct Seen {
    /// Set if the content stays the same for as long as the file has this stamp.
    pub(crate) stamp: Option<Stamp>,
    pub(crate) hashes: Vec<u128>,
}

/// Reads a block of a file of `size` bytes into `buffer`. If the file has shrunk, the missing part reads as zeros.
pub(crate) fn read(file: &File, index: usize, size: u64, buffer: &mut Vec<u8>) -> io::Result<()> {
    let offset = index as u64 * BLOCK_BYTES;
    buffer.resize(length(index, size), 0);
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64)? {
            0 => break,
            more => filled += more,
        }
    }
    buffer[filled..].fill(0);
    Ok(())
}

pub(crate) fn length(index: usize, size: u64) -> usize {
    size.saturating_sub(index as u64 * BLOCK_BYTES).min(BLOCK_BYTES) as usize
}

pub(crate) fn count(size: u64) -> usize {
    size.div_ceil(BLOCK_BYTES) as usize
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    std::ptr::eq(bytes.as_ptr(), ZEROS.as_ptr()) || *bytes == ZEROS[..bytes.len()]
}

// === impl Cutoff ===

impl Cutoff {
    pub(crate) fn take(root: &Path) -> io::Result<Self> {
        let (found, kind) = (fs::metadata(root)?, rustix::fs::statfs(root)?.f_type as u32);
        if !TRUSTED_FILE_SYSTEMS.contains(&kind) || !(found.is_dir() || found.is_file()) {
            return Ok(Self(None));
        }
        let before = Timestamp::now() - SETTLED_AFTER;
        FileSystem::open(root)?.sync()?;
        Ok(Self(Some((found.dev(), before))))
    }

    /// Returns a file's stamp, if it can be trusted.
    pub(crate) fn stamp(self, node: &Node) -> Option<Stamp> {
        let ((device, before), changed) = (self.0?, node.meta.ctime?);
        (node.meta.device_id == device && changed < before).then_some((changed, node.meta.size))
    }
}

// === impl Seen ===

impl Seen {
    pub(crate) fn is_current(&self, node: &Node) -> bool {
        self.stamp.is_some_and(|(changed, size)| (Some(changed), size) == (node.meta.ctime, node.meta.size))
    }

    /// Reads the file again, and calls `changed` with the index and the content of each block that differs or is new.
    pub(crate) fn update(
        &mut self,
        file: &File,
        size: u64,
        changed: &mut dyn FnMut(usize, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.stamp = None;
        self.hashes.truncate(count(size));
        let is_sparse = file.metadata()?.blocks() * 512 < size;
        let (mut buffer, mut next_data, mut of_hole) = (Vec::new(), 0, None);
        for index in 0..count(size) {
            let offset = index as u64 * BLOCK_BYTES;
            if is_sparse && next_data <= offset {
                next_data = match rustix::fs::seek(file, SeekFrom::Data(offset)) {
                    Err(rustix::io::Errno::NXIO) => size,
                    found => found.unwrap_or(offset).min(size),
                };
            }
            let (block, new) = if next_data >= offset + BLOCK_BYTES {
                (&ZEROS[..], *of_hole.get_or_insert_with(|| hash(&ZEROS)))
            } else {
                read(file, index, size, &mut buffer)?;
                (&buffer[..], hash(&buffer))
            };
            if self.hashes.get(index) != Some(&new) {
                changed(index, block)?;
                self.hashes.resize(self.hashes.len().max(index + 1), 0);
                self.hashes[index] = new;
            }
        }
        Ok(())
    }

    /// Returns one hash for the whole content.
    pub(crate) fn fingerprint(&self) -> String {
        format!("{:x}", hash(&self.hashes.iter().flat_map(|one| one.to_le_bytes()).collect::<Vec<_>>()))
    }
}
