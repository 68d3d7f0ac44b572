//! Removes the broken snapshots that keep a sled database from opening.
//!
//! At each start, sled writes its page table to `snap.*`, to shorten the next start. It always reads the newest such file,
//! even a `snap.*.generating` that a full disk or a crash has left unfinished, and calls the database corrupt if the
//! checksum is wrong. The file holds nothing of its own: without it, sled rebuilds the table from `db`.

use std::path::Path;
use std::{fs, io};

/// A snapshot ends with its length in eight bytes, and its CRC-32 in four. Source: sled 0.34, `pagecache/snapshot.rs`.
const LENGTH_BYTES: usize = 8;

/// Deletes the unfinished and damaged snapshots of the database in `dir`, and returns whether there were any. Call this
/// only after sled has reported corruption, which shows that no other process had the database open.
pub fn remove_broken(dir: &Path) -> io::Result<bool> {
    let mut has_removed = false;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with("snap.") && !is_whole(&fs::read(&path)?) {
            tracing::info!(path = %path.display(), "rebuilding an unfinished or damaged index of the database");
            fs::remove_file(&path)?;
            has_removed = true;
        }
    }
    Ok(has_removed)
}

fn is_whole(file: &[u8]) -> bool {
    let Some((rest, checksum)) = file.split_last_chunk() else { return false };
    let Some((table, _length)) = rest.split_last_chunk::<LENGTH_BYTES>() else { return false };
    !table.is_empty() && crc32fast::hash(table) == u32::from_le_bytes(*checksum)
}
