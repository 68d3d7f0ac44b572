//! Validates a `LookupEvents` request, and matches audit records against it.

use berth_proto::cloudtrail::v1 as pb;
use berth_proto::peer::v1::LogEvent;
use berth_types::core::error::{ApiError, Exception};
use berth_types::logs::Position;
use serde_json::Value;

/// The maximum page size. Source: CloudTrail API, `MaxResults`.
const PAGE: i32 = 50;
const KEYS: [&str; 8] = [
    "AccessKeyId",
    "EventId",
    "EventName",
    "EventSource",
    "ReadOnly",
    "ResourceName",
    "ResourceType",
    "Username",
];
/// The maximum length of a search term, so that the terms of all attributes fit into one filter pattern.
const TERM_BYTES: usize = 100;
/// The length of the suffix that Secrets Manager appends to a name in an ARN: `-AbCdEf`.
const SECRET_SUFFIX: usize = 7;

/// A validated `LookupEvents` request.
pub(super) struct Query<'a> {
    attributes: &'a [pb::LookupAttribute],
    pub(super) from: Option<Position>,
    /// The exclusive upper bound of the search.
    pub(super) until: Option<Position>,
    pub(super) size: usize,
}

// === impl Query ===

impl<'a> Query<'a> {
    pub(super) fn parse(request: &'a pb::LookupEventsRequest) -> Result<Self, ApiError> {
        let attributes = request.lookup_attributes.as_slice();
        let is_valid =
            |it: &pb::LookupAttribute| KEYS.contains(&it.attribute_key()) && !it.attribute_value().is_empty();
        if attributes.len() > KEYS.len() || !attributes.iter().all(is_valid) {
            let (most, keys) = (KEYS.len(), KEYS.join(", "));
            let text = format!(
                "Specify at most {most} lookup attributes, each with a value and one of the keys {keys}."
            );
            return Err(ApiError::new(Exception::InvalidLookupAttributes, text));
        }
        if request.event_category.as_deref().is_some_and(|category| category != "insight") {
            return Err(ApiError::new(
                Exception::InvalidEventCategory,
                "EventCategory must be insight, or absent.",
            ));
        }
        let size = Some(request.max_results.unwrap_or(PAGE)).filter(|size| (1..=PAGE).contains(size));
        let size = size.and_then(|size| usize::try_from(size).ok()).ok_or_else(|| {
            ApiError::new(Exception::InvalidMaxResults, format!("MaxResults must be between 1 and {PAGE}."))
        })?;
        // Event times are whole seconds, and both ends of the time range are inclusive.
        let (start, end) = (request.start_time.map(|it| it.seconds), request.end_time.map(|it| it.seconds));
        if start.zip(end).is_some_and(|(start, end)| start > end) {
            return Err(ApiError::new(Exception::InvalidTimeRange, "StartTime must not be after EndTime."));
        }
        let invalid = || ApiError::new(Exception::InvalidLookupToken, "The NextToken is not valid.");
        let token = request.next_token.as_deref().map(|token| Position::from_text(token).ok_or_else(invalid));
        let at = |seconds: i64| Position::at(seconds.saturating_mul(1_000));
        let until = end.map(|end| at(end.saturating_add(1))).into_iter().chain(token.transpose()?).min();
        Ok(Self { attributes, from: start.map(at), until, size })
    }

