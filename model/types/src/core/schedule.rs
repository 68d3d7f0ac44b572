//! Schedule expressions in AWS's syntax: `cron(0 6 * * ? *)`, `rate(5 minutes)` and `at(2027-01-05T08:00:00)`.
//!
//! If a daylight saving change skips a cron time, the schedule fires at the first moment after the gap. If the change
//! repeats the time, the schedule fires once. Weekday numbers start with 1 for Sunday.

use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::core::time::Timestamp;

mod dialect;
pub mod zone;

/// A parsed schedule expression with its time zone.
#[derive(Clone, Debug)]
pub struct Schedule {
    recurrence: Recurrence,
    zone: TimeZone,
}

#[derive(Clone, Debug)]
enum Recurrence {
    Cron(Box<Cron>),
    /// `L-3`: the times of the expression that are this many days before the last day of their month.
    BeforeLastDay(Box<Cron>, i8),
    Rate(Duration),
    At(DateTime),
}

/// An error in a schedule expression or its time zone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseScheduleError {
    /// The expression is not `cron(...)`, `rate(...)` or `at(...)`.
    #[error(
        "{0:?} is not a valid schedule: use cron(minutes hours day-of-month month day-of-week year), \
         rate(number unit) or at(yyyy-mm-ddThh:mm:ss)"
    )]
    Kind(String),
    /// The fields of a cron expression are not valid.
    #[error(
        "{text:?} is not a cron expression with the fields minutes, hours, day of month, month, day of week \
         and year: {cause}"
    )]
    Cron { text: String, cause: String },
    /// The fields of an alarm mute rule's five-field cron expression are not valid.
    #[error(
        "{text:?} is not a cron expression with the fields minutes, hours, day of month, month and day of \
         week: {cause}"
    )]
    Crontab { text: String, cause: String },
    /// The schedule of an alarm mute rule is neither `cron(...)` nor `at(...)`.
    #[error(
        "{0:?} is not a valid schedule: use cron(minutes hours day-of-month month day-of-week) or \
         at(yyyy-mm-ddThh:mm)"
    )]
    Mute(String),
    #[error(
        "{0:?} is not a valid rate: use a number and minute, minutes, hour, hours, day or days, such as \
         rate(5 minutes)"
    )]
    Rate(String),
    /// The time in `at(...)` is not valid.
    #[error("{0:?} is not a valid time: use yyyy-mm-ddThh:mm:ss")]
    At(String),
    #[error("{0:?} is not a valid time zone: use a name such as Europe/Berlin")]
    Zone(String),
}

// === impl Schedule ===

impl Schedule {
    /// Parses a schedule expression. An empty `zone` means UTC.
    pub fn parse(text: &str, zone: &str) -> Result<Self, ParseScheduleError> {
        let zone = zone::find(zone).ok_or_else(|| ParseScheduleError::Zone(zone.to_owned()))?;
        let inside = |kind: &str| text.trim().strip_prefix(kind)?.strip_prefix('(')?.strip_suffix(')');
        let recurrence = if let Some(fields) = inside("cron") {
            cron(fields)?
        } else if let Some(rate) = inside("rate") {
            Recurrence::Rate(period(rate).ok_or_else(|| ParseScheduleError::Rate(rate.to_owned()))?)
        } else if let Some(time) = inside("at") {
            let parsed = local_time(time, "%Y-%m-%dT%H:%M:%S");
            Recurrence::At(parsed.ok_or_else(|| ParseScheduleError::At(time.to_owned()))?)
        } else {
            return Err(ParseScheduleError::Kind(text.to_owned()));
        };
        Ok(Self { recurrence, zone })
    }

