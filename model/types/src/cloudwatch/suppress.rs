//! Suppressor alarms, which suppress the actions of a composite alarm.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::evaluate::AlarmState;
use super::{Alarm, Tables, parse_alarm_name};
use crate::core::arn::Scope;
use crate::core::time::Timestamp;

/// The alarm that suppresses another alarm's actions, with its wait and extension periods.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Suppressor {
    /// The name or ARN of the alarm that suppresses the composite alarm's actions, as the caller submitted it.
    pub alarm: String,
    /// How long actions wait after a state change, in case the suppressor goes into `ALARM`.
    pub wait: Duration,
    /// How long actions stay suppressed after the suppressor has left `ALARM`.
    pub extension: Duration,
}

/// The reason why actions are suppressed. Source: CloudWatch API, `ActionsSuppressedBy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The suppressor alarm is in `ALARM`.
    Alarm,
    /// The wait period is running: actions are held back in case the suppressor alarm goes into `ALARM`.
    WaitPeriod,
    /// The suppressor alarm has recently left `ALARM`.
    ExtensionPeriod,
}

// === impl Cause ===

impl Cause {
    /// Returns the cause as the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alarm => "Alarm",
            Self::WaitPeriod => "WaitPeriod",
            Self::ExtensionPeriod => "ExtensionPeriod",
        }
    }
}

// === impl Tables ===

impl Tables {
    /// Returns why an alarm's actions are suppressed at `now`, and until when if that is known. Returns `None` if they
    /// are not suppressed.
    pub fn suppressed_by(
        &self,
        alarm: &Alarm,
        scope: &Scope,
        now: Timestamp,
    ) -> Option<(Cause, Option<Timestamp>)> {
        let suppressor = alarm.suppressor.as_ref()?;
        let other = self.alarm(parse_alarm_name(&suppressor.alarm, scope)?)?;
        if other.standing.state == AlarmState::Alarm {
            return Some((Cause::Alarm, None));
        }
        let change = self.history().find(|item| item.alarm == other.name && item.from.is_some());
        let left = change.filter(|item| item.from == Some(AlarmState::Alarm)).map(|item| item.at);
        let waits = alarm.standing.since.map(|since| (since.plus(suppressor.wait), Cause::WaitPeriod));
        let extends = left.map(|left| (left.plus(suppressor.extension), Cause::ExtensionPeriod));
        let (until, cause) = waits.into_iter().chain(extends).max_by_key(|(until, _)| *until)?;
        (until > now).then_some((cause, Some(until)))
    }
}
