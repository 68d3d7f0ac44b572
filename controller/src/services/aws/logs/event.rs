//! The operations on log streams and log events, which read and write the log archive.

use berth_proto::logs::v1 as pb;
use berth_proto::peer::v1 as peer;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Order;
use berth_types::logs::Position;
use berth_validation::logs::event::{EventQuery, StreamQuery, ValidatedPut, stream_not_found};
use tonic::Status;

use super::position;
use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::Shared;

const NANOS_PER_MILLI: u64 = 1_000_000;

// === impl Shared ===

impl Shared {
    /// Returns the archive's record of a log stream, even a deleted one, or an empty record if there is none.
    async fn stream(&self, group_id: u64, name: &str) -> Result<peer::LogStreamRecord, Status> {
        let found = self.parts.archive.streams(group_id, name).await.map_err(Error::from)?;
        let found = found.into_iter().find(|record| record.name == name);
        Ok(found.unwrap_or_else(|| peer::LogStreamRecord { name: name.to_owned(), ..Default::default() }))
    }

    async fn existing_stream(&self, group_id: u64, name: &str) -> Result<peer::LogStreamRecord, Status> {
        let found = self.stream(group_id, name).await?;
        if stream_exists(&found) { Ok(found) } else { Err(stream_not_found().into_status()) }
    }

    /// Writes to a log stream in the archive, and creates the stream if it does not exist.
    pub(crate) async fn archive(&self, request: peer::StoreLogsRequest) -> Result<(), Status> {
        Ok(self.parts.archive.store(request).await.map_err(Error::from)?)
    }

    pub(super) async fn create_stream(&self, group_id: u64, stream: String) -> Result<(), Status> {
        let known = self.stream(group_id, &stream).await?;
        if stream_exists(&known) {
            let text = "The specified log stream already exists";
            return Err(ApiError::new(Exception::ResourceAlreadyExists, text).into_status());
        }
        // Controllers' clocks differ, so make sure that the creation time is later than the stream's last deletion.
        let at_ms = self.now().unix_ms().max(known.deleted_at_ms + 1);
        self.archive(peer::StoreLogsRequest { group_id, stream, at_ms, ..Default::default() }).await
    }

    pub(super) async fn delete_stream(&self, group_id: u64, stream: String) -> Result<(), Status> {
        let known = self.existing_stream(group_id, &stream).await?;
        let at_ms = self.now().unix_ms().max(known.created_at_ms).max(known.last_ingestion_ms);
        self.archive(peer::StoreLogsRequest { group_id, stream, at_ms, deleted: true, ..Default::default() })
            .await
    }

    pub(super) async fn describe_streams(
        &self,
        requested: StreamQuery,
        group_arn: &str,
    ) -> Result<pb::DescribeLogStreamsResponse, Status> {
        let StreamQuery { group, prefix, by_time, descending, bounds } = requested;
        let found = self.parts.archive.streams(group.id, &prefix).await.map_err(Error::from)?;
        let order = if descending { Order::Descending } else { Order::Ascending };
        let page = bounds.paginate(found.into_iter().filter(stream_exists), order, |record| {
            let time = if by_time { record.last_event_ms.unwrap_or(0).max(0) } else { 0 };
            format!("{time:020} {}", record.name)
        });
        let log_streams = page.items.into_iter().map(|record| stream_of(record, group_arn)).collect();
        Ok(pb::DescribeLogStreamsResponse { log_streams, next_token: page.next_token })
    }

