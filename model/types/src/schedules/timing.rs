//! The fire times of a job.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::core::schedule::{ParseScheduleError, Schedule};
use crate::core::time::Timestamp;

const INSTANT: Duration = Duration::from_millis(1);

/// When a job fires. For a one-time job, only the expression and the time zone apply, as on AWS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// `cron(...)`, `rate(...)` or `at(...)`.
    pub expression: String,
    /// An IANA time zone name, or empty for UTC.
    pub zone: String,
    /// The earliest time at which the schedule may fire.
    pub start: Option<Timestamp>,
    /// The time after which the schedule no longer fires.
    pub end: Option<Timestamp>,
    /// The reference time of a `rate(...)` expression, which fires at this time and at whole periods after it.
    pub origin: Timestamp,
    /// When the job was last created, enabled or rescheduled. The job fires only after this time.
    pub since: Timestamp,
}

// === impl Timing ===

impl Timing {
    /// Returns the fire times after `after`, or all fire times if `after` is `None`.
    pub fn times(
        &self,
        after: Option<Timestamp>,
    ) -> Result<impl Iterator<Item = Timestamp>, ParseScheduleError> {
        let schedule = Schedule::parse(&self.expression, &self.zone)?;
        let first = self.next(&schedule, after);
        Ok(std::iter::successors(first, move |time| self.next(&schedule, Some(*time))))
    }

    /// Whether `other` has the same expression and time zone.
    pub fn has_expression_of(&self, other: &Self) -> bool {
        (&self.expression, &self.zone) == (&other.expression, &other.zone)
    }

    /// Whether the job fires only once, with an `at(...)` expression.
    pub(crate) fn is_one_time(&self) -> bool {
        self.expression.trim_start().starts_with("at")
    }

    fn next(&self, schedule: &Schedule, after: Option<Timestamp>) -> Option<Timestamp> {
        if self.is_one_time() {
            return schedule.next(after.unwrap_or(Timestamp::from_unix_ms(i64::MIN)), self.origin);
        }
        let bounds = after.into_iter().chain(self.start.map(|start| start.minus(INSTANT)));
        let after = bounds.fold(self.since, Timestamp::max);
        let is_before_origin = after < self.origin && self.expression.trim_start().starts_with("rate");
        let next = if is_before_origin { self.origin } else { schedule.next(after, self.origin)? };
        (next > after && self.end.is_none_or(|end| next <= end)).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_unix_ms(seconds * 1_000)
    }

    #[test]
    fn fire_times_lie_between_the_start_and_the_end() {
        // Columns: expression, start, end, reference time of a `rate(...)`, time of the last rescheduling, expected
        // fire times.
        let rows = [
            ("rate(1 minute)", None, None, 10, 10, vec![70, 130, 190]),
            ("rate(1 minute)", Some(500), Some(560), 500, 10, vec![500, 560]),
            ("rate(1 minute)", Some(5), None, 5, 100, vec![125, 185, 245]),
            ("cron(* * * * ? *)", Some(120), Some(200), 120, 10, vec![120, 180]),
            ("cron(* * * * ? *)", None, None, 0, 60, vec![120, 180, 240]),
            ("at(1970-01-01T00:00:05)", Some(120), Some(200), 120, 10, vec![5]),
        ];
        for (expression, start, end, origin, since, expected) in rows {
            let timing = Timing {
                expression: expression.to_owned(),
                zone: String::new(),
                start: start.map(at),
                end: end.map(at),
                origin: at(origin),
                since: at(since),
            };
            let times: Vec<_> = timing.times(None).unwrap().take(3).collect();
            assert_eq!(times, expected.into_iter().map(at).collect::<Vec<_>>(), "{timing:?}");
        }
    }
}
