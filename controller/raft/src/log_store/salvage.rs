//! Reads what is left of a log, for a recovery.
//!
//! Recent entries are both in sled and in the journal, so damage to one of them need not lose any. No entry is changed,
//! because the operator may yet decide against the recovery.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use berth_types::core::messagepack;

use super::change::Change;
use super::journal::{self, OwnedRecord};
use super::watermark::WatermarkFile;
use super::{TREE, entry_format};
use crate::Entry;
use crate::disk::{self, Disk, DiskError};
use crate::vote_store::VoteStore;

/// The consecutive entries that can be read.
pub(crate) struct Salvaged {
    pub(crate) entries: Vec<Entry>,
    pub(crate) end: End,
}

/// Where the log had ended before any damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// With the last entry that can be read.
    Reached,
    /// With this later entry.
    At(u64),
    /// sled cannot be read, and no other file says how much it had.
    Unknown,
}

/// The database of a log, as far as it can be opened.
pub(crate) struct Database {
    log: sled::Tree,
    /// The journal's records from this generation on are newer than the database.
    generation: u64,
}

/// The result of replaying some of the journal's records.
#[derive(Default)]
struct Replay {
    entries: BTreeMap<u64, Entry>,
    /// The lowest index from which entries were deleted.
    truncated_since: Option<u64>,
}

/// Reads the entries from `first` on. `database` is `None` if it is too damaged to be opened.
pub(crate) fn read(dir: &Path, database: Option<&Database>, first: u64) -> Result<Salvaged, DiskError> {
    let synced = WatermarkFile::open(dir).map_err(DiskError::Read)?.recorded().last;
    let mut older = Replay::default();
    let mut newer = Replay::default();
    for (generation, record) in journal::salvage(&dir.join(disk::DIR)).map_err(DiskError::Read)? {
        let is_newer = database.is_none_or(|database| generation >= database.generation);
        if is_newer { newer.apply(record) } else { older.apply(record) }
    }
    // The record that truncated an old entry may have been overwritten since.
    older.entries.retain(|index, _| Some(*index) <= synced);
    let written = synced.max(newer.entries.keys().next_back().copied());
    let mut is_unreadable = database.is_none();
    let mut entries: Vec<Entry> = Vec::new();
    for index in first.. {
        let mut earlier = || {
            let stored = database.map(|database| database.entry(index)).transpose();
            is_unreadable |= stored.is_err();
            stored.ok().flatten().flatten().or_else(|| older.entries.remove(&index))
        };
        let entry = match newer.entries.remove(&index) {
            None if newer.truncated_since.is_none_or(|since| index < since) => earlier(),
            entry => entry,
        };
        // An entry of an earlier term than its predecessor is left from a history that a leader has replaced.
        match entry.filter(|entry| entries.last().is_none_or(|last| last.log_id < entry.log_id)) {
            Some(entry) => entries.push(entry),
            None => break,
        }
    }
    let last = entries.last().map(|last| last.log_id.index).or_else(|| first.checked_sub(1));
    let end = match written {
        Some(written) if last < Some(written) => End::At(written),
        _ if is_unreadable && synced.is_none() => End::Unknown,
        _ => End::Reached,
    };
    Ok(Salvaged { entries, end })
}

// === impl Database ===

impl Database {
    pub(crate) fn open(dir: &Path) -> Result<Self, DiskError> {
        let disk = Disk::open(dir)?;
        Ok(Self { log: disk.tree(TREE)?, generation: VoteStore::open(&disk)?.generation()? })
    }

    /// Opens a copy of the database in `scratch`, without its index. sled rejects an index that reaches past a damaged record.
    /// Without one it reads up to that record, but erases the rest, which must not happen to the original.
    pub(crate) fn open_copy(dir: &Path, scratch: &Path) -> Result<Self, DiskError> {
        let from = dir.join(disk::DIR);
        let to = scratch.join(disk::DIR);
        let copy = || -> io::Result<()> {
            fs::create_dir_all(to.join("blobs"))?;
            fs::copy(from.join("db"), to.join("db"))?;
            for blob in fs::read_dir(from.join("blobs")).into_iter().flatten() {
                let blob = blob?;
                fs::copy(blob.path(), to.join("blobs").join(blob.file_name()))?;
            }
            Ok(())
        };
        copy().map_err(DiskError::Write)?;
        Self::open(scratch)
    }

    fn entry(&self, index: u64) -> Result<Option<Entry>, DiskError> {
        let mut found = entry_format::read(&self.log, index..index + 1, usize::MAX)?;
        Ok(found.pop().map(|(entry, _bytes)| entry))
    }
}

// === impl Replay ===

