//! An in-memory cache of the newest log entries.
//!
//! An entry must be readable as soon as it is appended, although it reaches the disk later. Followers and the state
//! machine also nearly always read the newest entries. The cache is contiguous and limited in bytes, except that
//! entries that are not in sled yet are never evicted.

use std::collections::VecDeque;
use std::ops::Range;

use super::footprint::Footprint;
use crate::limits::LOG_TAIL_BYTES;
use crate::{Entry, LogId};

/// The cached newest entries and the bounds of the log, available without disk access.
#[derive(Default)]
pub(super) struct Tail {
    cached: VecDeque<CachedEntry>,
    bytes: usize,
    /// The id of the newest entry, even if it was purged.
    last: Option<LogId>,
    /// The newest purged entry.
    last_purged: Option<LogId>,
    /// The oldest readable index. It is meaningful only once the log has entries.
    first_index: u64,
    footprint: Footprint,
}

struct CachedEntry {
    entry: Entry,
    bytes: usize,
    /// The sequence number of the write that stores this entry in sled.
    write: u64,
}

// === impl Tail ===

impl Tail {
    /// Creates the tail of a freshly opened log, with no cached entries.
    pub(super) fn opened(last: Option<LogId>, last_purged: Option<LogId>, footprint: Footprint) -> Self {
        let first_index = last_purged.map_or(0, |last_purged| last_purged.index + 1);
        Self { last: newest(last, last_purged), last_purged, first_index, footprint, ..Self::default() }
    }

    /// Returns the id of the newest entry, even if it was purged.
    pub(super) fn last(&self) -> Option<LogId> {
        self.last
    }

    /// Returns the id of the newest purged entry.
    pub(super) fn last_purged(&self) -> Option<LogId> {
        self.last_purged
    }

    /// Returns the size estimates of the log's index ranges.
    pub(super) fn footprint(&self) -> &Footprint {
        &self.footprint
    }

    /// Returns the index of the oldest Raft log entry that can be read.
    pub(super) fn first_index(&self) -> u64 {
        self.first_index
    }

    /// Appends an entry. `write` is the sequence number of the write that stores it in sled.
    pub(super) fn push(&mut self, entry: Entry, bytes: usize, write: u64) {
        if self.last.is_none() {
            self.first_index = entry.log_id.index;
        }
        self.last = Some(entry.log_id);
        self.bytes += bytes;
        self.footprint.add(entry.log_id.index, bytes);
        self.cached.push_back(CachedEntry { entry, bytes, write });
    }

    /// Drops the entries from `since` on. `last` is the newest entry that remains.
    pub(super) fn truncate(&mut self, since: u64, last: Option<LogId>) {
        while self.cached.back().is_some_and(|kept| kept.entry.log_id.index >= since) {
            self.bytes -= self.cached.pop_back().map_or(0, |kept| kept.bytes);
        }
        self.last = newest(last, self.last_purged);
        self.footprint.truncate(since);
    }

    /// Drops the log entries up to and including `upto`.
    pub(super) fn purge(&mut self, upto: LogId) {
        self.last_purged = newest(self.last_purged, Some(upto));
        self.last = newest(self.last, self.last_purged);
        self.first_index = self.first_index.max(upto.index + 1);
        self.footprint.purge(upto.index);
        while self.cached.front().is_some_and(|kept| kept.entry.log_id.index <= upto.index) {
            self.pop_front();
        }
    }

    /// Records that all writes up to sequence number `write` are in sled. While the cache is over its size limit,
    /// evicts the oldest entries that those writes stored.
    pub(super) fn written(&mut self, write: u64) {
        while self.bytes > LOG_TAIL_BYTES && self.cached.front().is_some_and(|kept| kept.write <= write) {
            self.pop_front();
        }
    }

