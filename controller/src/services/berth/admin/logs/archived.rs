//! Reads the logs of containers from the log archive, where they outlive the containers, their tasks and their hosts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1::LogChunk;
use berth_proto::ecs::v1 as ecs;
use berth_proto::peer::v1 as peer;
use berth_state::state::{RegionView, State, View};
use berth_types::core::id::{Region, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;
use berth_types::logs::limits::LOG_EVENTS_PER_RESPONSE;
use berth_types::logs::{LogGroup, Position};
use futures::stream::{self, BoxStream, StreamExt as _};
use tonic::Status;

use crate::api::Consensus;
use crate::api::error::Error;
use crate::config::region::{Regions, SelectedRegion};
use crate::limits::ARCHIVE_TAIL;
use crate::store::logs::LogArchive;

/// The polling interval for a log that is followed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of empty polls that end the stream once the task has stopped. An agent ships logs every second.
const FINAL_POLLS: u32 = 6;
/// How far each poll overlaps the previous one, because log events within the same second may arrive out of order.
pub(super) const OVERLAP_MS: i64 = 1_000;
/// The maximum number of events in one read.
const EVENTS_PER_READ: u32 = 1_000;

/// The streams of one group that hold containers' logs, each with its task's id and its container's name.
#[derive(Clone)]
pub(super) struct LogLocation {
    pub(super) group_id: u64,
    pub(super) streams: BTreeMap<String, (String, String)>,
}

/// The archive, and the state that says whether a task has ended.
#[derive(Clone)]
pub(super) struct Archive {
    pub(super) events: Arc<dyn LogArchive>,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) region: Option<Region>,
}

/// The part of a log that the caller requested.
#[derive(Clone, Copy)]
pub(super) struct LogRange {
    pub(super) follow: bool,
    pub(super) tail: Option<u32>,
    pub(super) since: Option<Timestamp>,
    /// Unless the log is followed, reading ends before this time, however fast the log grows.
    pub(super) until: Timestamp,
}

/// Reads logs from the archive in order of time, and polls for new events when following.
struct Reader {
    archive: Archive,
    location: LogLocation,
    range: LogRange,
    from: Position,
    /// The earliest log position from which a poll for new events may re-read.
    floor: Position,
    /// The positions of the sent events that the next poll will read again. They are used to skip duplicates.
    sent: BTreeSet<Position>,
    chunks: VecDeque<LogChunk>,
    empty_polls: u32,
    is_finished: bool,
}

/// Returns the location of a container's log in the archive. Returns `None` if it does not use `awslogs`, or if its log
/// group or stream is unknown.
pub(super) fn locate(
    container: &ecs::ContainerDefinition,
    task: &Task,
    regions: &Regions,
    view: &RegionView,
    whole: &View,
) -> Option<LogLocation> {
    let group_id = group_of(container, regions, view, whole)?.id;
    let name = container.name();
    let stream = match option(container, "awslogs-stream-prefix") {
        Some(prefix) => format!("{prefix}/{name}/{}", task.id),
        None => task.observed.containers.iter().find(|seen| seen.name == name)?.runtime_id.clone(),
    };
    Some(LogLocation { group_id, streams: [(stream, (task.id.to_string(), name.to_owned()))].into() })
}

/// Returns the log group of a container. Returns `None` if it does not use `awslogs`, or if the group does not exist.
pub(super) fn group_of(
    container: &ecs::ContainerDefinition,
    regions: &Regions,
    view: &RegionView,
    whole: &View,
) -> Option<Arc<LogGroup>> {
    let name = option(container, "awslogs-group")?;
    let home: RegionView = match regions.choose(option(container, "awslogs-region").unwrap_or_default()) {
        Some(SelectedRegion(region)) => whole.in_region(region.as_ref()),
        None => Arc::clone(view),
    };
    home.log_group(name).cloned()
}

/// Returns an option of `awslogs`, if the container uses that driver.
pub(in crate::services::berth::admin) fn option<'a>(
    container: &'a ecs::ContainerDefinition,
    name: &str,
) -> Option<&'a str> {
    let log =
        container.log_configuration.as_ref().filter(|log| log.log_driver() == ecs::LogDriver::Awslogs)?;
    log.options.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// Returns a stream of the archived logs at `location`, including future events if `range.follow` is set.
pub(super) fn read(
    archive: Archive,
    location: LogLocation,
    range: LogRange,
) -> BoxStream<'static, Result<LogChunk, Status>> {
    let from = range.since.map_or_else(Position::default, |since| Position::at(since.unix_ms()));
    let reader = Reader {
        archive,
        location,
        range,
        from,
        floor: from,
        sent: BTreeSet::new(),
        chunks: VecDeque::new(),
        empty_polls: 0,
        is_finished: false,
    };
    stream::unfold(reader, |mut reader| async move { reader.next().await.map(|chunk| (chunk, reader)) })
        .boxed()
}

// === impl LogRange ===

