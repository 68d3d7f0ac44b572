//! Merges the log archive responses of several controllers, each of which may lack data that another has.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use berth_proto::peer::v1 as pb;
use berth_types::core::limits::LOG_BYTES_PER_RESPONSE;
use berth_types::logs::Position;

/// Merges the events that a majority of the controllers returned, and removes duplicates.
pub(super) fn events(
    request: &pb::ReadLogEventsRequest,
    responses: Vec<pb::ReadLogEventsResponse>,
) -> pb::ReadLogEventsResponse {
    let compare = |a: &Position, b: &Position| if request.descending { b.cmp(a) } else { a.cmp(b) };
    // Cut the result at the earliest position where a partial response ended: that controller's later events are
    // unknown.
    let stopped = responses
        .iter()
        .filter(|response| response.is_partial)
        .filter_map(|response| response.reached.as_ref());
    let mut reached = stopped.map(Position::from_message).min_by(compare);
    let mut deleted: BTreeMap<String, i64> = BTreeMap::new();
    for gone in responses.iter().flat_map(|response| &response.deleted) {
        let at = deleted.entry(gone.stream.clone()).or_default();
        *at = gone.deleted_at_ms.max(*at);
    }
    let mut found: Vec<(Position, pb::FoundLogEvent)> = Vec::new();
    for event in responses.into_iter().flat_map(|response| response.events) {
        let Some(inner) = &event.event else { continue };
        let at = inner.key.as_ref().map(Position::from_message).unwrap_or_default();
        let is_known = reached.as_ref().is_none_or(|reached| compare(&at, reached) != Ordering::Greater);
        if is_known && deleted.get(&event.stream).is_none_or(|deleted| inner.ingested_at_ms > *deleted) {
            found.push((at, event));
        }
    }
    found.sort_by(|(a, one), (b, other)| compare(a, b).then_with(|| one.stream.cmp(&other.stream)));
    found.dedup_by(|(a, one), (b, other)| a == b && one.stream == other.stream);
    let mut is_partial = reached.is_some();
    let kept = count_that_fit(&found, request.limit);
    if kept < found.len() {
        found.truncate(kept);
        reached = found.last().map(|(at, _)| *at);
        is_partial = true;
    }
    pb::ReadLogEventsResponse {
        events: found.into_iter().map(|(_, event)| event).collect(),
        is_partial,
        reached: reached.map(Position::to_message),
        deleted: Vec::new(),
        mark: None,
    }
}

/// Returns how many of the `found` events fit in one response. The first event is exempt from the byte limit.
fn count_that_fit(found: &[(Position, pb::FoundLogEvent)], limit: u32) -> usize {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let mut bytes = 0;
    let fits = found.iter().take(limit).take_while(|(_, event)| {
        let is_first = bytes == 0;
        bytes += event.event.as_ref().map_or(0, |event| event.message.len());
        is_first || bytes <= LOG_BYTES_PER_RESPONSE
    });
    fits.count()
}

/// Merges the stream lists of several controllers into one record per stream, including deleted streams.
pub(super) fn streams(lists: Vec<Vec<pb::LogStreamRecord>>) -> Vec<pb::LogStreamRecord> {
    let mut by_name: BTreeMap<String, pb::LogStreamRecord> = BTreeMap::new();
    for record in lists.into_iter().flatten() {
        match by_name.get_mut(&record.name) {
            Some(known) => join(known, &record),
            None => {
                by_name.insert(record.name.clone(), record);
            }
        }
    }
    by_name.into_values().collect()
}

/// Returns the largest reported size of each log group, because a controller that was down lacks some events. Returns
/// `None` if no controller has measured the groups yet.
pub(super) fn sizes(responses: Vec<pb::MeasureLogGroupsResponse>) -> Option<Vec<u64>> {
    let known = responses.into_iter().map(|response| response.bytes).filter(|bytes| !bytes.is_empty());
    known.reduce(|most, other| most.into_iter().zip(other).map(|(a, b)| a.max(b)).collect())
}

fn join(known: &mut pb::LogStreamRecord, other: &pb::LogStreamRecord) {
    let deleted_at_ms = known.deleted_at_ms.max(other.deleted_at_ms);
    // A log stream record that was created before the latest deletion is stale: it comes from a controller that missed
    // the deletion.
    let is_of_now = |record: &pb::LogStreamRecord| record.created_at_ms > deleted_at_ms;
    match (is_of_now(known), is_of_now(other)) {
        (true, true) => {
            known.created_at_ms = known.created_at_ms.min(other.created_at_ms);
            known.first_event_ms = min_present(known.first_event_ms, other.first_event_ms);
            known.last_event_ms = known.last_event_ms.max(other.last_event_ms);
            known.last_ingestion_ms = known.last_ingestion_ms.max(other.last_ingestion_ms);
            known.stored_bytes = known.stored_bytes.max(other.stored_bytes);
            if known.writer.is_empty() {
                known.writer.clone_from(&other.writer);
            }
        }
        (false, true) => *known = other.clone(),
        (true | false, false) => {}
    }
    known.deleted_at_ms = deleted_at_ms;
}

fn min_present(a: Option<i64>, b: Option<i64>) -> Option<i64> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (one, other) => one.or(other),
    }
}
