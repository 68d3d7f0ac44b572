//! Validates requests that write and read log streams and events, and computes their page bounds and tokens.

use std::sync::Arc;

use berth_proto::logs::v1 as pb;
use berth_proto::peer::v1 as peer;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Bounds;
use berth_types::core::time::Timestamp;
use berth_types::logs::limits::{
    LOG_BYTES_PER_PUT, LOG_EVENT_OVERHEAD, LOG_EVENTS_PER_PUT, LOG_EVENTS_PER_RESPONSE,
};
use berth_types::logs::pattern::Pattern;
use berth_types::logs::{LogGroup, Position};

use super::{find, page_of};

/// Events may be at most 2 hours in the future and 14 days in the past, and a batch may span at most one day. Source:
/// CloudWatch Logs API, `PutLogEvents`.
const FUTURE_MS: i64 = 2 * 60 * 60 * 1_000;
const PAST_MS: i64 = 14 * DAY_MS;
const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
/// The maximum length of a stream name. Source: CloudWatch Logs API, `logStreamName`.
const STREAM_NAME_LENGTH: usize = 512;
/// The maximum number of stream names in a request. Source: CloudWatch Logs API, `FilterLogEvents.logStreamNames`.
const STREAMS_PER_FILTER: usize = 100;

/// A validated `PutLogEvents` request.
#[derive(Clone, Debug)]
pub struct ValidatedPut {
    pub group: Arc<LogGroup>,
    /// The name of the log stream to write to.
    pub stream: String,
    /// The index range of the accepted events in the request.
    pub accepted: std::ops::Range<usize>,
    /// The events that were rejected as too old, too new or expired, if any.
    pub rejected: Option<pb::RejectedLogEventsInfo>,
}

/// A validated `DescribeLogStreams` request.
#[derive(Clone, Debug)]
pub struct StreamQuery {
    pub group: Arc<LogGroup>,
    /// The prefix of the stream names to list.
    pub prefix: String,
    /// Whether streams are sorted by the time of their last event instead of by name.
    pub by_time: bool,
    pub descending: bool,
    /// The requested page.
    pub bounds: Bounds,
}

/// A validated `GetLogEvents` or `FilterLogEvents` request.
#[derive(Clone, Debug)]
pub struct EventQuery {
    pub group: Arc<LogGroup>,
    /// The query to send to the log store.
    pub events: peer::ReadLogEventsRequest,
    /// The position in the request's forward token, if it had one.
    pub token_position: Option<Position>,
}

/// Returns the error for a log stream that does not exist.
pub fn stream_not_found() -> ApiError {
    ApiError::new(Exception::ResourceNotFound, "The specified log stream does not exist.")
}

/// Validates the group and name of a log stream that is to be created, deleted or written to.
pub fn stream(group: &str, stream: &str, view: &State) -> Result<(Arc<LogGroup>, String), ApiError> {
    let group = find(Some(group), None, view)?;
    check_stream(stream)?;
    Ok((Arc::clone(group), stream.to_owned()))
}

/// Checks that `name` is a valid log stream name.
pub fn check_stream(name: &str) -> Result<(), ApiError> {
    let is_long = name.chars().count() > STREAM_NAME_LENGTH;
    if !name.is_empty() && !is_long && !name.contains([':', '*']) {
        return Ok(());
    }
    let text = format!(
        "1 validation error detected: Value '{name}' at 'logStreamName' failed to satisfy constraint: Member must \
         satisfy regular expression pattern: [^:*]* and have 1 to {STREAM_NAME_LENGTH} characters"
    );
    Err(ApiError::invalid(text))
}

