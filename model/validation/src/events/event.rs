//! Validates PutEvents and TestEventPattern requests.

use berth_proto::events::v1 as pb;
use berth_state::events::view;
use berth_state::state::State;
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;
use berth_types::events::Command;
use berth_types::events::event::Event;
use berth_types::events::inbox::CustomEvent;
use berth_types::events::limits::{BATCH_BYTES, ENTRIES, EVENT_BYTES, MATCH_STEPS};
use berth_types::events::pattern::{Fields, Pattern};
use serde_json::Value;

use super::invalid;
use crate::{Admission, MaybeAccepted};

/// The Unix time of the last second of the year 9999. Later times cannot be formatted as RFC 3339.
const LAST_SECOND: i64 = 253_402_300_799;

/// Validates PutEvents. Events for a bus on which no rule could be triggered are not stored.
pub fn put(
    request: &pb::PutEventsRequest,
    region: &State,
    admission: &mut Admission,
) -> MaybeAccepted<pb::PutEventsResponse> {
    if !(1..=ENTRIES).contains(&request.entries.len()) {
        return Err(invalid(format!("Entries must have 1 to {ENTRIES} elements.")));
    }
    let (mut entries, mut events) = (Vec::new(), Vec::new());
    for entry in &request.entries {
        let id = admission.ids.number();
        entries.push(match compose(entry, id, region, admission.now) {
            Ok(event) => {
                events.push(event);
                pb::PutEventsResultEntry { event_id: Some(uuid(id)), ..Default::default() }
            }
            Err((code, message)) => pb::PutEventsResultEntry {
                event_id: None,
                error_code: Some(code.to_owned()),
                error_message: Some(message),
            },
        });
    }
    if events.iter().map(|event| event.text.len()).sum::<usize>() > BATCH_BYTES {
        return Err(invalid(format!("The total size of the entries exceeds {BATCH_BYTES} bytes.")));
    }
    let failed_entry_count = i32::try_from(entries.len() - events.len()).ok();
    events.retain(|event| region.events.rules_of(&event.bus).any(|rule| rule.is_listening()));
    let command = (!events.is_empty()).then(|| Command::PutEvents(events).into());
    Ok((pb::PutEventsResponse { failed_entry_count, entries }, command))
}

/// Returns the result of TestEventPattern.
pub fn test(
    request: &pb::TestEventPatternRequest,
    _: &State,
) -> Result<pb::TestEventPatternResponse, ApiError> {
    let pattern = parse_pattern(request.event_pattern())?;
    if request.event().len() > EVENT_BYTES {
        return Err(invalid(format!("An event can have at most {EVENT_BYTES} bytes.")));
    }
    let event = serde_json::from_str(request.event()).ok().filter(Value::is_object);
    let event = event.ok_or_else(|| invalid("Parameter Event is not valid: it must be a JSON object."))?;
    let result = pattern.matches(&Fields::of(&event));
    let result =
        result.ok_or_else(|| invalid(format!("Matching this event takes more than {MATCH_STEPS} steps.")))?;
    Ok(pb::TestEventPatternResponse { result: Some(result) })
}

pub(super) fn parse_pattern(text: &str) -> Result<Pattern, ApiError> {
    Pattern::parse(text).map_err(|error| {
        ApiError::new(Exception::InvalidEventPattern, format!("Event pattern is not valid. Reason: {error}."))
    })
}

/// Builds the event for one PutEvents entry, or returns the entry's error code and message.
fn compose(
    entry: &pb::PutEventsRequestEntry,
    id: u128,
    region: &State,
    now: Timestamp,
) -> Result<CustomEvent, (&'static str, String)> {
    let (source, detail_type, detail) = (entry.source(), entry.detail_type(), entry.detail());
    for (name, value) in [("Source", source), ("DetailType", detail_type), ("Detail", detail)] {
        if value.is_empty() {
            return Err((
                "InvalidArgument",
                format!("Parameter {name} is not valid. Reason: {name} is a required argument."),
            ));
        }
    }
    if source.starts_with("aws.") || source == "berth" {
        return Err(("NotAuthorizedForSourceException", "Not authorized for the source.".to_owned()));
    }
    if entry.time.is_some_and(|time| !(0..=LAST_SECOND).contains(&time.seconds)) {
        return Err(("InvalidArgument", "Time must be between the years 1970 and 9999.".to_owned()));
    }
    let bus = view::bus(entry.event_bus_name(), region)
        .map_err(|error| ("ResourceNotFoundException", error.message))?;
    let time = entry.time.as_ref().map_or(now, Timestamp::from_message);
    let text =
        Event { id, source, detail_type, time, resources: &entry.resources, detail }.to_json(region.scope());
    if text.len() > EVENT_BYTES {
        return Err(("InvalidArgument", format!("An event can have at most {EVENT_BYTES} bytes.")));
    }
    // Parse the whole event too: it is nested one level deeper than its detail, and the JSON parser's depth is limited.
    let is_object = |text: &str| serde_json::from_str::<Value>(text).is_ok_and(|value| value.is_object());
    if !is_object(detail) || !is_object(&text) {
        return Err(("MalformedDetail", "Detail is malformed.".to_owned()));
    }
    Ok(CustomEvent { bus: bus.to_owned(), text: text.into(), is_forwarded: false, hops: 0 })
}
