//! Alarms that end a deployment: nothing asks for them, a change of their state has the service looked at.
//!
//! A deployment that begins while one of them rings may be the remedy: alarms are ignored for the whole of it, and its service says so.

use std::time::Duration;

use super::Round;
use super::census::{Census, Part};
use super::health::started_at;
use crate::cloudwatch::evaluate::AlarmState;
use crate::cloudwatch::{Alarm, Subject};
use crate::core::time::Timestamp;

/// A figure is there, and looked at, so soon after its time.
const DELAY: Duration = Duration::from_secs(20);
/// How long an alarm over other alarms may take.
const MINUTE: Duration = Duration::from_secs(60);

/// What alarms say of the deployment under way.
pub(super) enum Verdict {
    /// There are none, or all is well.
    Fine,
    /// This one rings.
    Rings(String),
    /// This one rang already when it began.
    Ignored(String),
}

// === impl Round ===

impl Round<'_, '_> {
    fn watched(&self) -> impl Iterator<Item = &Alarm> {
        let names = self.service.settings.alarms.iter().flat_map(|alarms| &alarms.names);
        names.filter_map(|name| self.view.cloudwatch().alarm(name))
    }

    /// See [`Verdict`].
    pub(super) fn alarms(&self) -> Verdict {
        let Some(record) = self.record().filter(|record| record.is_forward()) else { return Verdict::Fine };
        let was = |alarm: &Alarm| self.view.cloudwatch().state_at(alarm, record.created_at);
        if let Some(before) = self.watched().find(|alarm| was(alarm) == AlarmState::Alarm) {
            return Verdict::Ignored(before.name.clone());
        }
        let rings = self.watched().find(|alarm| alarm.standing.state == AlarmState::Alarm);
        rings.map_or(Verdict::Fine, |alarm| Verdict::Rings(alarm.name.clone()))
    }

    /// Until when a deployment that is done otherwise has to prove itself: as long as its alarms need to notice.
    pub(super) fn baking_until(&self, census: &Census<'_>) -> Option<Timestamp> {
        // Where traffic moves there is a stage for it.
        let is_watched = self.shifting().is_none() && self.record().is_some_and(|record| record.is_forward());
        if !is_watched || matches!(self.alarms(), Verdict::Ignored(_)) {
            return None;
        }
        let time = self.watched().map(needed).max()?;
        let current = census.present.iter().filter(|present| present.part == Part::Current);
        let newest = current.map(|present| started_at(present.task)).max()?;
        Some(newest.plus(time)).filter(|until| *until > self.now)
    }
}

fn needed(alarm: &Alarm) -> Duration {
    match &alarm.subject {
        Subject::Figures(watch) => watch.period.saturating_mul(watch.need.breaching) + DELAY,
        Subject::Alarms(_) => MINUTE + DELAY,
    }
}