/// Validates a `PutLogEvents` request.
pub fn put(
    request: &pb::PutLogEventsRequest,
    view: &State,
    now: Timestamp,
) -> Result<ValidatedPut, ApiError> {
    let (group, stream) = stream(request.log_group_name(), request.log_stream_name(), view)?;
    let events = &request.log_events;
    if events.is_empty() || events.len() > LOG_EVENTS_PER_PUT {
        let text = format!("Between 1 and {LOG_EVENTS_PER_PUT} log events can be put, not {}.", events.len());
        return Err(ApiError::invalid(text));
    }
    if events.iter().any(|event| event.message().is_empty() || event.timestamp() < 0) {
        return Err(ApiError::invalid("A log event must have a timestamp and a non-empty message."));
    }
    let bytes: usize = events.iter().map(|event| event.message().len() + LOG_EVENT_OVERHEAD).sum();
    if bytes > LOG_BYTES_PER_PUT {
        let text = format!("Upload too large: {bytes} bytes exceeds limit of {LOG_BYTES_PER_PUT}");
        return Err(ApiError::invalid(text));
    }
    if !events.is_sorted_by_key(pb::InputLogEvent::timestamp) {
        let text = "Log events in a single PutLogEvents request must be in chronological order.";
        return Err(ApiError::invalid(text));
    }
    let (first, last) = (events[0].timestamp(), events[events.len() - 1].timestamp());
    if last - first > DAY_MS {
        let text = "The batch of log events in a single PutLogEvents request cannot span more than 24 hours.";
        return Err(ApiError::invalid(text));
    }
    let before = |at: i64| events.partition_point(|event| event.timestamp() < at);
    let expired = group.expired_before(now).map_or(0, |at| before(at.unix_ms()));
    let too_old = before(now.unix_ms() - PAST_MS);
    let too_new = before(now.unix_ms() + FUTURE_MS + 1);
    let index = |at: usize| i32::try_from(at).ok();
    let rejected = pb::RejectedLogEventsInfo {
        too_new_log_event_start_index: index(too_new).filter(|_| too_new < events.len()),
        too_old_log_event_end_index: index(too_old).filter(|_| too_old > 0),
        expired_log_event_end_index: index(expired).filter(|_| expired > 0),
    };
    let begin = expired.max(too_old);
    Ok(ValidatedPut {
        group,
        stream,
        accepted: begin..too_new.max(begin),
        rejected: (rejected != pb::RejectedLogEventsInfo::default()).then_some(rejected),
    })
}

/// Validates a `DescribeLogStreams` request.
pub fn describe(request: &pb::DescribeLogStreamsRequest, view: &State) -> Result<StreamQuery, ApiError> {
    let (name, identifier) = (request.log_group_name.as_deref(), request.log_group_identifier.as_deref());
    let group = Arc::clone(find(name, identifier, view)?);
    let by_time = match request.order_by() {
        "" | "LogStreamName" => false,
        "LastEventTime" => true,
        other => {
            let text = format!("orderBy must be LogStreamName or LastEventTime, is {other}.");
            return Err(ApiError::invalid(text));
        }
    };
    if by_time && request.log_stream_name_prefix.is_some() {
        return Err(ApiError::invalid("Cannot order by LastEventTime with a logStreamNamePrefix."));
    }
    Ok(StreamQuery {
        group,
        prefix: request.log_stream_name_prefix().to_owned(),
        by_time,
        descending: request.descending(),
        bounds: page_of(request.next_token.as_deref(), request.limit)?,
    })
}

/// Validates a `GetLogEvents` request.
pub fn get(request: &pb::GetLogEventsRequest, view: &State, now: Timestamp) -> Result<EventQuery, ApiError> {
    let (name, identifier) = (request.log_group_name.as_deref(), request.log_group_identifier.as_deref());
    let group = Arc::clone(find(name, identifier, view)?);
    check_stream(request.log_stream_name())?;
    let range = (start_position(request.start_time, &group, now), request.end_time.map(Position::at));
    let way = ReadRange::of(request.next_token.as_deref(), !request.start_from_head(), range)?;
    let events = peer::ReadLogEventsRequest {
        group_id: group.id,
        streams: vec![request.log_stream_name().to_owned()],
        stream_prefix: String::new(),
        from: Some(way.from.to_message()),
        until: way.until.map(Position::to_message),
        descending: way.descending,
        limit: limit(request.limit)?,
        filter_pattern: String::new(),
    };
    Ok(EventQuery { group, events, token_position: way.token_position })
}

