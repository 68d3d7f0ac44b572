//! The `WatchEvents` handler: streams the existing history and then, if requested, new events.
//!
//! A stream stores the last revision that it has sent, and reads later entries from the newest view. The history is
//! ordered by revision and views contain only whole revisions, so no event is duplicated or skipped. No view or queue
//! is held for a slow client: it catches up later. If the history drops entries before they are sent, the stream ends
//! with an error.

use async_stream::try_stream;
use berth_proto::admin::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::{HistoryEntry, State};
use berth_types::core::id::{ClusterName, Region, Revision};
use berth_types::core::limits::HISTORY_ENTRIES;
use berth_types::core::time::Timestamp;
use futures::StreamExt;
use tonic::Status;

use super::Stream;
use crate::api::error::{IntoStatus, lagged};
use crate::api::handlers::{ScopedRequest as _, Shared, note_cluster};
use crate::limits::EVENTS_PER_BATCH;

/// The criteria that select the events of a stream.
struct Filter {
    cluster: Option<ClusterName>,
    service: Option<String>,
    since: Option<Timestamp>,
}

/// The last revision whose events a stream has sent.
#[derive(Default)]
struct Cursor(Revision);

/// Opens a stream of events.
pub(super) async fn watch(
    shared: &Shared,
    region: Option<Region>,
    request: pb::WatchEventsRequest,
) -> Result<Stream<pb::Event>, Status> {
    note_cluster(request.cluster());
    let slot = shared.load.open_stream()?;
    let view = shared.linearized_view(region.as_ref()).await?;
    let (filter, until) = (Filter::new(&request, &view, shared.now())?, view.revision());
    drop(view);
    shared.wait_for_revision(until).await?;
    let mut views = shared.parts.consensus.views();
    let stream = try_stream! {
        // Hold the permit, so that this stream counts against the limit on open streams until the client disconnects.
        let _slot = slot;
        let mut reported = Cursor::default();
        while request.follow || reported.0 < until {
            let view = views.latest().in_region(region.as_ref());
            let batch = reported.next(&view, &filter)?;
            drop(view);
            match batch {
                Some(events) => for event in events { yield event },
                None if views.changed().await.is_err() => break,
                None => {}
            }
        }
    };
    Ok(stream.boxed())
}

// === impl Cursor ===

impl Cursor {
    /// Returns the next batch of events, never splitting those of one revision. Returns `None` if the state has no
    /// newer revision.
    fn next(&mut self, view: &State, filter: &Filter) -> Result<Option<Vec<pb::Event>>, Status> {
        if self.0 >= view.revision() {
            return Ok(None);
        }
        self.check_complete(view)?;
        let new: Vec<&HistoryEntry> =
            view.history().rev().take_while(|entry| entry.revision > self.0).collect();
        let mut events = Vec::new();
        let mut entries = new.into_iter().rev().peekable();
        while let Some(entry) = entries.next() {
            if filter.matches(entry) {
                events.push(event(entry));
            }
            let ends_revision = entries.peek().is_none_or(|next| next.revision > entry.revision);
            if ends_revision && events.len() >= EVENTS_PER_BATCH {
                self.0 = entry.revision;
                return Ok(Some(events));
            }
        }
        self.0 = view.revision();
        Ok(Some(events))
    }

    /// Returns an error if events may have been dropped from the event history before this stream sent them. That is
    /// possible if the history is full and its oldest event is newer than the last revision sent.
    fn check_complete(&self, view: &State) -> Result<(), Status> {
        let begins_later = view.history().next().is_some_and(|oldest| oldest.revision > self.0);
        if self.0 > 0 && begins_later && view.history().count() >= HISTORY_ENTRIES {
            return Err(lagged());
        }
        Ok(())
    }
}

// === impl Filter ===

impl Filter {
    fn new(request: &pb::WatchEventsRequest, view: &State, now: Timestamp) -> Result<Self, Status> {
        let named = Some(request.cluster.as_str()).filter(|cluster| !cluster.is_empty());
        let cluster = named.map(|named| name::cluster(Some(named), view)).transpose();
        let since = request
            .since_seconds
            .map(|seconds| Timestamp::from_unix_ms(now.unix_ms().saturating_sub(i64::from(seconds) * 1_000)));
        Ok(Self {
            cluster: cluster.map_err(IntoStatus::into_status)?,
            service: Some(request.service.clone()).filter(|service| !service.is_empty()),
            since,
        })
    }

    fn matches(&self, entry: &HistoryEntry) -> bool {
        let of_service =
            |service: &String| entry.service.as_ref().is_some_and(|name| name.as_str() == service);
        self.cluster.as_ref().is_none_or(|cluster| entry.cluster == *cluster)
            && self.service.as_ref().is_none_or(of_service)
            && self.since.is_none_or(|since| entry.at > since)
    }
}

fn event(entry: &HistoryEntry) -> pb::Event {
    pb::Event {
        time: Some(entry.at.to_message()),
        revision: entry.revision,
        cluster: entry.cluster.to_string(),
        resource_kind: entry.kind.clone(),
        resource_id: entry.id.clone(),
        message: reworded(&entry.message),
        service: entry.service.as_ref().map(ToString::to_string).unwrap_or_default(),
    }
}

/// Rewords a stored history message for display. The stored wording cannot be changed, because `apply` must store
/// identical text on controllers of every version.
fn reworded(message: &str) -> String {
    const PHRASES: [(&str, &str); 3] = [
        (" is to stop: ", " is stopping: "),
        (" waits for a place", " is queued for capacity"),
        (" has no agent for now: it ended in order", " is disconnected: its agent shut down"),
    ];
    let found = PHRASES.into_iter().find(|(stored, _)| message.contains(stored));
    found.map_or_else(|| message.to_owned(), |(stored, shown)| message.replacen(stored, shown, 1))
}

#[cfg(test)]
mod tests {
    use super::reworded;

    #[test]
    fn stored_messages_are_shown_in_standard_terms() {
        assert_eq!(
            reworded("task 1 is to stop: it waits for a place"),
            "task 1 is stopping: it waits for a place"
        );
        assert_eq!(reworded("task 1 of job:1 waits for a place"), "task 1 of job:1 is queued for capacity");
        assert_eq!(reworded("task 1 is RUNNING on 2"), "task 1 is RUNNING on 2");
    }
}
