//! Alarm mute rules: time windows in which the actions of alarms do not run.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Tables;
use crate::core::arn::Scope;
use crate::core::schedule::Schedule;
use crate::core::time::Timestamp;

/// A rule that mutes a list of alarms on a schedule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MuteRule {
    /// The name, which is unique in the region.
    pub name: String,
    pub description: String,
    /// The schedule on which mute windows start: `cron(...)` or `at(...)`.
    pub expression: String,
    /// The name of the schedule's time zone; empty for UTC.
    pub timezone: String,
    /// The length of each mute window, as the ISO 8601 duration that the caller submitted.
    pub duration: String,
    /// The names of the alarms to mute.
    pub alarms: Vec<String>,
    /// The time at which the rule takes effect; `None` for immediately.
    pub start: Option<Timestamp>,
    /// The time at which the rule expires; `None` for never.
    pub end: Option<Timestamp>,
    /// When the rule was created or last updated.
    pub updated_at: Timestamp,
    pub tags: BTreeMap<String, String>,
}

/// The status of a mute rule at a given time. Source: CloudWatch API, `AlarmMuteRuleStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MuteStatus {
    /// The rule is waiting for its next mute window.
    Scheduled,
    /// The rule is muting its alarms.
    Active,
    /// The rule has no further mute windows.
    Expired,
}

// === impl MuteRule ===

impl MuteRule {
    pub fn arn(&self, scope: &Scope) -> String {
        scope.alarm_mute_rule(&self.name)
    }

    /// Returns whether the rule has a one-time schedule, `at(...)`.
    pub fn is_one_time(&self) -> bool {
        self.expression.trim_start().starts_with("at")
    }

    /// Returns the rule's status at `now`.
    pub fn status(&self, now: Timestamp) -> MuteStatus {
        let schedule = Schedule::parse_mute(&self.expression, &self.timezone);
        let (Ok(schedule), Some(length)) = (schedule, parse_duration(&self.duration)) else {
            return MuteStatus::Expired;
        };
        if self.end.is_some_and(|end| now >= end) {
            return MuteStatus::Expired;
        }
        // A mute window that started less than `length` ago is still open.
        let next = schedule.next(now.minus(length), Timestamp::default());
        match next {
            None => MuteStatus::Expired,
            Some(begun) if begun <= now && self.start.is_none_or(|start| now >= start) => MuteStatus::Active,
            Some(_) => MuteStatus::Scheduled,
        }
    }
}

// === impl MuteStatus ===

impl MuteStatus {
    /// Returns the status as the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Scheduled => "SCHEDULED",
            Self::Active => "ACTIVE",
            Self::Expired => "EXPIRED",
        }
    }
}

// === impl Tables ===

impl Tables {
    /// Returns all mute rules, ordered by name.
    pub fn mutes(&self) -> impl Iterator<Item = &MuteRule> {
        self.mutes.values().map(AsRef::as_ref)
    }

    /// Returns the names of the alarms that are muted at `now`, each with the rule that mutes it.
    pub fn muted(&self, now: Timestamp) -> BTreeMap<&str, &MuteRule> {
        let mut muted = BTreeMap::new();
        for rule in self.mutes().filter(|rule| rule.status(now) == MuteStatus::Active) {
            for alarm in &rule.alarms {
                muted.entry(alarm.as_str()).or_insert(rule);
            }
        }
        muted
    }
}

/// Parses a non-zero duration of days, hours and minutes, such as `P2DT12H`. Source: the subset of ISO 8601 that
/// CloudWatch accepts.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.strip_prefix('P')?;
    let (days, time) = text.split_once('T').map_or((text, None), |(days, time)| (days, Some(time)));
    let mut minutes = 0_u64;
    let mut read = |mut text: &str, units: &[(char, u64)]| {
        for (unit, length) in units {
            if let Some((number, rest)) = text.split_once(*unit) {
                let is_number = !number.is_empty() && number.bytes().all(|digit| digit.is_ascii_digit());
                let number = number.parse::<u64>().ok().filter(|_| is_number)?;
                minutes = minutes.checked_add(number.checked_mul(*length)?)?;
                text = rest;
            }
        }
        text.is_empty().then_some(())
    };
    read(days, &[('D', 1_440)])?;
    match time {
        Some("") => return None,
        Some(time) => read(time, &[('H', 60), ('M', 1)])?,
        None => {}
    }
    (minutes > 0).then(|| Duration::from_secs(minutes.saturating_mul(60)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iso_8601_durations_are_parsed() {
        let rows = [
            ("PT1M", Some(1)),
            ("P15D", Some(15 * 1_440)),
            ("P2DT12H", Some(3_600)),
            ("PT1H30M", Some(90)),
            ("P", None),
            ("PT", None),
            ("P1DT", None),
            ("PT0M", None),
            ("1H", None),
            ("PT1M1H", None),
            ("PT-1M", None),
            ("PT99999999999999999999M", None),
        ];
        for (text, minutes) in rows {
            assert_eq!(
                parse_duration(text),
                minutes.map(|minutes| Duration::from_secs(minutes * 60)),
                "{text}"
            );
        }
    }

    #[test]
    fn a_rule_mutes_from_its_scheduled_time_for_its_duration() {
        let time = |text: &str| Timestamp::from_message(&text.parse().unwrap());
        let rule = |expression: &str, timezone: &str, duration: &str| MuteRule {
            name: "night".into(),
            description: String::new(),
            expression: expression.into(),
            timezone: timezone.into(),
            duration: duration.into(),
            alarms: vec!["busy".into()],
            start: Some(time("2027-01-02T00:00:00Z")),
            end: Some(time("2027-02-01T00:00:00Z")),
            updated_at: Timestamp::default(),
            tags: BTreeMap::new(),
        };
        use super::MuteStatus::{Active, Expired, Scheduled};
        let nightly = rule("cron(0 2 * * *)", "Europe/Berlin", "PT2H");
        let weekly = rule("cron(0 2 * * SUN)", "", "PT1H");
        let once = rule("at(2027-01-05T08:00)", "", "PT1H");
        let rows = [
            (&nightly, "2027-01-01T01:30:00Z", Scheduled),
            (&nightly, "2027-01-03T00:59:00Z", Scheduled),
            (&nightly, "2027-01-03T01:00:00Z", Active),
            (&nightly, "2027-01-03T02:59:59Z", Active),
            (&nightly, "2027-01-03T03:00:00Z", Scheduled),
            (&nightly, "2027-02-01T01:30:00Z", Expired),
            (&weekly, "2027-01-03T02:30:00Z", Active),
            (&weekly, "2027-01-04T02:30:00Z", Scheduled),
            (&once, "2027-01-05T07:59:00Z", Scheduled),
            (&once, "2027-01-05T08:30:00Z", Active),
            (&once, "2027-01-05T09:00:00Z", Expired),
        ];
        for (rule, now, status) in rows {
            assert_eq!(rule.status(time(now)), status, "{} at {now}", rule.expression);
        }
    }
}
