//! Partitions the log events on one disk into slices by arrival time.
//!
//! Groups write to the newest *shared* slice. One that has put much into it gets slices of its *own* from then on, so that
//! its events can be dropped without those of others.

use std::collections::BTreeMap;

use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use parking_lot::{Mutex, RwLock};

use super::key;

/// A slice holds at most the archive's space divided by this number, so a full archive loses at most that at once.
const SLICES: u64 = 16;

/// A group gets its own slices once it has put the archive's space divided by this number into one shared slice. That is also
/// the least size of a full slice of its own, so this bounds their number.
const OWN_SLICES: u64 = 256;
const MIN_OWN_BYTES: u64 = 256 << 10;

/// A group's own slice is full when it has this fraction of them all, so that dropping one leaves the group most of its events.
const OWN_DIVISOR: u64 = 4;

/// The maximum number of groups with slices of their own. For a further one, the smallest of them shares its slices again.
const OWNERS: usize = 64;

/// The minimum size at which a slice counts as full, however little space the archive has.
const MIN_SLICE_BYTES: u64 = 1 << 20;

/// Each slice's memtable size is the archive's maximum size divided by this number, clamped to the bounds below.
/// The memtable buffers the newest events in memory.
const MEMTABLE_DIVISOR: u64 = 64;
const MAX_MEMTABLE_BYTES: u64 = 8 << 20;
const MIN_MEMTABLE_BYTES: u64 = 256 << 10;

const PREFIX: &str = "events-";

/// The slices of one disk's log archive. Only the disk's writer changes them.
pub(super) struct Slices {
    database: Database,
    by_number: RwLock<BTreeMap<u64, Slice>>,
    /// The bytes that each group has put into the newest shared slice since the archive was opened.
    shared_bytes: Mutex<BTreeMap<u64, u64>>,
    max_bytes: u64,
}

#[derive(Clone)]
struct Slice {
    events: Keyspace,
    /// The only group that has events in it. `None` if it is shared.
    owner: Option<u64>,
}

/// The number of a slice, and its bytes on the disk.
pub(super) type Size = (u64, u64);

/// The slices of each owner, oldest first. The shared ones are under `None`.
pub(super) type Sizes = BTreeMap<Option<u64>, Vec<Size>>;

/// Returns the latest ingestion time of a slice's events. `None` if it is empty, or was written by an older release.
pub(super) fn last_ingestion_ms(slice: &Keyspace) -> Result<Option<i64>, fjall::Error> {
    Ok(slice.get(key::LAST_INGESTION)?.and_then(|value| Some(i64::from_be_bytes((*value).try_into().ok()?))))
}

/// Adds up the sizes of one owner's slices.
pub(super) fn total(slices: &[Size]) -> u64 {
    slices.iter().map(|(_, bytes)| bytes).sum()
}

// === impl Slices ===

impl Slices {
    pub(super) fn open(database: &Database, max_bytes: u64) -> Result<Self, fjall::Error> {
        let mut by_number = BTreeMap::new();
        for name in database.list_keyspace_names() {
            if let Some(number) = name.strip_prefix(PREFIX).and_then(|digits| digits.parse().ok()) {
                let events = database.keyspace(&name, || options(max_bytes))?;
                let owner = events.get(key::OWNER)?.and_then(|id| key::group(&id));
                by_number.insert(number, Slice { events, owner });
            }
        }
        let has_shared = by_number.values().any(|slice| slice.owner.is_none());
        let (by_number, shared_bytes) = (RwLock::new(by_number), Mutex::default());
        let slices = Self { database: database.clone(), by_number, shared_bytes, max_bytes };
        if !has_shared {
            slices.begin(None)?;
        }
        Ok(slices)
    }

    /// Returns the slice that receives `bytes` more of a group's events, and its number.
    pub(super) fn for_writing(&self, group: u64, bytes: u64) -> (u64, Keyspace) {
        let slices = self.by_number.read();
        let newest = |owner| slices.iter().rev().find(|(_, slice)| slice.owner == owner);
        let (number, slice) =
            newest(Some(group)).or_else(|| newest(None)).expect("there is always a shared slice");
        if slice.owner.is_none() {
            *self.shared_bytes.lock().entry(group).or_default() += bytes;
        }
        (*number, slice.events.clone())
    }

    /// Returns the number of the oldest slice that can hold events of a group.
    pub(super) fn oldest(&self, group: u64) -> u64 {
        self.by_number.read().iter().find(|(_, slice)| slice.is_for(group)).map_or(0, |(number, _)| *number)
    }

