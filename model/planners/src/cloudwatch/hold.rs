//! Delays an alarm's next transition until its present state has had its effects. Otherwise the evaluation that
//! follows `SetAlarmState` at once would undo it before any action has run.

use std::time::Duration;

use berth_state::state::State;
use berth_types::cloudwatch::{Alarm, AlarmInput};
use berth_types::core::http_url;
use berth_types::core::time::Timestamp;

use super::{ReasonKind, topic};

/// How long a state from `SetAlarmState` lasts. Scaling policies, composite alarms and deployments read it meanwhile.
const SET_STATE: Duration = Duration::from_secs(10);

/// The longest wait for notifications to enter the outbox, which covers a change of leader.
const NOTIFICATIONS: Duration = Duration::from_secs(60);

/// Returns whether the alarm must keep its state for now.
pub(super) fn is_held(alarm: &Alarm, view: &State, now: Timestamp) -> bool {
    let Some(since) = alarm.standing.since else { return false };
    // The state may have been set by a controller whose clock is ahead.
    let age = now.since(since).max(since.since(now));
    (age < SET_STATE && !is_evaluated(alarm, view)) || (age < NOTIFICATIONS && is_notifying(alarm, view, now))
}

/// Returns whether the state has the reason or the data that only an evaluation writes.
fn is_evaluated(alarm: &Alarm, view: &State) -> bool {
    let standing = &alarm.standing;
    match (ReasonKind::of(&standing.reason), &alarm.subject) {
        (ReasonKind::NotEvaluated, _) => true,
        (ReasonKind::Metric, AlarmInput::Figures(_)) => standing.evidence.contains("\"queryDate\""),
        (ReasonKind::Other, AlarmInput::Figures(_)) => false,
        (_, AlarmInput::Alarms(_)) => standing.reason.starts_with(&alarm.arn(view.scope())),
    }
}

fn is_notifying(alarm: &Alarm, view: &State, now: Timestamp) -> bool {
    alarm.is_enabled
        && alarm.pending_actions().any(|action| topic::is_topic(action) || http_url::has_scheme(action))
        && view.cloudwatch().suppressed_by(alarm, view.scope(), now).is_none()
        && !view.cloudwatch().muted(now).contains_key(alarm.name.as_str())
}
