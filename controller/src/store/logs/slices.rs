//! Partitions the log events on one disk into slices by arrival time. Writes go to the newest slice, and the oldest is
//! dropped when the archive is full.

use std::collections::BTreeMap;

use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use parking_lot::RwLock;

use super::key;

/// The number of partitions that the log archive's space is divided into. A full archive drops one partition at a time,
/// so it loses at most one partition's share of its events at once.
const SLICES: u64 = 16;

/// The minimum size at which a partition of the log archive counts as full, however little space the archive has.
const MIN_SLICE_BYTES: u64 = 1 << 20;

/// Each partition's memtable size is the archive's maximum size divided by this number, clamped to the bounds below.
/// The memtable buffers the newest events in memory.
const MEMTABLE_DIVISOR: u64 = 64;
const MAX_MEMTABLE_BYTES: u64 = 8 << 20;
const MIN_MEMTABLE_BYTES: u64 = 256 << 10;

const PREFIX: &str = "events-";

/// The partitions (slices) of one disk's log archive, keyed by their numbers.
pub(super) struct Slices {
    database: Database,
    by_number: RwLock<BTreeMap<u64, Keyspace>>,
    max_bytes: u64,
}

/// Returns the latest ingestion time of a slice's events. `None` if it is empty, or was written by an older release.
pub(super) fn last_ingestion_ms(slice: &Keyspace) -> Result<Option<i64>, fjall::Error> {
    Ok(slice.get(key::LAST_INGESTION)?.and_then(|value| Some(i64::from_be_bytes((*value).try_into().ok()?))))
}

// === impl Slices ===

impl Slices {
    pub(super) fn open(database: &Database, max_bytes: u64) -> Result<Self, fjall::Error> {
        let mut by_number = BTreeMap::new();
        for name in database.list_keyspace_names() {
            if let Some(number) = name.strip_prefix(PREFIX).and_then(|digits| digits.parse().ok()) {
                by_number.insert(number, database.keyspace(&name, || options(max_bytes))?);
            }
        }
        let slices = Self { database: database.clone(), by_number: RwLock::new(by_number), max_bytes };
        if slices.by_number.read().is_empty() {
            slices.begin(1)?;
        }
        Ok(slices)
    }

    /// Returns the log archive's newest partition, which receives all writes, and its number.
    pub(super) fn newest(&self) -> (u64, Keyspace) {
        let slices = self.by_number.read();
        let (number, slice) = slices.last_key_value().expect("there is always at least one slice");
        (*number, slice.clone())
    }

    /// Returns the number of the log archive's oldest partition, which is dropped next.
    pub(super) fn oldest(&self) -> u64 {
        self.by_number.read().keys().next().copied().unwrap_or_default()
    }

    /// Returns the log archive's partitions numbered from `first` to `last`, inclusive.
    pub(super) fn between(&self, first: u64, last: u64) -> Vec<Keyspace> {
        if first > last {
            return Vec::new();
        }
        self.by_number.read().range(first..=last).map(|(_, slice)| slice.clone()).collect()
    }

    /// Returns the first time partition (slice) of the log archive whose number is at least `number`.
    pub(super) fn first_from(&self, number: u64) -> Option<(u64, Keyspace)> {
        self.by_number.read().range(number..).next().map(|(number, slice)| (*number, slice.clone()))
    }

    /// Returns all partitions (slices) of the log archive, oldest first.
    pub(super) fn all(&self) -> Vec<Keyspace> {
        self.by_number.read().values().cloned().collect()
    }

    /// Starts a new partition (slice) of the log archive if the newest is full, and drops the oldest ones while the
    /// archive exceeds `allowed` bytes. Returns how many were dropped.
    pub(super) fn make_room(&self, allowed: u64) -> Result<usize, fjall::Error> {
        let (number, newest) = self.newest();
        if newest.disk_space() >= (allowed / SLICES).max(MIN_SLICE_BYTES) {
            self.begin(number + 1)?;
        }
        let mut gone = 0;
        while self.bytes() > allowed {
            let oldest = {
                let mut slices = self.by_number.write();
                if slices.len() < 2 {
                    break;
                }
                slices.pop_first()
            };
            if let Some((_, oldest)) = oldest {
                self.database.delete_keyspace(oldest)?;
                gone += 1;
            }
        }
        Ok(gone)
    }

    /// Returns the disk space that all partitions (slices) of the log archive use.
    pub(super) fn bytes(&self) -> u64 {
        self.by_number.read().values().map(Keyspace::disk_space).sum()
    }

    fn begin(&self, number: u64) -> Result<(), fjall::Error> {
        let slice = self.database.keyspace(&format!("{PREFIX}{number}"), || options(self.max_bytes))?;
        self.by_number.write().insert(number, slice);
        Ok(())
    }
}

fn options(most_bytes: u64) -> KeyspaceCreateOptions {
    let memtable = (most_bytes / MEMTABLE_DIVISOR).clamp(MIN_MEMTABLE_BYTES, MAX_MEMTABLE_BYTES);
    KeyspaceCreateOptions::default().max_memtable_size(memtable)
}