    /// Parses the schedule of an alarm mute rule, in which `cron(...)` has the five fields of `crontab`, and `at(...)`
    /// has no seconds.
    pub fn parse_mute(text: &str, zone: &str) -> Result<Self, ParseScheduleError> {
        let zone = zone::find(zone).ok_or_else(|| ParseScheduleError::Zone(zone.to_owned()))?;
        let inside = |kind: &str| text.trim().strip_prefix(kind)?.strip_prefix('(')?.strip_suffix(')');
        let recurrence = if let Some(fields) = inside("cron") {
            let wrong = |cause: String| ParseScheduleError::Crontab { text: fields.to_owned(), cause };
            let parser = CronParser::builder()
                .seconds(Seconds::Disallowed)
                .year(Year::Disallowed)
                .fixed_time_rule(FixedTimeRule::NoWildcard)
                .build();
            Recurrence::Cron(Box::new(dialect::parse(&parser, fields).map_err(wrong)?))
        } else if let Some(time) = inside("at") {
            let parsed = local_time(time, "%Y-%m-%dT%H:%M");
            Recurrence::At(parsed.ok_or_else(|| ParseScheduleError::At(time.to_owned()))?)
        } else {
            return Err(ParseScheduleError::Mute(text.to_owned()));
        };
        Ok(Self { recurrence, zone })
    }

    /// Returns the first occurrence after `after`, or `None` if there are no more. A rate counts from `origin`.
    pub fn next(&self, after: Timestamp, origin: Timestamp) -> Option<Timestamp> {
        match &self.recurrence {
            Recurrence::Cron(cron) => self.next_of(cron, None, after),
            Recurrence::BeforeLastDay(cron, days) => self.next_of(cron, Some(*days), after),
            Recurrence::Rate(period) => {
                let passed = after.since(origin).as_millis() / period.as_millis().max(1);
                let periods = u32::try_from(passed).ok()?.checked_add(1)?;
                Some(origin.plus(period.checked_mul(periods)?))
            }
            Recurrence::At(time) => {
                // A local time that a daylight saving change skips is moved later by the length of the gap.
                let at = self.zone.to_timestamp(*time).ok()?;
                Some(Timestamp::from_unix_ms(at.as_millisecond())).filter(|at| *at > after)
            }
        }
    }

    fn next_of(&self, cron: &Cron, days_left: Option<i8>, after: Timestamp) -> Option<Timestamp> {
        let mut after =
            jiff::Timestamp::from_millisecond(after.unix_ms()).ok()?.to_zoned_datetime(self.zone.clone());
        loop {
            let next = cron.find_next_occurrence(&after, false).ok()?;
            if days_left.is_none_or(|days| next.days_in_month() - next.day() == days) {
                return Some(Timestamp::from_unix_ms(next.timestamp().as_millisecond()));
            }
            after = next.end_of_day().ok()?.max(next);
        }
    }
}

/// Parses a local time with chrono, whose syntax stored schedules may rely on. Years after 9999 are never reached.
fn local_time(text: &str, format: &str) -> Option<DateTime> {
    let seconds = chrono::NaiveDateTime::parse_from_str(text, format).ok()?.and_utc().timestamp();
    let beyond = if seconds < 0 { DateTime::MIN } else { DateTime::MAX };
    Some(jiff::Timestamp::from_second(seconds).map_or(beyond, |time| TimeZone::UTC.to_datetime(time)))
}

/// Parses a cron expression with six fields, or with seven fields that start with the seconds.
fn cron(fields: &str) -> Result<Recurrence, ParseScheduleError> {
    let wrong = |cause: String| ParseScheduleError::Cron { text: fields.to_owned(), cause };
    let text = match fields.split_whitespace().count() {
        6 => format!("0 {fields}"),
        7 => fields.to_owned(),
        count => return Err(wrong(format!("it has {count}"))),
    };
    let parser = CronParser::builder()
        .seconds(Seconds::Required)
        .year(Year::Required)
        .alternative_weekdays(true)
        .sloppy_ranges(true)
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    if let Some((text, days)) = dialect::before_last_day(&text) {
        return Ok(Recurrence::BeforeLastDay(Box::new(dialect::parse(&parser, &text).map_err(wrong)?), days));
    }
    dialect::parse(&parser, &text).map(|cron| Recurrence::Cron(Box::new(cron))).map_err(wrong)
}

