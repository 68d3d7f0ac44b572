//! Removes the broken snapshots and settings that keep a sled database from opening.
//!
//! At each start, sled writes its page table to `snap.*`, to shorten the next start. It always reads the newest such file,
//! even a `snap.*.generating` that a full disk or a crash has left unfinished, and calls the database corrupt if the
//! checksum is wrong. The file holds nothing of its own: without it, sled rebuilds the table from `db`. It also writes
//! `conf` again, which only repeats the settings that the database is opened with.

use std::path::Path;
use std::{fs, io};

/// A snapshot ends with its length in eight bytes, and its CRC-32 in four. Source: sled 0.34, `pagecache/snapshot.rs`.
const LENGTH_BYTES: usize = 8;

/// Deletes the unfinished and damaged snapshots and settings of the database in `dir`, and returns whether there were any. Call this
/// only after sled has reported corruption, which shows that no other process had the database open.
pub fn remove_broken(dir: &Path) -> io::Result<bool> {
    let mut has_removed = false;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        let trailer_bytes = match &*entry.file_name().to_string_lossy() {
            "conf" => 0,
            name if name.starts_with("snap.") => LENGTH_BYTES,
            _ => continue,
        };
        if !is_whole(&fs::read(&path)?, trailer_bytes) {
            tracing::info!(path = %path.display(), "rebuilding an unfinished or damaged file of the database");
            fs::remove_file(&path)?;
            has_removed = true;
        }
    }
    Ok(has_removed)
}

/// `trailer_bytes` lie between the content and its checksum.
fn is_whole(file: &[u8], trailer_bytes: usize) -> bool {
    let Some((rest, checksum)) = file.split_last_chunk() else { return false };
    let content = &rest[..rest.len().saturating_sub(trailer_bytes)];
    !content.is_empty() && crc32fast::hash(content) == u32::from_le_bytes(*checksum)
}