impl Replay {
    fn apply(&mut self, record: OwnedRecord) {
        for change in record.changes {
            match change {
                Change::Append { entries, .. } => {
                    let decoded = entries.iter().map(|entry| messagepack::from_slice::<Entry>(&entry.bytes));
                    self.entries.extend(decoded.flatten().map(|entry| (entry.log_id.index, entry)));
                }
                Change::Truncate { since } => {
                    self.entries.split_off(&since);
                    self.truncated_since = Some(self.truncated_since.map_or(since, |known| known.min(since)));
                }
                Change::Purge { .. } | Change::Vote(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::super::journal::{Journal, Record};
    use super::super::watermark::Watermark;
    use super::*;
    use crate::{LogId, Vote};

    fn append(term: u64, index: u64) -> Change {
        let log_id = LogId::new(CommittedLeaderId::new(term, 1.into()), index);
        let entry = Entry { log_id, payload: EntryPayload::Blank };
        Change::Append { entries: vec![entry_format::encode(&entry)], write: 0 }
    }

    /// Writes a log that was synced up to entry `synced`. sled is at generation 2.
    fn log(in_sled: &[Change], (generation, in_journal): (u64, &[Change]), synced: u64) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        let votes = VoteStore::open(&disk).unwrap();
        for change in in_sled {
            change.apply(&disk.tree(TREE).unwrap(), &votes).unwrap();
        }
        while votes.next_generation().unwrap() < 2 {}
        disk.sync().unwrap();
        let (mut journal, _none) = Journal::open(&disk.dir(), generation).unwrap();
        for change in in_journal {
            journal.write(&Record { changes: vec![change], committed: None }).unwrap();
        }
        let watermark = Watermark { last: Some(synced), vote: Vote::default() };
        WatermarkFile::open(dir.path()).unwrap().record(watermark).unwrap();
        dir
    }

    /// Returns the term of each salvaged entry.
    fn salvaged(dir: &Path, has_database: bool) -> (Vec<u64>, End) {
        let database = has_database.then(|| Database::open(dir).unwrap());
        let Salvaged { entries, end } = read(dir, database.as_ref(), 0).unwrap();
        (entries.iter().map(|entry| entry.log_id.leader_id.term).collect(), end)
    }

    #[test]
    fn the_journal_has_what_sled_has_lost() {
        let changes = [append(1, 0), append(1, 1), append(2, 2)];
        let dir = log(&changes[..1], (1, &changes), 2);
        for has_database in [true, false] {
            assert_eq!(salvaged(dir.path(), has_database), (vec![1, 1, 2], End::Reached));
        }
    }

    #[test]
    fn records_after_a_damaged_one_count_if_sled_has_that() {
        let changes = [append(1, 0), append(1, 1), append(2, 2)];
        let dir = log(&changes[..1], (2, &changes), 2);
        let path = dir.path().join("raft/journal");
        let mut bytes = fs::read(&path).unwrap();
        bytes[20] ^= 1;
        fs::write(path, bytes).unwrap();
        assert_eq!(salvaged(dir.path(), true), (vec![1, 1, 2], End::Reached));
        assert_eq!(salvaged(dir.path(), false), (vec![], End::At(2)));
    }

    #[test]
    fn a_copy_has_the_entries_before_a_damaged_record_of_sled() {
        let dir = log(&[], (2, &[]), 199);
        let disk = Disk::open(dir.path()).unwrap();
        let votes = VoteStore::open(&disk).unwrap();
        for index in 0..200 {
            append(1, index).apply(&disk.tree(TREE).unwrap(), &votes).unwrap();
        }
        disk.sync().unwrap();
        drop((disk, votes));
        // This writes an index that covers every entry.
        drop(Disk::open(dir.path()).unwrap());
        let path = dir.path().join("raft/db");
        let mut bytes = fs::read(&path).unwrap();
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        bytes[end - 200..end - 100].fill(0x5a);
        fs::write(&path, &bytes).unwrap();

        let scratch = tempfile::tempdir().unwrap();
        let database = Database::open_copy(dir.path(), scratch.path()).unwrap();
        let Salvaged { entries, end } = read(dir.path(), Some(&database), 0).unwrap();
        assert!(entries.len() > 150, "{} entries", entries.len());
        assert_eq!(end, End::At(199));
        assert!(fs::read(&path).unwrap() == bytes, "the original has changed");
    }

    #[test]
    fn truncated_entries_do_not_return() {
        let replaced = [append(1, 0), append(1, 1), append(1, 2)];
        let dir = log(&replaced, (2, &[Change::Truncate { since: 1 }, append(2, 1)]), 1);
        assert_eq!(salvaged(dir.path(), true), (vec![1, 2], End::Reached));
        let dir = log(&[append(1, 0), append(2, 1)], (1, &replaced), 1);
        assert_eq!(salvaged(dir.path(), true), (vec![1, 2], End::Reached));
    }
}