    /// Returns the leading part of `range` that must be read from sled, and the cached entries that follow it. Stops
    /// adding cached entries once their total size reaches `bytes_max`.
    pub(super) fn read(&self, range: &Range<u64>, bytes_max: usize) -> (Range<u64>, Vec<(Entry, usize)>) {
        let start = range.start.max(self.first_index);
        let end = range.end.min(self.last.map_or(0, |last| last.index + 1));
        let front = self.cached.front().map_or(end, |kept| kept.entry.log_id.index);
        let below = start..end.min(front).max(start);
        let mut entries = Vec::new();
        let mut total = 0;
        let skipped = usize::try_from(start.saturating_sub(front)).unwrap_or(usize::MAX);
        for kept in self.cached.iter().skip(skipped).take_while(|kept| kept.entry.log_id.index < end) {
            total += kept.bytes;
            entries.push((kept.entry.clone(), kept.bytes));
            if total >= bytes_max {
                break;
            }
        }
        (below, entries)
    }

    /// Returns the log id of the entry at `index`, if that entry is cached.
    pub(super) fn log_id(&self, index: u64) -> Option<LogId> {
        let front = self.cached.front()?.entry.log_id.index;
        let position = usize::try_from(index.checked_sub(front)?).ok()?;
        self.cached.get(position).map(|kept| kept.entry.log_id)
    }

    fn pop_front(&mut self) {
        self.bytes -= self.cached.pop_front().map_or(0, |kept| kept.bytes);
    }
}

/// Returns the log id with the higher index. Terms are ignored, because a purged entry may be ahead of every stored
/// entry, regardless of their terms.
fn newest(one: Option<LogId>, other: Option<LogId>) -> Option<LogId> {
    if other.map(|id| id.index) >= one.map(|id| id.index) { other } else { one }
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::*;
    use crate::ControllerId;

    fn log_id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, ControllerId::from(1)), index)
    }

    fn tail(indexes: Range<u64>, bytes: usize) -> Tail {
        let mut tail = Tail::default();
        for index in indexes {
            tail.push(Entry { log_id: log_id(index), payload: EntryPayload::Blank }, bytes, index);
        }
        tail
    }

    fn indexes(read: &(Range<u64>, Vec<(Entry, usize)>)) -> Vec<u64> {
        read.1.iter().map(|(entry, _bytes)| entry.log_id.index).collect()
    }

    #[test]
    fn unwritten_entries_are_never_evicted() {
        let half = LOG_TAIL_BYTES / 2 + 1;
        let mut tail = tail(0..4, half);
        assert_eq!(indexes(&tail.read(&(0..4), usize::MAX)), [0, 1, 2, 3]);
        tail.written(1);
        let read = tail.read(&(0..4), usize::MAX);
        assert_eq!((read.0.clone(), indexes(&read)), (0..2, vec![2, 3]));
        tail.written(3);
        assert_eq!(indexes(&tail.read(&(0..4), usize::MAX)), [3]);
    }

    #[test]
    fn a_read_is_bounded_and_never_empty() {
        let tail = tail(0..10, 100);
        assert_eq!(indexes(&tail.read(&(2..9), 250)), [2, 3, 4]);
        assert_eq!(indexes(&tail.read(&(2..9), 1)), [2]);
    }

    #[test]
    fn purged_entries_are_gone_and_the_last_stays_known() {
        let mut tail = tail(0..5, 1);
        tail.purge(log_id(2));
        let read = tail.read(&(0..5), usize::MAX);
        assert_eq!((read.0.clone(), indexes(&read)), (3..3, vec![3, 4]));
        tail.purge(log_id(9));
        assert_eq!((tail.last(), tail.last_purged()), (Some(log_id(9)), Some(log_id(9))));
        assert_eq!(tail.read(&(0..20), usize::MAX).1.len(), 0);
    }

    #[test]
    fn truncated_entries_are_replaced() {
        let mut tail = tail(0..5, 1);
        assert_eq!(tail.log_id(2), Some(log_id(2)));
        tail.truncate(3, Some(log_id(2)));
        assert_eq!(tail.last(), Some(log_id(2)));
        tail.push(Entry { log_id: log_id(3), payload: EntryPayload::Blank }, 1, 9);
        assert_eq!(indexes(&tail.read(&(0..5), usize::MAX)), [0, 1, 2, 3]);
    }
}