    /// Returns the slices numbered from `first` to `last`, inclusive, that can hold events of a group.
    pub(super) fn between(&self, group: u64, first: u64, last: u64) -> Vec<Keyspace> {
        if first > last {
            return Vec::new();
        }
        let slices = self.by_number.read();
        let found = slices.range(first..=last).filter(|(_, slice)| slice.is_for(group));
        found.map(|(_, slice)| slice.events.clone()).collect()
    }

    /// Returns the first slice whose number is at least `number`.
    pub(super) fn first_from(&self, number: u64) -> Option<(u64, Keyspace)> {
        self.by_number.read().range(number..).next().map(|(number, slice)| (*number, slice.events.clone()))
    }

    /// Returns all slices, oldest first.
    pub(super) fn all(&self) -> Vec<Keyspace> {
        self.by_number.read().values().map(|slice| slice.events.clone()).collect()
    }

    pub(super) fn sizes(&self) -> Sizes {
        let mut sizes = Sizes::new();
        for (number, slice) in self.by_number.read().iter() {
            sizes.entry(slice.owner).or_default().push((*number, slice.events.disk_space()));
        }
        sizes
    }

    /// Returns the disk space that all slices use.
    pub(super) fn bytes(&self) -> u64 {
        self.by_number.read().values().map(|slice| slice.events.disk_space()).sum()
    }

    /// Begins a new slice after each one that is full, in an archive that may use `allowed` bytes.
    pub(super) fn rotate(&self, allowed: u64) -> Result<(), fjall::Error> {
        for (owner, slices) in self.sizes() {
            let own = owner.map(|_| (total(&slices) / OWN_DIVISOR).max(allowed / OWN_SLICES));
            let full = own.unwrap_or(u64::MAX).min(allowed / SLICES).max(MIN_SLICE_BYTES);
            if slices.last().is_some_and(|(_, bytes)| *bytes >= full) {
                self.begin(owner)?;
            }
        }
        Ok(())
    }

    /// Gives a slice of its own to each group that has put much into the shared one.
    pub(super) fn separate_noisy_groups(&self, allowed: u64) -> Result<(), fjall::Error> {
        let much = (allowed / OWN_SLICES).max(MIN_OWN_BYTES);
        let noisy: Vec<_> = self.shared_bytes.lock().extract_if(.., |_, bytes| *bytes >= much).collect();
        for (group, _) in noisy {
            let mut owners = self.sizes();
            owners.remove(&None);
            let smallest = owners.values().min_by_key(|slices| total(slices));
            for (number, _) in smallest.filter(|_| owners.len() >= OWNERS).into_iter().flatten() {
                self.share(*number)?;
            }
            self.begin(Some(group))?;
        }
        Ok(())
    }

    /// Deletes a slice with its events. It must not be the only shared one.
    pub(super) fn remove(&self, number: u64) -> Result<(), fjall::Error> {
        let removed = self.by_number.write().remove(&number);
        removed.map_or(Ok(()), |slice| self.database.delete_keyspace(slice.events))
    }

    fn share(&self, number: u64) -> Result<(), fjall::Error> {
        let mut slices = self.by_number.write();
        let Some(slice) = slices.get_mut(&number) else { return Ok(()) };
        slice.owner = None;
        slice.events.remove(key::OWNER)
    }

    fn begin(&self, owner: Option<u64>) -> Result<(), fjall::Error> {
        let number = self.by_number.read().last_key_value().map_or(1, |(last, _)| last + 1);
        let events = self.database.keyspace(&format!("{PREFIX}{number}"), || options(self.max_bytes))?;
        match owner {
            // This reaches the disk no later than the slice's first event, because they have one journal.
            Some(group) => events.insert(key::OWNER, group.to_be_bytes())?,
            None => self.shared_bytes.lock().clear(),
        }
        self.by_number.write().insert(number, Slice { events, owner });
        Ok(())
    }
}

// === impl Slice ===

impl Slice {
    fn is_for(&self, group: u64) -> bool {
        self.owner.is_none_or(|owner| owner == group)
    }
}

fn options(most_bytes: u64) -> KeyspaceCreateOptions {
    let memtable = (most_bytes / MEMTABLE_DIVISOR).clamp(MIN_MEMTABLE_BYTES, MAX_MEMTABLE_BYTES);
    KeyspaceCreateOptions::default().max_memtable_size(memtable)
}
