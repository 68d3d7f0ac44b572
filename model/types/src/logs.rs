//! CloudWatch Logs: log groups, and the position of an event in a log.
//!
//! Log groups are few, and are part of the replicated state. Streams and events are many, and are stored on the
//! controllers' disks instead. They are keyed by the group's id, so a group that is recreated with the same name starts
//! empty.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::logs::v1 as pb;
use berth_proto::peer::v1 as peer;
use serde::{Deserialize, Serialize};

use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod limits;
pub mod metric_filter;
pub mod pattern;

/// The valid retention periods of a log group, in days. Source: CloudWatch Logs API, `PutRetentionPolicy`.
pub const RETENTION_DAYS: [u32; 22] =
    [1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922, 3288, 3653];

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The resource policies of a region, by name, or by the ARN of their log group. They are stored and have no effect.
pub type Policies = NameMap<Arc<ResourcePolicy>>;

/// A CloudWatch Logs resource policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourcePolicy {
    /// The policy text, exactly as it was submitted.
    pub document: String,
    pub updated_at: Timestamp,
    /// Starts at 1 and is incremented on every change. Also serves as the revision id of a log group's policy.
    pub generation: Generation,
}

/// A command that creates, replaces or deletes a resource policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPolicy {
    /// The policy's name, or the ARN of its log group. See [`Policies`].
    pub key: String,
    /// The generation of the policy being replaced, or 0 for a new policy.
    pub seen: Generation,
    /// The new policy. `None` deletes the policy.
    pub policy: Option<ResourcePolicy>,
}

/// A CloudWatch Logs log group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogGroup {
    pub name: String,
    /// The random id under which the group's streams are stored. A group that is recreated with the same name gets a
    /// different id.
    pub id: u64,
    pub created_at: Timestamp,
    /// How long events are retained. `None` means for ever.
    pub retention_days: Option<u32>,
    pub tags: BTreeMap<String, String>,
    /// The KMS key id given at creation. It is only echoed in responses: events are stored unencrypted on the
    /// controllers' disks.
    pub key_id: String,
    /// The log group class, such as `STANDARD`. It is only echoed in responses.
    pub class: String,
    /// Whether deletion protection is enabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_protected: bool,
    /// The group's metric filters, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metric_filters: BTreeMap<String, Wire<pb::MetricFilter>>,
    /// Starts at 1 and is incremented on every change.
    pub generation: Generation,
}

/// The sort key and identity of a log event. Two events with the same position in the same stream are duplicates of one
/// event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The event's timestamp, in Unix milliseconds.
    pub timestamp_ms: i64,
    /// Orders events that have the same timestamp.
    pub order: u64,
    /// Distinguishes log events that have the same timestamp and the same `order` field.
    pub origin: u64,
}

/// Field widths in the text form of a [`Position`]: 16 digits for the timestamp, and 20 each for `order` and `origin`.
const TIME_DIGITS: usize = 16;
const NUMBER_DIGITS: usize = 20;

// === impl LogGroup ===

impl LogGroup {
    /// Creates a log group that retains its events for ever.
    pub fn new(name: String, id: u64, now: Timestamp) -> Self {
        Self {
            name,
            id,
            created_at: now,
            retention_days: None,
            tags: BTreeMap::new(),
            key_id: String::new(),
            class: "STANDARD".to_owned(),
            is_protected: false,
            metric_filters: BTreeMap::new(),
            generation: 1,
        }
    }

    /// Returns the time before which events have expired, or `None` if the group has no retention period.
    pub fn expired_before(&self, now: Timestamp) -> Option<Timestamp> {
        let days = self.retention_days?;
        let kept_ms = i64::try_from((DAY * days).as_millis()).unwrap_or(i64::MAX);
        Some(Timestamp::from_unix_ms(now.unix_ms().saturating_sub(kept_ms)))
    }
}

// === impl Position ===

impl Position {
    /// Returns the first position with this timestamp.
    pub const fn at(timestamp_ms: i64) -> Self {
        Self { timestamp_ms, order: 0, origin: 0 }
    }

    /// Returns the smallest log position after this one.
    pub const fn next(self) -> Self {
        let Self { timestamp_ms, order, origin } = self;
        match (origin.checked_add(1), order.checked_add(1)) {
            (Some(origin), _) => Self { timestamp_ms, order, origin },
            (None, Some(order)) => Self { timestamp_ms, order, origin: 0 },
            (None, None) => Self::at(timestamp_ms.saturating_add(1)),
        }
    }

    /// Converts the position to the protobuf message that controllers exchange.
    pub const fn to_message(self) -> peer::LogEventKey {
        peer::LogEventKey { timestamp_ms: self.timestamp_ms, order: self.order, origin: self.origin }
    }

    /// Converts a protobuf message to a position. The inverse of [`Self::to_message`].
    pub const fn from_message(message: &peer::LogEventKey) -> Self {
        Self { timestamp_ms: message.timestamp_ms, order: message.order, origin: message.origin }
    }

    /// Formats the position as 56 digits, the length of an event id in AWS.
    pub fn to_text(self) -> String {
        let Self { timestamp_ms, order, origin } = self;
        format!("{:0TIME_DIGITS$}{order:0NUMBER_DIGITS$}{origin:0NUMBER_DIGITS$}", timestamp_ms.max(0))
    }

    /// Parses the output of [`Self::to_text`]. Returns `None` for any other text.
    pub fn from_text(text: &str) -> Option<Self> {
        let is_ours =
            text.len() == TIME_DIGITS + 2 * NUMBER_DIGITS && text.bytes().all(|it| it.is_ascii_digit());
        if !is_ours {
            return None;
        }
        let (time, numbers) = text.split_at(TIME_DIGITS);
        let (order, origin) = numbers.split_at(NUMBER_DIGITS);
        Some(Self {
            timestamp_ms: time.parse().ok()?,
            order: order.parse().ok()?,
            origin: origin.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_round_trips_through_text_and_keeps_its_order() {
        let last = Position { timestamp_ms: 1_700_000_000_000, order: u64::MAX, origin: u64::MAX };
        let positions =
            [Position::default(), Position::at(5), Position { order: 7, origin: 9, ..Position::at(5) }, last];
        let texts: Vec<String> = positions.iter().map(|position| position.to_text()).collect();
        assert!(texts.is_sorted(), "{texts:?}");
        for (position, text) in positions.iter().zip(&texts) {
            assert_eq!(text.len(), 56);
            assert_eq!(Position::from_text(text), Some(*position));
        }
        assert_eq!(last.next(), Position::at(1_700_000_000_001));
        assert!(positions.iter().all(|position| position.next() > *position));
        assert_eq!(Position::from_text("12"), None);
    }

    #[test]
    fn events_of_a_group_without_retention_never_expire() {
        let now = Timestamp::from_unix_ms(200_000_000);
        let group = LogGroup::new("g".into(), 1, now);
        assert_eq!(group.expired_before(now), None);
        let day = LogGroup { retention_days: Some(1), ..group };
        assert_eq!(day.expired_before(now), Some(Timestamp::from_unix_ms(113_600_000)));
    }
}
