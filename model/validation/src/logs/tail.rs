//! Validates `StartLiveTail` requests, which select the events to stream as they arrive.

use std::sync::Arc;

use berth_proto::logs::v1 as pb;
use berth_proto::peer::v1 as peer;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::logs::LogGroup;
use berth_types::logs::pattern::Pattern;

use super::event::check_stream;
use super::find;

/// The maximum numbers of groups, streams and prefixes in a request. Source: CloudWatch Logs API, `StartLiveTail`.
const GROUPS: usize = 10;
const STREAMS: usize = 10;
const PREFIXES: usize = 10;

/// One query of a live tail session. There is one for each log group and stream prefix.
#[derive(Clone, Debug)]
pub struct TailQuery {
    pub group: Arc<LogGroup>,
    /// The query for the group's events, without time bounds.
    pub events: peer::ReadLogEventsRequest,
}

/// Validates a `StartLiveTail` request, and returns the queries to follow.
pub fn start(request: &pb::StartLiveTailRequest, view: &State) -> Result<Vec<TailQuery>, ApiError> {
    let (groups, streams) = (&request.log_group_identifiers, &request.log_stream_names);
    let prefixes = &request.log_stream_name_prefixes;
    let rules = [
        (groups.is_empty() || groups.len() > GROUPS, "Between 1 and 10 logGroupIdentifiers can be given."),
        (streams.len() > STREAMS, "At most 10 logStreamNames can be given."),
        (prefixes.len() > PREFIXES, "At most 10 logStreamNamePrefixes can be given."),
        (
            groups.len() > 1 && !(streams.is_empty() && prefixes.is_empty()),
            "logStreamNames and logStreamNamePrefixes can be given for one log group only.",
        ),
        (
            !streams.is_empty() && !prefixes.is_empty(),
            "logStreamNames and logStreamNamePrefixes cannot be given together.",
        ),
    ];
    if let Some((_, text)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
        return Err(ApiError::invalid(text));
    }
    streams.iter().chain(prefixes).try_for_each(|name| check_stream(name))?;
    let pattern = request.log_event_filter_pattern();
    Pattern::parse(pattern).map_err(|invalid| ApiError::invalid(invalid.to_string()))?;
    let mut watched = Vec::new();
    for identifier in groups {
        let group = find(None, Some(identifier), view)?;
        let everything = [String::new()];
        for prefix in if prefixes.is_empty() { &everything[..] } else { prefixes } {
            let events = peer::ReadLogEventsRequest {
                group_id: group.id,
                streams: streams.clone(),
                stream_prefix: prefix.clone(),
                filter_pattern: pattern.to_owned(),
                ..Default::default()
            };
            watched.push(TailQuery { group: Arc::clone(group), events });
        }
    }
    Ok(watched)
}