impl LogRange {
    /// Returns the part of the range that is not older than `cutoff`.
    pub(super) fn not_before(self, cutoff: Timestamp) -> Self {
        Self { since: self.since.max(Some(cutoff)), ..self }
    }

    fn until(&self) -> Option<Position> {
        (!self.follow).then(|| Position::at(self.until.unix_ms()))
    }
}

// === impl Reader ===

impl Reader {
    async fn next(&mut self) -> Option<Result<LogChunk, Status>> {
        loop {
            if let Some(chunk) = self.chunks.pop_front() {
                return Some(Ok(chunk));
            }
            if self.is_finished {
                return None;
            }
            // Check whether the task has ended before polling its log, so that its last output is not missed.
            let has_ended = self.has_ended();
            let is_partial = match self.poll().await {
                Ok(is_partial) => is_partial,
                Err(status) => {
                    self.is_finished = true;
                    return Some(Err(status));
                }
            };
            if self.chunks.is_empty() && !is_partial {
                self.empty_polls = if has_ended { self.empty_polls + 1 } else { 0 };
                self.is_finished = !self.range.follow || self.empty_polls >= FINAL_POLLS;
                if !self.is_finished {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Fetches the next events. Returns whether more are available right away.
    async fn poll(&mut self) -> Result<bool, Status> {
        if let Some(tail) = self.range.tail.take() {
            let found = self.last(tail.clamp(1, ARCHIVE_TAIL)).await?;
            let first = found.events.first().and_then(|found| found.event.as_ref()?.key.as_ref());
            // Remember where the requested tail of the log begins, so that later reads never return older events.
            self.floor = first.map_or(self.floor, Position::from_message);
            self.enqueue(found);
            if tail == 0 {
                self.chunks.clear();
            }
            self.is_finished = !self.range.follow;
            return Ok(false);
        }
        let found = self.read(None, EVENTS_PER_READ).await?;
        let is_partial = found.is_partial;
        self.enqueue(found);
        Ok(is_partial)
    }

    /// Returns the last `count` events, oldest first.
    async fn last(&self, count: u32) -> Result<peer::ReadLogEventsResponse, Status> {
        let mut last = peer::ReadLogEventsResponse::default();
        let (mut until, mut left) = (Position::at(i64::MAX), usize::try_from(count).unwrap_or(usize::MAX));
        while left > 0 {
            let limit = u32::try_from(left.min(LOG_EVENTS_PER_RESPONSE)).unwrap_or(u32::MAX);
            let found = self.read(Some(until), limit).await?;
            left = left.saturating_sub(found.events.len());
            last.events.extend(found.events);
            match found.reached.filter(|_| found.is_partial) {
                Some(reached) => until = Position::from_message(&reached),
                None => break,
            }
        }
        last.events.reverse();
        Ok(last)
    }

    /// Reads events forward from the current position or, if `before` is given, backward from there.
    async fn read(
        &self,
        before: Option<Position>,
        limit: u32,
    ) -> Result<peer::ReadLogEventsResponse, Status> {
        let request = peer::ReadLogEventsRequest {
            group_id: self.location.group_id,
            streams: self.location.streams.keys().cloned().collect(),
            from: Some(self.from.to_message()),
            until: before.or_else(|| self.range.until()).map(Position::to_message),
            descending: before.is_some(),
            limit,
            ..Default::default()
        };
        Ok(self.archive.events.read(request).await.map_err(Error::from)?)
    }

    fn enqueue(&mut self, found: peer::ReadLogEventsResponse) {
        for (stream, event) in found.events.into_iter().filter_map(|it| Some((it.stream, it.event?))) {
            let at = event.key.as_ref().map(Position::from_message).unwrap_or_default();
            if self.sent.insert(at) {
                self.chunks.push_back(self.chunk(&stream, at, event.message));
            }
        }
        if let Some(last) = self.sent.last().copied() {
            // If more events are available, continue after the last one shown. At the end of the log, go back and read
            // the last second again.
            let again = Position::at(last.timestamp_ms - OVERLAP_MS);
            self.from = if found.is_partial { last.next() } else { self.floor.max(again) };
            self.sent = self.sent.split_off(&again);
        }
    }

    fn chunk(&self, stream: &str, at: Position, message: String) -> LogChunk {
        let (task_id, container) = self.location.streams.get(stream).cloned().unwrap_or_default();
        let mut bytes = message.into_bytes();
        bytes.push(b'\n');
        LogChunk {
            task_id,
            container,
            time: Some(Timestamp::from_unix_ms(at.timestamp_ms).to_message()),
            bytes,
            ..LogChunk::default()
        }
    }

    fn has_ended(&self) -> bool {
        let view = self.archive.consensus.view().in_region(self.archive.region.as_ref());
        let mut ids = self.location.streams.values().filter_map(|(task, _)| task.parse::<TaskId>().ok());
        !self.range.follow || ids.all(|id| State::task(&view, id).is_none_or(|task| task.is_stopped()))
    }
}
