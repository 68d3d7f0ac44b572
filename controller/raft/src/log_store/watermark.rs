//! A watermark of how far the log has been synced, stored in a file outside sled so that sled cannot lose it.
//!
//! sled treats an unreadable record as the end of its data, and silently drops the rest. So the writer records the end
//! of the log after each sync. A log that ends earlier when it is opened is corrupt, or an older copy. A write torn by
//! a machine crash does not trigger this check, because the watermark only covers durable entries.
//!
//! The watermark file itself is synced shortly afterwards, and before any truncation. If a crash loses an update, the
//! watermark is merely too low, which never causes a false report of corruption.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use openraft::LeaderId;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;

use crate::{ControllerId, Vote};

/// The last index and the vote that were synced, and that must therefore exist when the log is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Watermark {
    /// The index of the newest entry, even if it was purged.
    pub(super) last: Option<u64>,
    pub(super) vote: Vote,
}

/// The watermark file, which records how far the log has been synced.
pub(super) struct WatermarkFile {
    file: File,
    recorded: Watermark,
    /// The time of the oldest update to the file that is not synced yet.
    dirty_since: Option<Instant>,
}

/// The name of the file in the data directory that records how far the Raft log has been synced.
pub(crate) const FILE: &str = "synced";

/// The size of the file's four `u64` values. The first 8 bytes of their SHA-256 follow them.
const NUMBERS: usize = 4 * 8;
const BYTES: usize = NUMBERS + 8;

/// How long an update to the watermark file may remain unsynced.
pub(super) const MAX_SYNC_DELAY: Duration = Duration::from_secs(1);

// === impl WatermarkFile ===

impl WatermarkFile {
    /// Opens or creates the watermark file in `data_dir`. A short or corrupt file counts as empty.
    pub(super) fn open(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(FILE);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = [0; BYTES];
        let recorded = match file.read_exact_at(&mut bytes, 0) {
            Ok(()) => decode(&bytes).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Watermark::default(),
            Err(error) => return Err(error),
        };
        Ok(Self { file, recorded, dirty_since: None })
    }

    /// Returns the last recorded position up to which the Raft log is durable.
    pub(super) fn recorded(&self) -> Watermark {
        self.recorded
    }

    /// Records in the watermark file that the Raft log is durable up to `watermark`. Does not sync that file.
    pub(super) fn record(&mut self, watermark: Watermark) -> io::Result<()> {
        if watermark != self.recorded {
            self.file.write_all_at(&encode(&watermark), 0)?;
            self.recorded = watermark;
            self.dirty_since.get_or_insert_with(Instant::now);
        }
        Ok(())
    }

    /// Lowers the watermark (the last log index known to be synced) to `last`, and syncs the watermark file. Called
    /// before the entries after `last` are truncated.
    pub(super) fn lower(&mut self, last: Option<u64>) -> io::Result<()> {
        if self.recorded.last > last {
            self.record(Watermark { last, ..self.recorded })?;
            self.sync()?;
        }
        Ok(())
    }

    /// Returns whether an update to the watermark file has remained unsynced for at least `MAX_SYNC_DELAY`.
    pub(super) fn is_overdue(&self) -> bool {
        self.dirty_since.is_some_and(|since| since.elapsed() >= MAX_SYNC_DELAY)
    }

    /// Returns whether the watermark file has unsynced updates.
    pub(super) fn is_dirty(&self) -> bool {
        self.dirty_since.is_some()
    }

    /// Syncs this file, which records how far the Raft log is durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.dirty_since = None;
        self.file.sync_data()
    }
}

fn encode(reach: &Watermark) -> [u8; BYTES] {
    let Vote { leader_id, committed } = reach.vote;
    let numbers = [
        reach.last.map_or(0, |last| last + 1),
        leader_id.term,
        leader_id.node_id.get(),
        u64::from(committed),
    ];
    let mut bytes = [0; BYTES];
    for (place, number) in bytes.as_chunks_mut().0.iter_mut().zip(numbers) {
        *place = number.to_be_bytes();
    }
    let checksum = digest(&SHA256, &bytes[..NUMBERS]);
    bytes[NUMBERS..].copy_from_slice(&checksum.as_ref()[..BYTES - NUMBERS]);
    bytes
}

fn decode(bytes: &[u8; BYTES]) -> Option<Watermark> {
    let mut numbers = bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes);
    let (last, term, voted_for, committed) =
        (numbers.next()?, numbers.next()?, numbers.next()?, numbers.next()?);
    let leader_id = LeaderId::new(term, ControllerId::from(voted_for));
    let reach = Watermark { last: last.checked_sub(1), vote: Vote { leader_id, committed: committed == 1 } };
    (encode(&reach) == *bytes).then_some(reach)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reach(last: Option<u64>, term: u64) -> Watermark {
        Watermark { last, vote: Vote::new_committed(term, ControllerId::from(7)) }
    }

    #[test]
    fn the_watermark_survives_reopening_and_a_corrupt_one_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let mut synced = WatermarkFile::open(dir.path()).unwrap();
        assert_eq!(synced.recorded(), Watermark::default());
        synced.record(reach(Some(0), 3)).unwrap();
        synced.record(reach(Some(41), 3)).unwrap();
        assert!(synced.is_dirty() && !synced.is_overdue());
        assert_eq!(WatermarkFile::open(dir.path()).unwrap().recorded(), reach(Some(41), 3));
        let bytes = encode(&reach(Some(41), 3));
        for position in 0..BYTES {
            let mut damaged = bytes;
            damaged[position] ^= 1;
            std::fs::write(dir.path().join(FILE), damaged).unwrap();
            assert_eq!(
                WatermarkFile::open(dir.path()).unwrap().recorded(),
                Watermark::default(),
                "damaged at {position}"
            );
        }
    }

    #[test]
    fn truncation_lowers_the_watermark_and_never_raises_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut synced = WatermarkFile::open(dir.path()).unwrap();
        synced.record(reach(Some(10), 1)).unwrap();
        synced.lower(Some(14)).unwrap();
        assert_eq!(synced.recorded().last, Some(10));
        synced.lower(Some(4)).unwrap();
        assert_eq!((synced.recorded().last, synced.is_dirty()), (Some(4), false));
    }
}
