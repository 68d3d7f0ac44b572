//! Estimates the size of ranges of the Raft log. It records one log index per mebibyte, instead of a size for every
//! entry.

use std::collections::VecDeque;

/// The approximate distribution of a log's bytes over its indexes.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// The total bytes ever added, including entries that were truncated or purged since.
    total: u64,
    marks: VecDeque<Mark>,
}

/// The cumulative bytes added to the log up to `index`.
#[derive(Clone, Copy, Debug)]
struct Mark {
    index: u64,
    total: u64,
}

/// The interval, in bytes of Raft log, at which an entry's index is recorded for size estimates. A log of the largest
/// allowed size has a few hundred recorded indexes.
const STEP_BYTES: u64 = 1 << 20;

// === impl Footprint ===

impl Footprint {
    /// Records that an entry, or a part of one, was appended.
    pub(super) fn add(&mut self, index: u64, bytes: usize) {
        self.total += u64::try_from(bytes).unwrap_or(u64::MAX / 2);
        let marked = self.marks.back().map_or(0, |mark| mark.total);
        if self.total - marked >= STEP_BYTES {
            self.marks.push_back(Mark { index, total: self.total });
        }
    }

    /// Records that the log entries from index `since` onwards were deleted. Their bytes still count towards the size
    /// estimate until the log is purged beyond them.
    pub(super) fn truncate(&mut self, since: u64) {
        while self.marks.back().is_some_and(|mark| mark.index >= since) {
            self.marks.pop_back();
        }
    }

    /// Records that the entries up to `upto` were purged.
    pub(super) fn purge(&mut self, upto: u64) {
        // Keep the last recorded index in the purged range, because the sizes of later entries are measured from it.
        while self.marks.get(1).is_some_and(|mark| mark.index <= upto) {
            self.marks.pop_front();
        }
    }

    /// Returns an upper estimate of the size in bytes of the entries after `index`.
    pub(super) fn bytes_after(&self, index: Option<u64>) -> u64 {
        let passed = self.marks.iter().rev().find(|mark| Some(mark.index) <= index);
        self.total - passed.map_or(0, |mark| mark.total)
    }

    /// Returns the index after which the log has at most `bytes`, or `None` if the whole log is already that small.
    pub(super) fn purge_index_for(&self, bytes: u64) -> Option<u64> {
        let start = self.marks.front()?;
        if self.total - start.total <= bytes {
            return None;
        }
        self.marks.iter().find(|mark| self.total - mark.total <= bytes).map(|mark| mark.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: usize = 1 << 20;

    fn footprint() -> Footprint {
        let mut footprint = Footprint::default();
        (0..10).for_each(|index| footprint.add(index, STEP));
        footprint
    }

    #[test]
    fn bytes_are_counted_from_an_index() {
        let footprint = footprint();
        assert_eq!(footprint.bytes_after(None), 10 * STEP_BYTES);
        assert_eq!(footprint.bytes_after(Some(6)), 3 * STEP_BYTES);
        assert_eq!(footprint.bytes_after(Some(9)), 0);
    }

    #[test]
    fn the_purge_index_leaves_at_most_the_given_bytes() {
        let mut footprint = footprint();
        assert_eq!(footprint.purge_index_for(4 * STEP_BYTES), Some(5));
        footprint.purge(5);
        assert_eq!(footprint.purge_index_for(4 * STEP_BYTES), None);
        assert_eq!(footprint.bytes_after(Some(5)), 4 * STEP_BYTES);
    }

    #[test]
    fn small_entries_add_up() {
        let mut footprint = Footprint::default();
        (0..100_000).for_each(|index| footprint.add(index, 100));
        assert_eq!(footprint.bytes_after(None), 10_000_000);
        assert!(footprint.marks.len() < 11);
        let rest = footprint.bytes_after(Some(50_000));
        assert!((5_000_000..=5_000_000 + STEP_BYTES).contains(&rest), "{rest}");
    }

    #[test]
    fn the_size_is_never_underestimated_after_a_truncation() {
        let mut footprint = footprint();
        footprint.truncate(4);
        footprint.add(4, STEP);
        assert!(footprint.bytes_after(Some(3)) >= STEP_BYTES);
    }
}
