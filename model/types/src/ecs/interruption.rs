//! Spot interruptions: a host's owner reclaims the capacity used by FARGATE_SPOT tasks, either immediately or outside
//! configured hours.
//!
//! Both the interruption and the hours are instance attributes, so they need no other state. While [`INTERRUPTED`] is
//! set, no Spot task is placed on the instance. Its existing Spot tasks stop within [`NOTICE`], during which services
//! start their replacements first (`berth_scheduler::interruption`).

use std::str::FromStr;
use std::time::Duration;

use crate::core::time::Timestamp;
use crate::ecs::attribute::Attributes;
use crate::ecs::capacity_provider::SPOT;
use crate::ecs::container_instance::ContainerInstance;
use crate::ecs::task::Task;

/// The attribute that marks an instance as interrupted. Its value is the start time in Unix seconds. The value has a
/// suffix if the interruption began because the instance's daily hours for Spot tasks ended. Only Berth writes this
/// attribute.
pub const INTERRUPTED: &str = "berth.interrupted";
/// The attribute that holds the daily [`SpotHours`] during which an instance accepts Spot tasks.
pub const HOURS: &str = "berth.spot-hours";
/// How long a Spot task may keep running after an interruption begins. Source: ECS developer guide, "Fargate Spot
/// termination notices".
pub const NOTICE: Duration = Duration::from_secs(120);
/// The stop reason of an interrupted Spot task. Source: ECS developer guide, "Fargate Spot termination notices".
pub const REASON: &str = "Your Spot Task was interrupted.";

const BY_HOURS: &str = " by its hours";
const MINUTE_MS: i64 = 60_000;
const DAY: i64 = 24 * 60;

/// An active Spot interruption of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interruption {
    /// The time at which the interruption began.
    pub since: Timestamp,
    /// Whether the interruption began because the instance's daily hours for Spot tasks ended. If so, it ends when
    /// those hours next begin. Otherwise an operator must end it.
    pub by_hours: bool,
}

/// A daily time window in UTC with minute precision, such as `20:00-06:00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpotHours {
    from: i64,
    until: i64,
}

/// An error in parsing [`SpotHours`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the hours must be two different times of day in UTC, such as 20:00-06:00")]
pub struct ParseHoursError;

/// Returns whether a task must leave its instance: it is a Spot task and the instance is interrupted.
pub fn is_task_interrupted(task: &Task, instance: &ContainerInstance) -> bool {
    is_interruptible(task) && instance.custom_attributes.has(INTERRUPTED)
}

/// Returns whether a task was launched with the FARGATE_SPOT capacity provider.
pub fn is_interruptible(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|spec| spec.capacity_provider_name() == SPOT)
}

/// Returns the daily hours during which an instance accepts Spot tasks, or `None` if the attribute is missing or
/// malformed.
pub fn hours(instance: &ContainerInstance) -> Option<SpotHours> {
    instance.attribute(HOURS)?.parse().ok()
}

// === impl Interruption ===

impl Interruption {
    /// Returns an instance's active interruption, if it has one.
    pub fn of(instance: &ContainerInstance) -> Option<Self> {
        let value = instance.custom_attributes.value(INTERRUPTED)?;
        let (seconds, by_hours) = match value.strip_suffix(BY_HOURS) {
            Some(seconds) => (seconds, true),
            None => (value, false),
        };
        let seconds: i64 = seconds.parse().ok()?;
        Some(Self { since: Timestamp::from_unix_ms(seconds.saturating_mul(1000)), by_hours })
    }

    /// Encodes the interruption as the instance attribute [`INTERRUPTED`].
    pub fn attributes(self) -> Attributes {
        let suffix = if self.by_hours { BY_HOURS } else { "" };
        let value = format!("{}{suffix}", self.since.unix_ms().div_euclid(1000));
        Attributes::from_iter([(INTERRUPTED, Some(value.as_str()))])
    }
}

// === impl SpotHours ===

impl SpotHours {
    /// Returns whether `now` is within these hours.
    pub fn contains(self, now: Timestamp) -> bool {
        let minute = now.unix_ms().div_euclid(MINUTE_MS);
        (minute - self.from).rem_euclid(DAY) < (self.until - self.from).rem_euclid(DAY)
    }

    /// Returns the next time at which these hours begin or end.
    pub fn next_change(self, now: Timestamp) -> Timestamp {
        let minute = now.unix_ms().div_euclid(MINUTE_MS);
        let after = |at: i64| (at - minute - 1).rem_euclid(DAY) + 1;
        Timestamp::from_unix_ms((minute + after(self.from).min(after(self.until))) * MINUTE_MS)
    }
}

impl FromStr for SpotHours {
    type Err = ParseHoursError;

    fn from_str(text: &str) -> Result<Self, ParseHoursError> {
        let (from, until) = text.split_once('-').ok_or(ParseHoursError)?;
        match (minute(from), minute(until)) {
            (Some(from), Some(until)) if from != until => Ok(Self { from, until }),
            _ => Err(ParseHoursError),
        }
    }
}

/// Parses `HH:MM` into minutes since midnight.
fn minute(text: &str) -> Option<i64> {
    let (hour, minute) = text.split_once(':')?;
    let number = |part: &str, below: i64| -> Option<i64> {
        let is_one = part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_digit());
        part.parse().ok().filter(|number| is_one && *number < below)
    };
    Some(number(hour, 24)? * 60 + number(minute, 60)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    fn at(hour: i64, minute: i64) -> Timestamp {
        Timestamp::from_unix_ms(((9 * 24 + hour) * 60 + minute) * MINUTE_MS)
    }

    #[test]
    fn hours_must_be_two_different_times_of_day() {
        for text in
            ["", "20:00", "20:00-", "20:00-20:00", "24:00-06:00", "8:00-9:00", "20:00-06:60", "+8:00-09:00"]
        {
            assert_eq!(text.parse::<SpotHours>(), Err(ParseHoursError), "{text}");
        }
        assert_eq!("20:00-06:30".parse(), Ok(SpotHours { from: 1200, until: 390 }));
    }

    #[test]
    fn hours_begin_and_end_every_day() {
        let night: SpotHours = "20:00-06:00".parse().unwrap();
        let rows = [
            (at(5, 59), true, at(6, 0)),
            (at(6, 0), false, at(20, 0)),
            (at(19, 59), false, at(20, 0)),
            (at(20, 0), true, at(24 + 6, 0)),
        ];
        for (now, are_now, next) in rows {
            assert_eq!((night.contains(now), night.next_change(now)), (are_now, next), "{now:?}");
        }
        assert!("06:00-20:00".parse::<SpotHours>().unwrap().contains(at(12, 0)));
    }

    #[test]
    fn an_interruption_round_trips_through_its_attribute() {
        let mut instance = fixture::instance(1, "here", 1024, 1024);
        assert_eq!(Interruption::of(&instance), None);
        for by_hours in [false, true] {
            let interruption = Interruption { since: at(6, 0), by_hours };
            instance.custom_attributes = interruption.attributes();
            assert_eq!(Interruption::of(&instance), Some(interruption));
        }
    }
}
