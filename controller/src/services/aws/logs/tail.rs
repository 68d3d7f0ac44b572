//! StartLiveTail: polls the log archive every second and streams new events to the client.
//!
//! Events do not arrive in timestamp order, so each poll overlaps the previous one. To avoid duplicates, the session
//! remembers each event that it has sent for as long as a poll could find it again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_stream::stream;
use berth_proto::logs::v1 as pb;
use berth_proto::peer::v1 as peer;
use berth_types::core::error::{ApiError, Exception};
use berth_types::logs::Position;
use berth_validation::logs::tail::TailQuery;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tonic::Status;

use super::position;
use crate::api::error::IntoStatus;
use crate::api::handlers::Shared;

/// The response stream of StartLiveTail.
pub(super) type Tail = BoxStream<'static, Result<pb::StartLiveTailResponseStream, Status>>;

/// The interval between live tail updates. Source: CloudWatch Logs API, `StartLiveTail`: once a second, at most 500
/// events, for three hours.
const PERIOD: Duration = Duration::from_secs(1);
const EVENTS: usize = 500;
const MAX_SESSION_DURATION: Duration = Duration::from_secs(3 * 60 * 60);

/// How far each poll overlaps the previous one. An event whose arrival is delayed by up to this time is still shown.
const OVERLAP_MS: i64 = 10_000;

/// The maximum number of log events that a live tail session reads from each log group in one poll.
const EVENTS_PER_POLL: u32 = 1_000;

/// The events that were already sent and that a later poll could find again. Each entry holds the event's position, its
/// index in `Session::watched`, and its stream name.
#[derive(Default)]
struct SentEvents(BTreeSet<(Position, usize, String)>);

/// The state of one live tail session.
struct Session {
    shared: Arc<Shared>,
    watched: Vec<TailQuery>,
    groups: Vec<String>,
    sent: SentEvents,
    started_ms: i64,
    last_poll_ms: i64,
}

/// Starts a live tail session, which streams the events that are ingested from now on.
pub(super) fn begin(
    shared: Arc<Shared>,
    request: pb::StartLiveTailRequest,
    watched: Vec<TailQuery>,
    groups: Vec<String>,
    slot: impl Send + 'static,
) -> Tail {
    let started_ms = shared.now().unix_ms();
    let id = || Some(format!("{:032x}", shared.parts.entropy.u128()));
    let start = pb::LiveTailSessionStart {
        request_id: id(),
        session_id: id(),
        log_group_identifiers: request.log_group_identifiers,
        log_stream_names: request.log_stream_names,
        log_stream_name_prefixes: request.log_stream_name_prefixes,
        log_event_filter_pattern: request.log_event_filter_pattern,
    };
    let token = shared.parts.shutdown.token().clone();
    let mut session = Session {
        shared,
        watched,
        groups,
        sent: SentEvents::default(),
        started_ms,
        last_poll_ms: started_ms,
    };
    let shown = stream! {
        let _slot = slot;
        yield Ok(pb::StartLiveTailResponseStream { session_start: Some(start), session_update: None });
        let end = Instant::now() + MAX_SESSION_DURATION;
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Cancel-safe: cancelling `tick` consumes no tick.
        while token.run_until_cancelled(ticks.tick()).await.is_some() {
            if Instant::now() >= end {
                let text = "The session reached its limit of three hours. Start a new one.";
                yield Err(ApiError::new(Exception::SessionTimeout, text).into_status());
                return;
            }
            let update = Some(session.poll_archive().await);
            yield Ok(pb::StartLiveTailResponseStream { session_start: None, session_update: update });
        }
    };
    shown.boxed()
}

// === impl Session ===

impl Session {
    async fn poll_archive(&mut self) -> pb::LiveTailSessionUpdate {
        let now_ms = self.shared.now().unix_ms();
        let from_ms = self.last_poll_ms.saturating_sub(OVERLAP_MS);
        let (mut found, mut sampled, mut is_complete) = (Vec::new(), false, true);
        for (part, watched) in self.watched.iter().enumerate() {
            let request = peer::ReadLogEventsRequest {
                from: Some(Position::at(from_ms).to_message()),
                descending: true,
                limit: EVENTS_PER_POLL,
                ..watched.events.clone()
            };
            match self.shared.parts.archive.read(request).await {
                Ok(response) => {
                    sampled |= response.is_partial;
                    let events = response.events.into_iter();
                    found.extend(events.filter_map(|event| Some((part, event.stream, event.event?))));
                }
                Err(error) => {
                    is_complete = false;
                    tracing::debug!(%error, "a live tail cannot read log events");
                }
            }
        }
        // If a read failed, do not advance the start time, so that the next poll covers this time range again.
        if is_complete {
            self.last_poll_ms = now_ms;
        }
        let mut news = self.sent.filter_unsent(found, self.started_ms, from_ms);
        sampled &= !news.is_empty();
        if news.len() > EVENTS {
            sampled = true;
            news.drain(..news.len() - EVENTS);
        }
        pb::LiveTailSessionUpdate {
            session_metadata: Some(pb::LiveTailSessionMetadata { sampled: Some(sampled) }),
            session_results: news
                .into_iter()
                .map(|(part, stream, event)| self.render(part, stream, event))
                .collect(),
        }
    }

    fn render(&self, part: usize, stream: String, event: peer::LogEvent) -> pb::LiveTailSessionLogEvent {
        pb::LiveTailSessionLogEvent {
            log_stream_name: Some(stream),
            log_group_identifier: self.groups.get(part).cloned(),
            timestamp: Some(position(event.key.as_ref()).timestamp_ms),
            message: Some(event.message),
            ingestion_time: Some(event.ingested_at_ms),
        }
    }
}

// === impl SentEvents ===

impl SentEvents {
    /// Returns the events in `found` that were ingested since `since_ms` and not sent yet, in time order. Forgets sent
    /// events before `from_ms`, which no poll will find again.
    fn filter_unsent(
        &mut self,
        found: Vec<(usize, String, peer::LogEvent)>,
        since_ms: i64,
        from_ms: i64,
    ) -> Vec<(usize, String, peer::LogEvent)> {
        self.0 = self.0.split_off(&(Position::at(from_ms), 0, String::new()));
        let key = |(part, stream, event): &(usize, String, peer::LogEvent)| {
            (position(event.key.as_ref()), *part, stream.clone())
        };
        let mut news = found;
        news.retain(|found| found.2.ingested_at_ms >= since_ms && self.0.insert(key(found)));
        news.sort_by_key(key);
        news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(at: i64, ingested_at_ms: i64) -> (usize, String, peer::LogEvent) {
        let key = Some(Position::at(at).to_message());
        (0, "a".to_owned(), peer::LogEvent { key, ingested_at_ms, message: at.to_string() })
    }

    fn texts(news: &[(usize, String, peer::LogEvent)]) -> Vec<&str> {
        news.iter().map(|(_, _, event)| event.message.as_str()).collect()
    }

    #[test]
    fn shows_each_event_once_and_skips_events_from_before_the_session() {
        let mut shown = SentEvents::default();
        let first = shown.filter_unsent(vec![event(30, 100), event(20, 100), event(10, 99)], 100, 0);
        assert_eq!(texts(&first), ["20", "30"]);
        let late = shown.filter_unsent(vec![event(30, 100), event(25, 101), event(20, 100)], 100, 15);
        assert_eq!(texts(&late), ["25"]);
        assert_eq!(shown.0.len(), 3);
        assert!(shown.filter_unsent(Vec::new(), 100, 40).is_empty());
        assert!(shown.0.is_empty(), "what is not found again is forgotten");
    }
}
