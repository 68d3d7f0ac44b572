//! The write-ahead journal of the Raft log: a file to which each flush appends one record, with one sync.
//!
//! sled needs several writes and waits, across its own threads, to make one change durable. So a change counts as
//! durable once it is in the journal. sled receives the change too, and is synced when the journal is full. The journal
//! then restarts from its beginning with the next generation number, which sled stores. Records that earlier
//! generations left in the file are ignored.
//!
//! When the log is opened, the journal is replayed into sled. Changes are idempotent, so replaying those that sled
//! already has is harmless.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use berth_types::core::messagepack;
use serde::{Deserialize, Serialize};

use super::change::Change;
use crate::LogId;
use crate::disk::sync_dir;

/// The open journal file and its write position.
pub(super) struct Journal {
    file: File,
    generation: u64,
    end: u64,
}

/// A journal record: the changes of one flush.
#[derive(Serialize)]
pub(super) struct Record<'a> {
    pub(super) changes: Vec<&'a Change>,
    /// The newest entry that was known to be committed when the record was written.
    pub(super) committed: Option<LogId>,
}

/// A journal record as it is read back: the owned form of `Record`.
#[derive(Debug, Deserialize)]
pub(super) struct OwnedRecord {
    pub(super) changes: Vec<Change>,
    pub(super) committed: Option<LogId>,
}

/// The name of the journal file. It is in sled's directory, where sled ignores it.
const FILE: &str = "journal";

/// The size at which the journal is full. The last record may extend beyond it.
const BYTES: u64 = 4 << 20;

/// The size of a record's header: the payload length, a checksum, and the generation.
const HEADER_BYTES: usize = 4 + 4 + 8;

// === impl Journal ===

impl Journal {
    /// Opens or creates the journal in `dir`, and returns its records of the given generation.
    pub(super) fn open(dir: &Path, generation: u64) -> io::Result<(Self, Vec<OwnedRecord>)> {
        let path = dir.join(FILE);
        let found = match std::fs::read(&path) {
            Ok(bytes) => read(&bytes, generation),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path)?;
        // Preallocation is only an optimisation. If the disk is full, the first write reports it.
        let _ = fill(&file);
        sync_dir(dir)?;
        Ok((Self { file, generation, end: 0 }, found))
    }

    /// Appends a record and syncs it to disk.
    pub(super) fn write(&mut self, record: &Record<'_>) -> io::Result<()> {
        let bytes = encode(record, self.generation);
        self.file.write_all_at(&bytes, self.end)?;
        self.file.sync_data()?;
        self.end += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.end == 0
    }

    pub(super) fn is_full(&self) -> bool {
        self.end >= BYTES
    }

    /// Restarts the journal with a new generation. sled must already have synced all changes and the new generation
    /// number.
    pub(super) fn begin(&mut self, generation: u64) -> io::Result<()> {
        if self.end > BYTES {
            self.file.set_len(BYTES)?;
        }
        (self.generation, self.end) = (generation, 0);
        Ok(())
    }
}