    /// Returns a filter pattern that every matching record satisfies. Each controller uses it to discard most
    /// non-matching records locally.
    pub(super) fn pattern(&self) -> String {
        let term = |attribute: &pb::LookupAttribute| {
            let value = attribute.attribute_value();
            let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_./:@".contains(char);
            let plain = value.split(|char| !is_plain(char)).max_by_key(|part| part.len())?;
            let plain = &plain[..plain.len().min(TERM_BYTES)];
            match attribute.attribute_key() {
                _ if plain.is_empty() => None,
                "ReadOnly" => Some(format!(r#""readOnly\":{plain}""#)),
                _ => Some(format!(r#""{plain}""#)),
            }
        };
        self.attributes.iter().filter_map(term).collect::<Vec<_>>().join(" ")
    }

    /// Converts a stored record to an event, or returns `None` if it does not match all lookup attributes.
    pub(super) fn matching(&self, stored: LogEvent) -> Option<pb::Event> {
        let record: Value = serde_json::from_str(&stored.message).ok()?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let identity = &record["userIdentity"];
        let resources = record["resources"].as_array().into_iter().flatten();
        let resource =
            |it: &Value| pb::Resource { resource_type: text(&it["type"]), resource_name: text(&it["ARN"]) };
        let event = pb::Event {
            event_id: text(&record["eventID"]),
            event_name: text(&record["eventName"]),
            read_only: record["readOnly"].as_bool().map(|is_read_only| is_read_only.to_string()),
            access_key_id: text(&identity["accessKeyId"]),
            event_time: Some(prost_types::Timestamp {
                seconds: stored.key?.timestamp_ms.div_euclid(1_000),
                nanos: 0,
            }),
            event_source: text(&record["eventSource"]),
            // The IAM user name, or else the session name of an assumed role.
            username: text(&identity["userName"])
                .or_else(|| identity["arn"].as_str()?.rsplit('/').next().map(str::to_owned)),
            resources: resources.map(resource).collect(),
            cloud_trail_event: Some(stored.message),
        };
        self.attributes.iter().all(|attribute| has(attribute, &event, &record)).then_some(event)
    }
}

fn has(attribute: &pb::LookupAttribute, event: &pb::Event, record: &Value) -> bool {
    let value = attribute.attribute_value();
    match attribute.attribute_key() {
        "AccessKeyId" => event.access_key_id() == value,
        "EventId" => event.event_id() == value,
        "EventName" => event.event_name() == value,
        "EventSource" => event.event_source() == value,
        "ReadOnly" => event.read_only() == value,
        "ResourceName" => event.resources.iter().any(|resource| is_named(resource.resource_name(), value)),
        "ResourceType" => event.resources.iter().any(|resource| resource.resource_type() == value),
        "Username" => {
            event.username() == value
                || record["userIdentity"]["sessionContext"]["sessionIssuer"]["userName"] == value
                || record["additionalEventData"]["role"] == value
        }
        _ => false,
    }
}

/// Returns whether `name` identifies the ARN. It must equal either the whole ARN, or whole path segments that follow
/// the resource type.
fn is_named(arn: &str, name: &str) -> bool {
    let part = arn.splitn(6, ':').nth(5).unwrap_or_default();
    let bare = part.strip_prefix("secret:").and_then(|_| part.get(..part.len().checked_sub(SECRET_SUFFIX)?));
    let has_segments = |part: &str| {
        let path = part.find(['/', ':']).map_or("", |at| &part[at..]);
        let name = name.trim_start_matches('/').replace(':', "/");
        format!("{}/", path.replace(':', "/")).contains(&format!("/{name}/"))
    };
    arn == name || has_segments(part) || bare.is_some_and(has_segments)
}

#[cfg(test)]
mod tests {
    use berth_types::logs::pattern::Pattern;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_resource_is_found_by_its_arn_or_its_name() {
        let rows = [
            ("ecs:r:1:service/prod/web", &["web", "prod/web", "prod"][..], &["we", "service", "r"][..]),
            ("ecs:r:1:task-definition/web:7", &["web", "web:7"], &["web:8"]),
            ("secretsmanager:r:1:secret:prod/db-AbCdEf", &["prod/db", "prod/db-AbCdEf"], &["prod/d"]),
            ("ssm:r:1:parameter/app/key", &["/app/key"], &["/app/k"]),
        ];
        for (arn, names, others) in rows {
            let arn = format!("arn:aws:{arn}");
            assert!(is_named(&arn, &arn) && names.iter().all(|name| is_named(&arn, name)), "{arn}");
            assert!(!others.iter().any(|name| is_named(&arn, name)), "{arn}");
        }
    }

    proptest! {
        #[test]
        fn the_pattern_never_discards_a_match(name in ".{1,300}", is_read_only: bool) {
            let attribute = |key: &str, value: &str| pb::LookupAttribute {
                attribute_key: Some(key.to_owned()),
                attribute_value: Some(value.to_owned()),
            };
            let mut lookup_attributes = vec![attribute("EventName", &name); 7];
            lookup_attributes.push(attribute("ReadOnly", &is_read_only.to_string()));
            let request = pb::LookupEventsRequest { lookup_attributes, ..Default::default() };
            let query = Query::parse(&request).unwrap();
            let message = serde_json::json!({ "eventName": name, "readOnly": is_read_only }).to_string();
            prop_assert!(Pattern::parse(&query.pattern()).unwrap().matches(&message));
            let stored = LogEvent { key: Some(Default::default()), ingested_at_ms: 0, message };
            prop_assert!(query.matching(stored).is_some());
        }
    }
}
