//! Records which principal called which action on which resource, including reads.
//!
//! Each combination of principal, action and resource is stored once per period, however often it occurs. A record's
//! position in the log archive is the hash of its combination, so duplicates from several controllers, or from a
//! controller that restarted, collapse into one record.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use berth_proto::peer::v1::LogEvent;
use berth_types::core::arn::fnv128;
use berth_types::logs::Position;

use super::event::{truncated, verdict};
use super::limits::{ALLOWED_PAIRS, NOT_ALLOWED_PAIRS, TEXT_BYTES};
use super::record::{ActionCheck, Verdict};
use super::resource;
use crate::store::audit::{ALLOWED, Activity, DAY, NOT_ALLOWED};

const HOUR: Duration = Duration::from_secs(3_600);

/// The (principal, action, resource) combinations that were already stored in the current period. Allowed and
/// disallowed actions have separate periods.
pub(super) struct Activities {
    allowed: Period,
    not_allowed: Period,
}

/// An audit record to write to the log archive, with its log group and stream.
pub(super) struct Entry {
    pub(super) group: u64,
    pub(super) stream: String,
    pub(super) event: LogEvent,
}

struct Period {
    group: u64,
    length_ms: i64,
    /// The maximum number of records in a period: per principal, and in total.
    limits: (usize, usize),
    start_ms: i64,
    seen: HashMap<String, HashSet<u128>>,
    count: usize,
}

// === impl Activities ===

impl Activities {
    pub(super) fn new() -> Self {
        Self {
            allowed: Period::new(ALLOWED, DAY, ALLOWED_PAIRS),
            not_allowed: Period::new(NOT_ALLOWED, HOUR, NOT_ALLOWED_PAIRS),
        }
    }

    /// Returns the audit record to store for an authorisation check. Returns `None` if the current period already has
    /// the same record, or has reached its limit of records.
    pub(super) fn record(&mut self, principal: &str, check: &ActionCheck, now_ms: i64) -> Option<Entry> {
        let period =
            if check.verdict == Verdict::Allowed { &mut self.allowed } else { &mut self.not_allowed };
        period.record(principal, check, now_ms)
    }
}

// === impl Period ===

impl Period {
    fn new(group: u64, length: Duration, limits: (usize, usize)) -> Self {
        let length_ms = i64::try_from(length.as_millis()).unwrap_or(i64::MAX);
        Self { group, length_ms, limits, start_ms: 0, seen: HashMap::new(), count: 0 }
    }

    fn record(&mut self, principal: &str, check: &ActionCheck, now_ms: i64) -> Option<Entry> {
        let start_ms = now_ms - now_ms.rem_euclid(self.length_ms);
        if start_ms != self.start_ms {
            (self.start_ms, self.count) = (start_ms, 0);
            self.seen.clear();
        }
        let (each, all) = self.limits;
        if !self.seen.contains_key(principal) && self.seen.len() < all {
            self.seen.insert(principal.to_owned(), HashSet::new());
        }
        let seen = self.seen.get_mut(principal)?;
        let (resource, verdict) = (resource::pattern(&check.resource), verdict(check.verdict));
        let mut hash = fnv128([principal, &check.action, &resource, verdict].join("\n").as_bytes());
        if seen.contains(&hash) {
            return None;
        }
        let activity = if seen.len() < each && self.count < all && resource.len() <= TEXT_BYTES {
            self.count += 1;
            let (action, reason) = (check.action.clone(), truncated(&check.reason).to_owned());
            Activity { action, resource, verdict: verdict.to_owned(), reason }
        } else {
            hash = fnv128(principal.as_bytes());
            Activity::default()
        };
        if !seen.insert(hash) {
            return None;
        }
        let at = Position { timestamp_ms: start_ms, order: (hash >> 64) as u64, origin: hash as u64 };
        let message = serde_json::to_string(&activity).ok()?;
        let event = LogEvent { key: Some(at.to_message()), ingested_at_ms: now_ms, message };
        Some(Entry { group: self.group, stream: principal.to_owned(), event })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(resource: &str) -> ActionCheck {
        let (action, resource) = ("ecs:DescribeTasks".to_owned(), format!("arn:aws:ecs:r:1:{resource}"));
        ActionCheck { action, resource, verdict: Verdict::Allowed, reason: String::new() }
    }

    #[test]
    fn a_call_is_stored_once_a_day_under_the_same_key_everywhere() {
        let (mut here, mut there) = (Activities::new(), Activities::new());
        let first = here.record("role/web", &check("task/prod/1"), 1_000).unwrap();
        assert!(here.record("role/web", &check("task/prod/2"), 2_000).is_none());
        assert_eq!(
            there.record("role/web", &check("task/prod/3"), 3_000).unwrap().event.key,
            first.event.key
        );
        assert!(here.record("role/db", &check("task/prod/1"), 4_000).is_some());
        assert!(here.record("role/web", &check("task/prod/1"), 86_400_000).is_some());
    }

    #[test]
    fn a_principal_over_its_limit_is_marked_once_and_leaves_room_for_others() {
        let mut activities = Activities::new();
        let note = |number| activities.record("role/web", &check(&format!("service/prod/{number}")), 1);
        let stored: Vec<_> = (0..5_000).filter_map(note).collect();
        assert_eq!(stored.len(), ALLOWED_PAIRS.0 + 1);
        let last: Activity = serde_json::from_str(&stored[ALLOWED_PAIRS.0].event.message).unwrap();
        assert_eq!(last, Activity::default());
        let other = activities.record("role/db", &check("service/prod/db"), 1).unwrap();
        assert!(other.event.message.contains("service/prod/db"));
    }
}
