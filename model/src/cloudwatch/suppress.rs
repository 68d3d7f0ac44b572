//! An alarm that keeps the actions of another back.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::evaluate::AlarmState;
use super::{Alarm, Tables, name_in};
use crate::core::arn::Scope;
use crate::core::time::Timestamp;

/// Which alarm keeps actions back, and for how long they wait for it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Suppressor {
    /// Its name or its ARN, as it was given.
    pub alarm: String,
    /// After a change of state it has so long to go into ALARM.
    pub wait: Duration,
    /// Actions wait for so long after it left ALARM.
    pub extension: Duration,
}

/// Why actions wait. Source: CloudWatch API, `ActionsSuppressedBy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The other alarm is in ALARM.
    Alarm,
    /// It may still go there.
    WaitPeriod,
    /// It was there a moment ago.
    ExtensionPeriod,
}

// === impl Cause ===

impl Cause {
    /// As the API spells it.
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
    /// Why the actions of an alarm wait at a time, and until when if that is known.
    pub fn suppressed_by(
        &self,
        alarm: &Alarm,
        scope: &Scope,
        now: Timestamp,
    ) -> Option<(Cause, Option<Timestamp>)> {
        let suppressor = alarm.suppressor.as_ref()?;
        let other = self.alarm(name_in(&suppressor.alarm, scope)?)?;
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
