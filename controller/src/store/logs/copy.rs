//! Copies the log archive from one disk to another, page by page, in the order in which events arrived.
//!
//! An event is identified by its position, so applying a page twice adds nothing. Before the first page, the source
//! disk learns which Raft membership the copy is for. From then on it rejects writes for older memberships. So if an
//! acknowledged event is not in the pages, it was written when the copying controller was already a voter.

use std::ops::Bound;

use berth_proto::peer::v1 as pb;
use berth_types::logs::Position;
use fjall::Keyspace;
use pb::{CopyLogsCursor as Cursor, LogArchiveMark as Mark, LogCopyProgress as Progress};

use super::disk::{Inner, decode};
use super::{key, read, slices};
use crate::limits::{ARCHIVE_PAGE_BYTES, ARCHIVE_PAGE_STREAMS};

/// A page of streams and events copied from another controller, to be stored on this disk.
pub(super) struct Page {
    /// The id of the controller that the page was copied from.
    pub(super) source: u64,
    pub(super) streams: Vec<pb::CopiedLogStream>,
    /// How far the copying of the log archive has progressed once this page is stored.
    pub(super) progress: Progress,
}

/// Reads the page of the archive that starts at the cursor `from`, or the first page if `from` is `None`. It leaves
/// out what was ingested before `since_ms`.
pub(super) fn page(
    inner: &Inner,
    from: Option<Cursor>,
    since_ms: i64,
) -> Result<pb::CopyLogsResponse, fjall::Error> {
    let mark = Some(inner.mark());
    let mut page = PageBuilder { inner, since_ms, streams: Vec::new(), bytes: 0, scanned: 0 };
    let mut at = from.unwrap_or_default();
    let next = loop {
        let slice = match at.slice {
            0 => None,
            number => match inner.slices.first_from(number) {
                None => break None,
                Some((found, slice)) => {
                    // The slice (arrival-time partition) that the cursor points into has been dropped as the oldest.
                    // Continue at the start of the next slice.
                    if found > number {
                        at = Cursor { slice: found, ..Cursor::default() };
                    }
                    Some(slice)
                }
            },
        };
        if let Some(next) = page.fill(&at, slice.as_ref())? {
            break Some(next);
        }
        at = Cursor { slice: at.slice + 1, ..Cursor::default() };
    };
    Ok(pb::CopyLogsResponse { streams: page.streams, next, mark, failed_writes: None })
}

/// Returns the progress of copying another controller's log archive, after receiving the page `answer`. The source
/// archive counts as complete only if it was already complete when copying began.
pub(super) fn progress(before: Option<&Progress>, response: &pb::CopyLogsResponse) -> Progress {
    let mark = response.mark.unwrap_or_default();
    let mark = match before.and_then(|before| before.mark) {
        None => mark,
        Some(first) => Mark {
            is_whole: first.is_whole && mark.is_whole,
            voters: first.voters.max(mark.voters),
            voters_since: 0,
        },
    };
    Progress { next: response.next.clone(), mark: Some(mark) }
}

struct PageBuilder<'a> {
    inner: &'a Inner,
    since_ms: i64,
    streams: Vec<pb::CopiedLogStream>,
    bytes: usize,
    scanned: usize,
}

// === impl PageBuilder ===

impl PageBuilder<'_> {
    /// Fills the page with the log events of the archive partition `slice`, or with log stream records if `slice` is
    /// `None`. If the page fills up, returns the cursor to resume from.
    fn fill(&mut self, at: &Cursor, slice: Option<&Keyspace>) -> Result<Option<Cursor>, fjall::Error> {
        if slice
            .map(slices::last_ingestion_ms)
            .transpose()?
            .flatten()
            .is_some_and(|last| last < self.since_ms)
        {
            return Ok(None);
        }
        let first = key::stream(at.group_id, &at.stream);
        for found in self.inner.streams.range(first.clone()..) {
            let (key, value) = found.into_inner()?;
            let record: pb::LogStreamRecord = decode(&value)?;
            let group_id = key::group(&key).unwrap_or_default();
            let here = Cursor { slice: at.slice, group_id, stream: record.name.clone(), after: None };
            if self.bytes >= ARCHIVE_PAGE_BYTES || self.scanned >= ARCHIVE_PAGE_STREAMS {
                return Ok(Some(here));
            }
            self.scanned += 1;
            if record.last_ingestion_ms.max(record.created_at_ms).max(record.deleted_at_ms) < self.since_ms {
                continue;
            }
            let Some(slice) = slice else {
                self.bytes += value.len();
                self.streams.push(pb::CopiedLogStream { group_id, record: Some(record), events: Vec::new() });
                continue;
            };
            if (record.first_slice..=record.last_slice).contains(&at.slice) {
                let after = at.after.as_ref().filter(|_| *key == *first).map(Position::from_message);
                let stopped = self.add_events(group_id, record, slice, after)?;
                if let Some(after) = stopped {
                    return Ok(Some(Cursor { after: Some(after.to_message()), ..here }));
                }
            }
        }
        Ok(None)
    }

    /// Adds a stream's events after the position `after` to the page. If the page fills up, returns the position to
    /// resume after.
    fn add_events(
        &mut self,
        group_id: u64,
        record: pb::LogStreamRecord,
        slice: &Keyspace,
        after: Option<Position>,
    ) -> Result<Option<Position>, fjall::Error> {
        let bound = |at| Bound::Excluded(key::event(record.local_number, at));
        let first = after
            .map_or_else(|| Bound::Included(key::event(record.local_number, Position::at(i64::MIN))), bound);
        let (mut events, mut last, mut is_full) = (Vec::new(), after, false);
        for found in slice.range((first, bound(Position::at(i64::MAX)))) {
            if self.bytes >= ARCHIVE_PAGE_BYTES {
                is_full = true;
                break;
            }
            let (key, value) = found.into_inner()?;
            self.bytes += value.len();
            let Some((at, (ingested_at_ms, message))) = key::position(&key).zip(read::split(&value)) else {
                continue;
            };
            last = Some(at);
            if ingested_at_ms >= self.since_ms {
                events.push(pb::LogEvent { key: Some(at.to_message()), ingested_at_ms, message });
            }
        }
        if !events.is_empty() {
            self.streams.push(pb::CopiedLogStream { group_id, record: Some(record), events });
        }
        Ok(last.filter(|_| is_full))
    }
}
