//! Checks the CloudWatch alarms that can fail a deployment. They are not polled: a change of alarm state triggers the
//! service's planner.
//!
//! A deployment that starts while one of its alarms is firing may be the fix, so it ignores all its alarms, and a
//! service event reports that.

use std::time::Duration;

use berth_types::cloudwatch::evaluate::AlarmState;
use berth_types::cloudwatch::{Alarm, AlarmInput};
use berth_types::core::time::Timestamp;

use super::Planner;
use super::health::started_at;
use super::inventory::{Disposition, Inventory};

/// The time allowed for a metric data point to arrive and be evaluated after its timestamp.
const DELAY: Duration = Duration::from_secs(20);
/// The time allowed for a composite alarm to change state.
const MINUTE: Duration = Duration::from_secs(60);

/// The result of checking the alarms of the deployment in progress.
pub(super) enum Verdict {
    /// No alarm is configured, or none is firing.
    Clear,
    /// The named alarm is firing.
    Firing(String),
    /// The named alarm was already firing when the deployment began, so all alarms are ignored.
    Ignored(String),
    /// No alarm is firing, but the named one does not exist.
    Missing(String),
}

// === impl Planner ===

impl Planner<'_, '_> {
    fn watched(&self) -> impl Iterator<Item = &Alarm> {
        let names = self.service.settings.alarms.iter().flat_map(|alarms| &alarms.names);
        names.filter_map(|name| self.view.cloudwatch().alarm(name))
    }

    /// Checks the alarms of the deployment in progress.
    pub(super) fn alarms(&self) -> Verdict {
        let Some(record) = self.record().filter(|record| record.is_forward()) else { return Verdict::Clear };
        let state_at_start = |alarm: &Alarm| self.view.cloudwatch().state_at(alarm, record.created_at);
        if let Some(before) = self.watched().find(|alarm| state_at_start(alarm) == AlarmState::Alarm) {
            return Verdict::Ignored(before.name.clone());
        }
        if let Some(alarm) = self.watched().find(|alarm| alarm.standing.state == AlarmState::Alarm) {
            return Verdict::Firing(alarm.name.clone());
        }

        let mut names = self.service.settings.alarms.iter().flat_map(|alarms| &alarms.names);
        let missing = names.find(|name| self.view.cloudwatch().alarm(name).is_none());
        missing.cloned().map_or(Verdict::Clear, Verdict::Missing)
    }

    /// Returns the end of the alarm bake time. An otherwise finished deployment waits until then, so that its alarms
    /// can detect a problem.
    pub(super) fn baking_until(&self, inventory: &Inventory<'_>) -> Option<Timestamp> {
        // Deployments that shift traffic have their own `BakeTime` stage instead.
        let is_watched = self.shifting().is_none() && self.record().is_some_and(|record| record.is_forward());
        if !is_watched || matches!(self.alarms(), Verdict::Ignored(_)) {
            return None;
        }

        let time = self.watched().map(detection_time).max()?;
        let current = inventory.live.iter().filter(|live| live.disposition == Disposition::Current);
        let newest = current.map(|live| started_at(live.task)).max()?;
        Some(newest.plus(time)).filter(|until| *until > self.now)
    }
}

fn detection_time(alarm: &Alarm) -> Duration {
    match &alarm.subject {
        AlarmInput::Figures(watch) => watch.period.saturating_mul(watch.need.breaching) + DELAY,
        AlarmInput::Alarms(_) => MINUTE + DELAY,
    }
}