    pub(super) async fn put_events(
        &self,
        validated_put: ValidatedPut,
        events: Vec<pb::InputLogEvent>,
    ) -> Result<pb::PutLogEventsResponse, Status> {
        let known = self.existing_stream(validated_put.group.id, &validated_put.stream).await?;
        let at_ms = self.now().unix_ms().max(known.created_at_ms);
        let first = at_ms.unsigned_abs().saturating_mul(NANOS_PER_MILLI);
        let origin = self.parts.entropy.u64();
        let taken = events
            .into_iter()
            .enumerate()
            .skip(validated_put.accepted.start)
            .take(validated_put.accepted.len());
        let events: Vec<_> = taken
            .map(|(index, event)| {
                let order = first.saturating_add(u64::try_from(index).unwrap_or(u64::MAX));
                let at = Position { timestamp_ms: event.timestamp(), order, origin };
                let message = event.message.unwrap_or_default();
                peer::LogEvent { key: Some(at.to_message()), ingested_at_ms: at_ms, message }
            })
            .collect();
        let next_sequence_token = events.last().map(|event| position(event.key.as_ref()).next().to_text());
        if !events.is_empty() {
            let (group_id, stream) = (validated_put.group.id, validated_put.stream);
            self.archive(peer::StoreLogsRequest { group_id, stream, at_ms, events, ..Default::default() })
                .await?;
        }
        Ok(pb::PutLogEventsResponse {
            next_sequence_token,
            rejected_log_events_info: validated_put.rejected,
            ..Default::default()
        })
    }

    pub(super) async fn get_events(
        &self,
        event_query: EventQuery,
    ) -> Result<pb::GetLogEventsResponse, Status> {
        let found = self.parts.archive.read(event_query.events.clone()).await.map_err(Error::from)?;
        let mut events: Vec<_> = found.events.into_iter().filter_map(|found| found.event).collect();
        if event_query.events.descending {
            events.reverse();
        }
        if events.is_empty() {
            let names = &event_query.events.streams;
            self.existing_stream(event_query.group.id, names.first().map_or("", String::as_str)).await?;
        }
        let ends = events.first().zip(events.last());
        let seen = ends.map(|(first, last)| (position(first.key.as_ref()), position(last.key.as_ref())));
        let (forward, backward) = event_query.tokens(seen);
        let event = |event: peer::LogEvent| pb::OutputLogEvent {
            timestamp: Some(position(event.key.as_ref()).timestamp_ms),
            message: Some(event.message),
            ingestion_time: Some(event.ingested_at_ms),
        };
        Ok(pb::GetLogEventsResponse {
            events: events.into_iter().map(event).collect(),
            next_forward_token: Some(forward),
            next_backward_token: Some(backward),
        })
    }

    pub(super) async fn filter_events(
        &self,
        event_query: EventQuery,
    ) -> Result<pb::FilterLogEventsResponse, Status> {
        for name in &event_query.events.streams {
            self.existing_stream(event_query.group.id, name).await?;
        }
        let found = self.parts.archive.read(event_query.events.clone()).await.map_err(Error::from)?;
        let reached = found.reached.filter(|_| found.is_partial).as_ref().map(Position::from_message);
        let event = |found: peer::FoundLogEvent| {
            let event = found.event.unwrap_or_default();
            let at = position(event.key.as_ref());
            pb::FilteredLogEvent {
                log_stream_name: Some(found.stream),
                timestamp: Some(at.timestamp_ms),
                message: Some(event.message),
                ingestion_time: Some(event.ingested_at_ms),
                event_id: Some(at.to_text()),
            }
        };
        Ok(pb::FilterLogEventsResponse {
            events: found.events.into_iter().map(event).collect(),
            searched_log_streams: Vec::new(),
            next_token: reached.map(|at| event_query.next_token(at)),
        })
    }
}

fn stream_exists(record: &peer::LogStreamRecord) -> bool {
    record.created_at_ms > record.deleted_at_ms
}

fn stream_of(record: peer::LogStreamRecord, group_arn: &str) -> pb::LogStream {
    pb::LogStream {
        creation_time: Some(record.created_at_ms),
        first_event_timestamp: record.first_event_ms,
        last_event_timestamp: record.last_event_ms,
        last_ingestion_time: Some(record.last_ingestion_ms).filter(|at| *at > 0),
        upload_sequence_token: None,
        arn: Some(format!("{group_arn}:log-stream:{}", record.name)),
        stored_bytes: i64::try_from(record.stored_bytes).ok(),
        log_stream_name: Some(record.name),
    }
}
