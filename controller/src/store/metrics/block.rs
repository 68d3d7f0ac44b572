//! A block: an immutable file with two hours of data for all metrics.
//!
//! ```text
//! "berthmet" 1 │ number of metrics │ for each, by hash: hash, offset, length, checksum │ for each: key, chunk
//! ```

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::chunk::{self, Minutes};
use super::key::Key;

const MAGIC: [u8; 9] = *b"berthmet\x01";
const HEADER_BYTES: u64 = 13;
/// The size of an index entry: a 16-byte hash and three 4-byte numbers.
const ENTRY_BYTES: usize = 28;
/// The maximum size in bytes of one metric's key and data in a block file.
const MAX_PART_BYTES: u32 = 1 << 20;

/// An open block file.
pub(super) struct Block {
    file: File,
    count: u32,
}

#[derive(Clone, Copy)]
struct Entry {
    hash: u128,
    offset: u32,
    length: u32,
    checksum: u32,
}

/// Writes a block file atomically.
pub(super) fn write(path: &Path, metrics: &[(Key, Minutes)]) -> io::Result<()> {
    let mut parts = Vec::with_capacity(metrics.len());
    for (key, minutes) in metrics {
        let own = key.encode();
        let length = u32::try_from(own.len()).map_err(io::Error::other)?;
        parts.push((key.hash(), [&length.to_le_bytes()[..], &own, &chunk::encode(minutes)?].concat()));
    }
    parts.sort_by_key(|(hash, _)| *hash);
    let count = u32::try_from(parts.len()).map_err(io::Error::other)?;
    let draft = path.with_extension("tmp");
    let mut bytes = [&MAGIC[..], &count.to_le_bytes()].concat();
    let mut place = bytes.len() + parts.len() * ENTRY_BYTES;
    for (hash, part) in &parts {
        bytes.extend_from_slice(&hash.to_le_bytes());
        for number in [place, part.len()] {
            bytes.extend_from_slice(&u32::try_from(number).map_err(io::Error::other)?.to_le_bytes());
        }
        bytes.extend_from_slice(&crc32fast::hash(part).to_le_bytes());
        place += part.len();
    }
    let mut file = File::create(&draft)?;
    file.write_all(&bytes)?;
    for (_, part) in &parts {
        file.write_all(part)?;
    }
    file.sync_all()?;
    std::fs::rename(draft, path)
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a metrics file is damaged")
}

// === impl Block ===

impl Block {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let mut head = [0; 13];
        file.read_exact_at(&mut head, 0)?;
        let (magic, count) = head.split_at(MAGIC.len());
        let count = u32::from_le_bytes(count.try_into().map_err(|_| damaged())?);
        if magic != MAGIC || file.metadata()?.len() < HEADER_BYTES + u64::from(count) * ENTRY_BYTES as u64 {
            return Err(damaged());
        }
        Ok(Self { file, count })
    }

    /// Returns a metric's data points in this block, or an empty list if it has none.
    pub(super) fn read(&self, key: &Key) -> io::Result<Minutes> {
        let hash = key.hash();
        let (mut from, mut until) = (0, self.count);
        while from < until {
            let middle = from + (until - from) / 2;
            if self.entry(middle)?.hash < hash { from = middle + 1 } else { until = middle }
        }
        while from < self.count {
            let entry = self.entry(from)?;
            if entry.hash != hash {
                break;
            }
            let (own, minutes) = self.part(entry)?;
            if own == *key {
                return Ok(minutes);
            }
            from += 1;
        }
        Ok(Minutes::new())
    }

    /// Iterates over all metrics in this block and their data points.
    pub(super) fn all(&self) -> impl Iterator<Item = io::Result<(Key, Minutes)>> {
        (0..self.count).map(|number| self.part(self.entry(number)?))
    }

    fn entry(&self, number: u32) -> io::Result<Entry> {
        let mut bytes = [0; ENTRY_BYTES];
        self.file.read_exact_at(&mut bytes, HEADER_BYTES + u64::from(number) * ENTRY_BYTES as u64)?;
        let (hash, numbers) = bytes.split_at(16);
        let number =
            |at: usize| numbers[at..at + 4].try_into().map(u32::from_le_bytes).map_err(|_| damaged());
        let hash = hash.try_into().map(u128::from_le_bytes).map_err(|_| damaged())?;
        Ok(Entry { hash, offset: number(0)?, length: number(4)?, checksum: number(8)? })
    }

    fn part(&self, entry: Entry) -> io::Result<(Key, Minutes)> {
        if entry.length > MAX_PART_BYTES {
            return Err(damaged());
        }
        let mut part = vec![0; usize::try_from(entry.length).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut part, entry.offset.into())?;
        if crc32fast::hash(&part) != entry.checksum {
            return Err(damaged());
        }
        let (length, rest) = part.split_first_chunk::<4>().ok_or_else(damaged)?;
        let length = usize::try_from(u32::from_le_bytes(*length)).map_err(io::Error::other)?;
        let (key, minutes) = rest.split_at_checked(length).ok_or_else(damaged)?;
        Ok((Key::decode(key).ok_or_else(damaged)?, chunk::decode(minutes)?))
    }
}

#[cfg(test)]
mod tests {
    use berth_types::cloudwatch::metric::{Metric, Stats};

    use super::*;

    #[test]
    fn a_block_round_trips_and_detects_corruption() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("1");
        let key = |number: u32| Key {
            region: "us-east-1".into(),
            metric: Metric::new("Shop", &format!("m{number}"), [("a", "b")]),
            unit: "None".into(),
        };
        let minutes = |number| vec![(5, Stats::of(f64::from(number), 1.0))];
        let metrics: Vec<_> = (0..200).map(|number| (key(number), minutes(number))).collect();
        write(&path, &metrics).unwrap();
        let block = Block::open(&path).unwrap();
        for (key, minutes) in &metrics {
            assert_eq!(block.read(key).unwrap(), *minutes, "{key:?}");
        }
        assert!(block.read(&key(999)).unwrap().is_empty());
        assert_eq!(block.all().filter(Result::is_ok).count(), 200);
        let mut bytes = std::fs::read(&path).unwrap();
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(
            Block::open(&path).unwrap().all().filter(Result::is_err).count(),
            1,
            "one, and not the others"
        );
        std::fs::write(&path, &bytes[..9]).unwrap();
        assert!(Block::open(&path).is_err());
    }
}