/// Returns every whole record in the journal in `dir` with its generation, oldest first. It skips damaged parts, and
/// changes nothing.
pub(super) fn salvage(dir: &Path) -> io::Result<Vec<(u64, OwnedRecord)>> {
    let bytes = match std::fs::read(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let mut records = Vec::new();
    let mut rest = &bytes[..];
    while let Some(header) = rest.first_chunk::<HEADER_BYTES>() {
        // Generations count restarts and are small, which spares nearly all other positions their checksum.
        let generation = header.last_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        let generation = generation.filter(|generation| (1..=u32::MAX.into()).contains(generation));
        match generation.and_then(|generation| Some((generation, next(rest, generation)?))) {
            Some((generation, (record, after))) => {
                records.push((generation, record));
                rest = after;
            }
            None => rest = &rest[1..],
        }
    }
    records.sort_by_key(|(generation, _)| *generation);
    Ok(records)
}

/// Extends the file with zeros. A block that was written before can be synced without a metadata update, whereas a
/// block that is only allocated needs one.
fn fill(file: &File) -> io::Result<()> {
    const PAGE: usize = 4 << 10;
    (file.metadata()?.len()..BYTES).step_by(PAGE).try_for_each(|at| file.write_all_at(&[0; PAGE], at))?;
    file.sync_data()
}

fn encode(record: &Record<'_>, generation: u64) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_BYTES];
    messagepack::append(&mut bytes, record);
    let length = u32::try_from(bytes.len() - HEADER_BYTES)
        .expect("a record is smaller than 4 GiB: its entries are bounded");
    bytes[8..HEADER_BYTES].copy_from_slice(&generation.to_be_bytes());
    let checksum = crc32fast::hash(&bytes[8..]);
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    bytes[4..8].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// Returns the journal's records of the given generation. Stops at the first incomplete record, whose write was never
/// acknowledged.
fn read(bytes: &[u8], generation: u64) -> Vec<OwnedRecord> {
    let mut records = Vec::new();
    let mut rest = bytes;
    while let Some((record, after)) = next(rest, generation) {
        records.push(record);
        rest = after;
    }
    records
}

fn next(bytes: &[u8], generation: u64) -> Option<(OwnedRecord, &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (checksum, rest) = rest.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    let (checked, after) = rest.split_at_checked(length.checked_add(8)?)?;
    let (written, payload) = checked.split_first_chunk::<8>()?;
    let is_whole = crc32fast::hash(checked) == u32::from_be_bytes(*checksum);
    if !is_whole || u64::from_be_bytes(*written) != generation {
        return None;
    }
    Some((messagepack::from_slice(payload).ok()?, after))
}

/// Reads arbitrary bytes as a journal, and checks that they yield no more records than could fit. A fuzz target in
/// `tests/fuzz/` and the unit tests call this.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8], generation: u64) {
    assert!(read(bytes, generation).len() <= bytes.len() / HEADER_BYTES);
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;
    use openraft::CommittedLeaderId;

    use super::super::entry_format::Encoded;
    use super::*;
    use crate::ControllerId;

    fn log_id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, ControllerId::from(1)), index)
    }

    fn append(index: u64) -> Change {
        let bytes = vec![u8::try_from(index).unwrap(); 20].into();
        Change::Append { entries: vec![Encoded { index, bytes }], write: 0 }
    }

    /// Returns the commit index of each record.
    fn committed(records: &[OwnedRecord]) -> Vec<u64> {
        records.iter().filter_map(|record| record.committed).map(|committed| committed.index).collect()
    }

    fn journal(generation: u64, records: u64) -> Vec<u8> {
        let record = |index| {
            let changes = [append(index), Change::Truncate { since: index }];
            encode(&Record { changes: changes.iter().collect(), committed: Some(log_id(index)) }, generation)
        };
        (1..=records).flat_map(record).collect()
    }

    #[test]
    fn records_are_read_up_to_the_first_torn_or_corrupt_one() {
        let bytes = journal(7, 3);
        let read_all = read(&bytes, 7);
        assert_eq!(committed(&read_all), [1, 2, 3]);
        let [Change::Append { entries, .. }, Change::Truncate { since: 2 }] = &read_all[1].changes[..] else {
            panic!("{:?}", read_all[1]);
        };
        assert_eq!((entries[0].index, &entries[0].bytes[..]), (2, &[2; 20][..]));
        let each = bytes.len() / 3;
        for position in 0..bytes.len() {
            let whole: Vec<u64> = (1..=3).take(position / each).collect();
            assert_eq!(committed(&read(&bytes[..position], 7)), whole, "cut at {position}");
            let mut damaged = bytes.clone();
            damaged[position] ^= 1;
            assert_eq!(committed(&read(&damaged, 7)), whole, "damaged at {position}");
        }
    }

    #[test]
    fn records_of_an_earlier_generation_are_ignored() {
        let (older, newer) = (journal(7, 3), journal(8, 1));
        let bytes = [&newer, &older[newer.len()..]].concat();
        assert_eq!(committed(&read(&bytes, 8)), [1]);
        assert_eq!(committed(&read(&bytes, 7)), [0; 0]);
    }

    #[test]
    fn arbitrary_bytes_never_panic_the_reader() {
        let entropy = Entropy::seeded(11);
        for _ in 0..2_000 {
            let mut bytes = journal(0, 2);
            for _ in 0..=entropy.below(4) {
                let position = usize::try_from(entropy.below(bytes.len() as u64)).unwrap();
                bytes[position] = entropy.u64().to_be_bytes()[0];
            }
            fuzz(&bytes, 0);
        }
        fuzz(&[0; 100], 0);
    }
}
