//! The format of log entries in sled.
//!
//! An entry is MessagePack with field names, split into parts. The key of a part is the entry's index and the part's
//! number, both big-endian, so that sled's key order is the log order. The first part starts with a version and the
//! number of parts, so a missing part is detected.
//!
//! Entries are split because sled stores up to 17 keys on a page, and moves a page of more than 128 KiB into a separate
//! "blob" file, which it never syncs. With parts of 6 KiB, no page grows that large.

use std::ops::Range;

use berth_types::core::messagepack;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Entry;
use crate::disk::DiskError;

/// A log entry encoded as MessagePack, with its index.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Encoded {
    pub(super) index: u64,
    pub(super) bytes: Bytes,
}

/// The version of the on-disk format of a Raft log entry.
const VERSION: u8 = 1;

/// The maximum size of one stored part of a Raft log entry. Even 17 parts with their keys stay well below 128 KiB, the
/// size at which sled moves a page into a blob file.
const PART_BYTES: usize = 6 << 10;

/// The size of the header of an entry's first part: the version and the number of parts.
const HEADER_BYTES: usize = 3;

/// Encodes an entry as MessagePack for storage.
pub(super) fn encode(entry: &Entry) -> Encoded {
    let bytes = messagepack::to_vec(entry);
    Encoded { index: entry.log_id.index, bytes: bytes.into() }
}

/// Writes the parts of an entry to sled. It avoids a sled batch, because every batch makes sled write to its file, and
/// the journal already has all the parts.
pub(super) fn insert(log: &sled::Tree, entry: &Encoded) -> sled::Result<()> {
    let parts = entry.bytes.len().div_ceil(PART_BYTES).max(1);
    let count = u16::try_from(parts).expect("an entry is smaller than 65,535 parts: its size is bounded");
    for (number, chunk) in (0..count).zip(entry.bytes.chunks(PART_BYTES)) {
        let value = if number == 0 { with_header(count, chunk) } else { chunk.to_vec() };
        log.insert(part_key(entry.index, number), value)?;
    }
    Ok(())
}

/// Returns the database key under which the first part of the Raft log entry at `index` is stored.
pub(super) fn key(index: u64) -> [u8; 10] {
    part_key(index, 0)
}

/// Parses a key into the entry index and the part number.
pub(super) fn parse_key(key: &[u8]) -> Result<(u64, u16), DiskError> {
    let key = <[u8; 10]>::try_from(key)
        .map_err(|_wrong_length| DiskError::Malformed { what: "key of a log entry" })?;
    let (mut index, mut part) = ([0; 8], [0; 2]);
    index.copy_from_slice(&key[..8]);
    part.copy_from_slice(&key[8..]);
    Ok((u64::from_be_bytes(index), u16::from_be_bytes(part)))
}

/// Reads the entries of `range` in order, each with its encoded size. Stops at the first missing entry, or after the
/// entry that brings the total to `bytes_max`.
pub(super) fn read(
    tree: &sled::Tree,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<Vec<(Entry, usize)>, DiskError> {
    let mut entries = Vec::new();
    let mut total = 0;
    let mut pairs = tree.range(key(range.start)..key(range.end));
    for expected in range {
        let Some(bytes) = read_parts(&mut pairs, expected)? else { break };
        let entry = messagepack::from_slice(&bytes)
            .map_err(|_malformed| DiskError::Malformed { what: "log entry" })?;
        total += bytes.len();
        entries.push((entry, bytes.len()));
        if total >= bytes_max {
            break;
        }
    }
    Ok(entries)
}

/// Deletes all log entries from `index` on.
pub(super) fn remove_from(tree: &sled::Tree, index: u64) -> Result<(), DiskError> {
    let mut batch = sled::Batch::default();
    for key in tree.range(key(index)..).keys() {
        batch.remove(key.map_err(DiskError::read)?);
    }
    tree.apply_batch(batch).map_err(DiskError::write)
}

/// Deletes up to `keys_max` parts of the entries below `index`, and returns how many it deleted.
pub(super) fn remove_below(tree: &sled::Tree, index: u64, keys_max: usize) -> Result<usize, DiskError> {
    let mut batch = sled::Batch::default();
    let mut removed = 0;
    for key in tree.range(..key(index)).keys().take(keys_max) {
        batch.remove(key.map_err(DiskError::read)?);
        removed += 1;
    }
    tree.apply_batch(batch).map_err(DiskError::write)?;
    Ok(removed)
}

/// Reassembles the entry with index `expected` from the next parts in `pairs`. Returns `None` if that entry is missing
/// or incomplete.
fn read_parts(pairs: &mut sled::Iter, expected: u64) -> Result<Option<Vec<u8>>, DiskError> {
    let Some((key, first)) = next(pairs)? else { return Ok(None) };
    if parse_key(&key)? != (expected, 0) {
        return Ok(None);
    }
    let count = part_count(&first)?;
    let mut bytes = first[HEADER_BYTES..].to_vec();
    for number in 1..count {
        match next(pairs)? {
            Some((key, part)) if parse_key(&key)? == (expected, number) => bytes.extend_from_slice(&part),
            _ => return Ok(None),
        }
    }
    Ok(Some(bytes))
}

/// Reads an entry's number of parts from the header of its first part.
pub(super) fn part_count(first: &[u8]) -> Result<u16, DiskError> {
    match first {
        [VERSION, high, low, ..] => Ok(u16::from_be_bytes([*high, *low])),
        _ => Err(DiskError::Malformed { what: "header of a log entry" }),
    }
}

fn next(pairs: &mut sled::Iter) -> Result<Option<(sled::IVec, sled::IVec)>, DiskError> {
    pairs.next().transpose().map_err(DiskError::read)
}

fn part_key(index: u64, part: u16) -> [u8; 10] {
    let mut key = [0; 10];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&part.to_be_bytes());
    key
}

fn with_header(count: u16, chunk: &[u8]) -> Vec<u8> {
    let [high, low] = count.to_be_bytes();
    let mut value = Vec::with_capacity(HEADER_BYTES + chunk.len());
    value.extend_from_slice(&[VERSION, high, low]);
    value.extend_from_slice(chunk);
    value
}
