//! The metric journal: the data points received since the last block was written, in arrival order. It is replayed
//! after a restart.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;

use berth_types::cloudwatch::metric::Stats;

use super::key::Key;

/// The size of a record's header, which holds its length and checksum.
const HEADER_BYTES: usize = 8;
/// The maximum length of a journal record, in bytes.
const MAX_RECORD_BYTES: u32 = 1 << 17;

/// The journal file, opened for appending.
pub(super) struct Journal(File);

/// A journal record: a metric's key, a minute, and the statistics of that minute.
pub(super) type Record = (Key, u32, Stats);

// === impl Journal ===

impl Journal {
    /// Opens a journal and passes each intact record to `take`. Records are streamed, because together they are far
    /// larger than the resulting state. A partly written record at the end is truncated.
    pub(super) fn open(path: &Path, take: impl FnMut(Record)) -> io::Result<Self> {
        let file = File::options().read(true).append(true).create(true).open(path)?;
        let whole = read(io::BufReader::new(&file), take)?;
        if whole < file.metadata()?.len() {
            file.set_len(whole)?;
        }
        Ok(Self(file))
    }

    /// Atomically replaces the journal with one that contains only `records`.
    pub(super) fn replace(path: &Path, records: &[Record]) -> io::Result<Self> {
        let draft = path.with_extension("tmp");
        let mut file = File::create(&draft)?;
        file.write_all(&records.iter().flat_map(encode).collect::<Vec<u8>>())?;
        file.sync_all()?;
        std::fs::rename(&draft, path)?;
        Ok(Self(File::options().append(true).open(path)?))
    }

    /// Appends records and syncs the file.
    pub(super) fn append(&mut self, records: &[Record]) -> io::Result<()> {
        self.0.write_all(&records.iter().flat_map(encode).collect::<Vec<u8>>())?;
        self.0.sync_data()
    }
}

fn encode((key, minute, stats): &Record) -> Vec<u8> {
    let mut record = minute.to_le_bytes().to_vec();
    for figure in [stats.count, stats.sum, stats.min, stats.max] {
        record.extend_from_slice(&figure.to_le_bytes());
    }
    record.extend_from_slice(&key.encode());
    let length = u32::try_from(record.len()).unwrap_or(u32::MAX);
    [&length.to_le_bytes()[..], &crc32fast::hash(&record).to_le_bytes(), &record].concat()
}

/// Passes records to `take` up to the first incomplete or corrupt one. Returns the total size in bytes of the intact
/// records.
pub(super) fn read(mut from: impl io::Read, mut take: impl FnMut(Record)) -> io::Result<u64> {
    let (mut whole, mut bytes) = (0, Vec::new());
    loop {
        bytes.clear();
        from.by_ref().take(HEADER_BYTES as u64).read_to_end(&mut bytes)?;
        let Some(length) = bytes.first_chunk().map(|length| u32::from_le_bytes(*length)) else { break };
        if bytes.len() < HEADER_BYTES || length > MAX_RECORD_BYTES {
            break;
        }
        from.by_ref().take(length.into()).read_to_end(&mut bytes)?;
        let Some(record) = decode(&bytes) else { break };
        take(record);
        whole += bytes.len() as u64;
    }
    Ok(whole)
}

/// Decodes a record with its header. Returns `None` if the length, checksum or content is invalid.
fn decode(bytes: &[u8]) -> Option<Record> {
    let (head, record) = bytes.split_at_checked(HEADER_BYTES)?;
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u32::from_le_bytes);
    let is_whole = number(&head[..4]) == u32::try_from(record.len()).ok();
    if !is_whole || Some(crc32fast::hash(record)) != number(&head[4..]) {
        return None;
    }
    let (minute, rest) = record.split_at_checked(4)?;
    let (figures, key) = rest.split_at_checked(32)?;
    let figure = |at: usize| figures[at * 8..at * 8 + 8].try_into().ok().map(f64::from_le_bytes);
    let stats = Stats { count: figure(0)?, sum: figure(1)?, min: figure(2)?, max: figure(3)? };
    Some((Key::decode(key)?, number(minute)?, stats))
}