/// Validates a `FilterLogEvents` request.
pub fn filter(
    request: &pb::FilterLogEventsRequest,
    view: &State,
    now: Timestamp,
) -> Result<EventQuery, ApiError> {
    let (name, identifier) = (request.log_group_name.as_deref(), request.log_group_identifier.as_deref());
    let group = Arc::clone(find(name, identifier, view)?);
    if !request.log_stream_names.is_empty() && request.log_stream_name_prefix.is_some() {
        let text = "logStreamNames and logStreamNamePrefix cannot be given together.";
        return Err(ApiError::invalid(text));
    }
    if request.log_stream_names.len() > STREAMS_PER_FILTER {
        return Err(ApiError::invalid(format!("At most {STREAMS_PER_FILTER} logStreamNames can be given.")));
    }
    request.log_stream_names.iter().try_for_each(|name| check_stream(name))?;
    Pattern::parse(request.filter_pattern()).map_err(|invalid| ApiError::invalid(invalid.to_string()))?;
    // `endTime` is inclusive here, unlike in `GetLogEvents`.
    let until = request.end_time.map(|end| Position::at(end.saturating_add(1)));
    let range = (start_position(request.start_time, &group, now), until);
    let way = ReadRange::of(request.next_token.as_deref(), request.start_from_head == Some(false), range)?;
    let events = peer::ReadLogEventsRequest {
        group_id: group.id,
        streams: request.log_stream_names.clone(),
        stream_prefix: request.log_stream_name_prefix().to_owned(),
        from: Some(way.from.to_message()),
        until: way.until.map(Position::to_message),
        descending: way.descending,
        limit: limit(request.limit)?,
        filter_pattern: request.filter_pattern().to_owned(),
    };
    Ok(EventQuery { group, events, token_position: way.token_position })
}

/// The direction and bounds of a log read.
struct ReadRange {
    from: Position,
    until: Option<Position>,
    descending: bool,
    /// The position in the request's forward token, if it had one.
    token_position: Option<Position>,
}

fn start_position(start_ms: Option<i64>, group: &LogGroup, now: Timestamp) -> Position {
    let kept = group.expired_before(now).map_or(0, Timestamp::unix_ms);
    Position::at(start_ms.unwrap_or(0).max(kept))
}

fn limit(requested: Option<i32>) -> Result<u32, ApiError> {
    let most = u32::try_from(LOG_EVENTS_PER_RESPONSE).unwrap_or(u32::MAX);
    match requested {
        None => Ok(most),
        Some(requested) => u32::try_from(requested)
            .ok()
            .filter(|requested| (1..=most).contains(requested))
            .ok_or_else(|| ApiError::invalid(format!("limit must be between 1 and {most}, is {requested}."))),
    }
}

/// Parses a page token into (descending, position). `f/` selects the events from the position on, and `b/` the events
/// before it.
fn parse_token(token: &str) -> Result<(bool, Position), ApiError> {
    let (descending, rest) = match token.split_at_checked(2) {
        Some(("f/", rest)) => (false, rest),
        Some(("b/", rest)) => (true, rest),
        _ => return Err(invalid_token()),
    };
    Ok((descending, Position::from_text(rest).ok_or_else(invalid_token)?))
}

fn invalid_token() -> ApiError {
    ApiError::invalid("The specified nextToken is invalid.")
}

// === impl ReadRange ===

impl ReadRange {
    /// Returns the direction and bounds of a read. The first page uses the request's values; on later pages the token
    /// sets the direction and narrows the range.
    fn of(
        token: Option<&str>,
        descending: bool,
        (from, until): (Position, Option<Position>),
    ) -> Result<Self, ApiError> {
        let Some(token) = token.filter(|token| !token.is_empty()) else {
            return Ok(Self { from, until, descending, token_position: None });
        };
        let (descending, at) = parse_token(token)?;
        Ok(if descending {
            let until = Some(until.map_or(at, |until| until.min(at)));
            Self { from, until, descending, token_position: None }
        } else {
            Self { from: from.max(at), until, descending, token_position: Some(at) }
        })
    }
}

// === impl EventQuery ===

impl EventQuery {
    /// Returns the `FilterLogEvents` token for the page after the one that ended at `reached`.
    pub fn next_token(&self, reached: Position) -> String {
        if self.events.descending {
            format!("b/{}", reached.to_text())
        } else {
            format!("f/{}", reached.next().to_text())
        }
    }

    /// Returns the forward and backward tokens for a `GetLogEvents` response. `seen` has the positions of its first and
    /// last events. At the end of the stream, the token is the same as the request's.
    pub fn tokens(&self, seen: Option<(Position, Position)>) -> (String, String) {
        let position = |key: &Option<peer::LogEventKey>| key.as_ref().map(Position::from_message);
        let (from, until) = (position(&self.events.from).unwrap_or_default(), position(&self.events.until));
        let (backward, forward) = match seen {
            Some((first, last)) => (first, last.next()),
            None if self.events.descending => {
                let edge = until.unwrap_or(from);
                (edge, edge)
            }
            None => {
                // A client at the end of the log stream must get back the token that it sent. So prefer the position in
                // that token to `from`, which advances as old events expire.
                let edge = self.token_position.unwrap_or(from);
                (edge, edge)
            }
        };
        (format!("f/{}", forward.to_text()), format!("b/{}", backward.to_text()))
    }
}