/// Parses a rate such as `5 minutes`. Only EventBridge rules require the unit to agree with the number.
fn period(text: &str) -> Option<Duration> {
    let (number, unit) = text.trim().split_once(' ')?;
    let number = number.parse::<u32>().ok().filter(|number| *number > 0)?;
    let seconds = match unit.trim() {
        "minute" | "minutes" => 60,
        "hour" | "hours" => 3_600,
        "day" | "days" => 86_400,
        _ => return None,
    };
    Some(Duration::from_secs(u64::from(number) * seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> Timestamp {
        let parsed = chrono::DateTime::parse_from_rfc3339(text).unwrap();
        Timestamp::from_unix_ms(parsed.timestamp_millis())
    }

    #[test]
    fn occurrences_follow_the_schedule_and_its_time_zone() {
        // Columns: the schedule, its time zone, a time, and the expected next occurrence after that time.
        let rows = [
            ("cron(0 6 * * ? *)", "Europe/Berlin", "2027-01-05T00:00:00Z", "2027-01-05T05:00:00Z"),
            ("cron(0 6 * * ? *)", "Europe/Berlin", "2027-07-05T00:00:00Z", "2027-07-05T04:00:00Z"),
            // Daylight saving time starts: the clock jumps from 02:00 to 03:00.
            ("cron(30 2 * * ? *)", "Europe/Berlin", "2027-03-27T12:00:00Z", "2027-03-28T01:00:00Z"),
            // Daylight saving time ends: the hour from 02:00 occurs twice.
            ("cron(30 2 * * ? *)", "Europe/Berlin", "2027-10-30T12:00:00Z", "2027-10-31T00:30:00Z"),
            ("cron(30 2 * * ? *)", "Europe/Berlin", "2027-10-31T00:30:00Z", "2027-11-01T01:30:00Z"),
            ("at(2027-01-05T08:00:00)", "Asia/Tokyo", "2027-01-01T00:00:00Z", "2027-01-04T23:00:00Z"),
            ("cron(0/15 * * * ? *)", "", "2027-01-05T00:16:00Z", "2027-01-05T00:30:00Z"),
            // Weekday 2 is Monday, and the next Monday is 4 January.
            ("cron(0 9 ? * 2 *)", "", "2027-01-01T00:00:00Z", "2027-01-04T09:00:00Z"),
            ("cron(0 9 ? * MON-FRI *)", "", "2027-01-01T10:00:00Z", "2027-01-04T09:00:00Z"),
            ("cron(0 9 L * ? *)", "", "2027-02-01T00:00:00Z", "2027-02-28T09:00:00Z"),
            ("cron(0/30 22-3 ? * MON-FRI *)", "", "2027-01-04T23:30:00Z", "2027-01-05T00:00:00Z"),
            ("cron(0/30 22-3 ? * MON-FRI *)", "", "2027-01-05T03:30:00Z", "2027-01-05T22:00:00Z"),
            ("cron(0 21-4/2 * * ? *)", "", "2027-01-04T23:00:00Z", "2027-01-05T01:00:00Z"),
            ("cron(30,58-1 9 * * ? *)", "", "2027-01-04T09:01:00Z", "2027-01-04T09:30:00Z"),
            ("cron(0 0 30-2 * ? *)", "", "2027-02-02T00:00:00Z", "2027-03-01T00:00:00Z"),
            ("cron(0 0 1 NOV-FEB ? *)", "", "2027-01-02T00:00:00Z", "2027-02-01T00:00:00Z"),
            ("cron(0 0 1 nov-2 ? *)", "", "2027-02-02T00:00:00Z", "2027-11-01T00:00:00Z"),
            ("cron(0 9 ? * FRI-MON *)", "", "2027-01-04T10:00:00Z", "2027-01-08T09:00:00Z"),
            ("cron(0 1 ? * L *)", "", "2027-01-03T00:00:00Z", "2027-01-09T01:00:00Z"),
            ("cron(0 1 ? * 6L *)", "", "2027-01-03T00:00:00Z", "2027-01-29T01:00:00Z"),
            ("cron(0 0 1 1 ? 2030/5)", "", "2030-01-03T00:00:00Z", "2035-01-01T00:00:00Z"),
            ("rate(1 minute)", "", "2027-01-05T00:00:30Z", "2027-01-05T00:01:00Z"),
            ("rate(1 hours)", "", "2027-01-05T02:00:00Z", "2027-01-05T03:00:00Z"),
            ("cron(0 12 L-3 * ? *)", "", "2027-01-01T00:00:00Z", "2027-01-28T12:00:00Z"),
            ("cron(0 12 L-3 * ? *)", "", "2027-01-28T12:00:00Z", "2027-02-25T12:00:00Z"),
            ("cron(0 0 L-30 * ? *)", "", "2027-01-02T00:00:00Z", "2027-03-01T00:00:00Z"),
            // Vancouver has stayed on summer time since 2026.
            ("cron(0 9 * * ? *)", "America/Vancouver", "2027-01-05T00:00:00Z", "2027-01-05T16:00:00Z"),
            ("rate(2 hours)", "", "2027-01-05T02:00:00Z", "2027-01-05T04:00:00Z"),
        ];
        for (text, zone, after, next) in rows {
            let schedule = Schedule::parse(text, zone).unwrap();
            let found = schedule.next(time(after), time("2027-01-05T00:00:00Z"));
            assert_eq!(found, Some(time(next)), "{text} {zone} after {after}");
        }
        let once = Schedule::parse("at(2027-01-05T08:00:00)", "").unwrap();
        assert_eq!(once.next(time("2027-01-05T08:00:00Z"), Timestamp::default()), None);
    }

    #[test]
    fn invalid_schedules_are_rejected_with_the_cause() {
        let rows = [
            ("every day", "", "is not a valid schedule"),
            ("cron(0 6 * * ?)", "", "it has 5"),
            ("cron(99 6 * * ? *)", "", "is not a cron expression"),
            ("cron(0 25-3 * * ? *)", "", "is not a cron expression"),
            ("cron(0 22-3/0 * * ? *)", "", "is not a cron expression"),
            ("cron(0 12 L-31 * ? *)", "", "is not a cron expression"),
            ("rate(1 minute)", "europe/berlin", "is not a valid time zone"),
            ("rate(0 minutes)", "", "is not a valid rate"),
            ("at(tomorrow)", "", "is not a valid time"),
            ("rate(1 minute)", "Berlin", "is not a valid time zone"),
        ];
        for (text, zone, expected) in rows {
            let error = Schedule::parse(text, zone).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn ranges_of_mute_rules_wrap_too() {
        let schedule = Schedule::parse_mute("cron(0 22-3 * * FRI-MON)", "").unwrap();
        let next = schedule.next(time("2027-01-04T23:00:00Z"), Timestamp::default());
        assert_eq!(next, Some(time("2027-01-08T00:00:00Z")));
    }

    #[test]
    fn an_unreachable_date_has_no_next_occurrence() {
        for text in [
            "cron(0 0 30 2 ? *)",
            "cron(* * L-29 2 ? *)",
            "cron(0 0 1 1 ? 2200)",
            "at(+262142-12-31T23:59:59)",
        ] {
            let schedule = Schedule::parse(text, "America/New_York").unwrap();
            assert_eq!(schedule.next(time("2027-01-01T00:00:00Z"), Timestamp::default()), None, "{text}");
        }
    }
}
