//! The digest, size and last change of a file tree. The digest is part of the backup format and must not change.
//!
//! It covers names, types, modes, owners, link targets, hard links and content. It does not depend on where a file
//! system puts holes. Sockets are left out, as `tar` leaves them out.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use berth_backup::STAGING;
use berth_process::volume_archive::{self, Digest};
use ring::digest::{Context, SHA256};
use rustix::fs::SeekFrom;

const BLOCK_BYTES: u64 = 64 << 10;

/// The digest of a directory or file.
pub(super) fn digest(root: &Path) -> io::Result<Digest> {
    let mut digest = Context::new(&SHA256);
    let mut linked: HashMap<(u64, u64), PathBuf> = HashMap::new();
    walk(root, |path, metadata| {
        let name = path.strip_prefix(root).unwrap_or(path);
        add_path(&mut digest, name);
        for number in [metadata.mode(), metadata.uid(), metadata.gid()] {
            digest.update(&number.to_le_bytes());
        }
        if metadata.is_symlink() {
            add_path(&mut digest, &fs::read_link(path)?);
        } else if metadata.is_file() {
            let first = match metadata.nlink() {
                1 => name,
                _ => linked.entry((metadata.dev(), metadata.ino())).or_insert_with(|| name.to_owned()),
            };
            add_path(&mut digest, first);
            if first == name {
                add_content(&mut digest, &File::open(path)?, metadata.len())?;
            }
        }
        Ok(())
    })?;
    Ok(volume_archive::finish(digest))
}

/// Estimates the size of a tar archive of `root`, in bytes.
pub(super) fn size(root: &Path) -> io::Result<u64> {
    /// The estimated size of an entry's tar header with extended attributes, plus padding.
    const OVERHEAD_BYTES: u64 = 1_792;
    let mut bytes = 0;
    walk(root, |_, metadata| {
        bytes +=
            OVERHEAD_BYTES + if metadata.is_file() { metadata.len().min(metadata.blocks() * 512) } else { 0 };
        Ok(())
    })?;
    Ok(bytes)
}

/// Returns whether anything in `root` was written, created, renamed or deleted at or after a time in Unix milliseconds.
///
/// Each of these updates the change time of a file or of its directory, and no program can set that time.
pub(super) fn has_changed_since(root: &Path, since_ms: i64) -> io::Result<bool> {
    let mut has_changed = false;
    let walked = walk(root, |_, metadata| {
        // Some file systems store only whole seconds.
        let fraction_ms = if metadata.ctime_nsec() == 0 { 999 } else { metadata.ctime_nsec() / 1_000_000 };
        has_changed = metadata.ctime().saturating_mul(1_000).saturating_add(fraction_ms) >= since_ms;
        // The first change decides, so the rest of a large volume is not read.
        if has_changed { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    });
    if has_changed { Ok(true) } else { walked.map(|()| false) }
}

/// Returns the entries of a directory, sorted by name.
pub(super) fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

fn walk(root: &Path, mut visit: impl FnMut(&Path, &Metadata) -> io::Result<()>) -> io::Result<()> {
    let staging = root.join(STAGING);
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = match fs::symlink_metadata(&path) {
            // The size of a volume is estimated while its tasks run.
            Err(error) if error.kind() == io::ErrorKind::NotFound && path != root => continue,
            metadata => metadata?,
        };
        if path == staging || metadata.file_type().is_socket() {
            continue;
        }
        visit(&path, &metadata)?;
        if metadata.is_dir() {
            pending.extend(entries(&path)?);
        }
    }
    Ok(())
}

fn add_path(digest: &mut Context, path: &Path) {
    digest.update(path.as_os_str().as_bytes());
    digest.update(&[0]);
}

/// Adds a file's non-zero blocks and their offsets to the digest. Holes in sparse files are not read.
fn add_content(digest: &mut Context, file: &File, length: u64) -> io::Result<()> {
    digest.update(&length.to_le_bytes());
    let (mut offset, mut block) = (0, Vec::new());
    while offset < length {
        offset = match rustix::fs::seek(file, SeekFrom::Data(offset)) {
            Ok(next) => next - next % BLOCK_BYTES,
            Err(rustix::io::Errno::NXIO) => break,
            Err(_) => offset,
        };
        block.resize(
            usize::try_from(length.saturating_sub(offset).min(BLOCK_BYTES)).map_err(io::Error::other)?,
            0,
        );
        file.read_exact_at(&mut block, offset)?;
        if block.iter().any(|byte| *byte != 0) {
            digest.update(&offset.to_le_bytes());
            digest.update(&block);
        }
        offset += BLOCK_BYTES;
    }
    Ok(())
}
