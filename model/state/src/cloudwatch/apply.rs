//! Applies the commands for alarms, mute rules and dashboards.

use std::sync::Arc;

use berth_types::cloudwatch::evaluate::AlarmState;
use berth_types::cloudwatch::limits::{ALARM_HISTORY, NOTIFICATION_AGE_SECONDS};
use berth_types::cloudwatch::{ActionOutcome, Alarm, Command, HistoryItem, Notification, Transition};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::ServiceStatus;
use berth_types::events::inbox::{EventPayload, Kind};
use berth_types::events::outbox::{Delivery, Origin};
use berth_types::events::target::{Destination, Retry, Target};

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::PutAlarm(alarm) => put(context, alarm),
        Command::DeleteAlarms(names) => {
            let known = |name: &&String| context.state.cloudwatch.alarms.contains_key(name);
            if let Some(lost) = names.iter().find(|name| !known(name)) {
                return Err(gone("alarm", lost));
            }
            for name in names {
                if let Some(alarm) = context.state.cloudwatch.alarms.remove(name) {
                    record(context, &alarm, "ConfigurationUpdate", format!("Alarm \"{name}\" deleted"), None);
                }
            }
            APPLIED
        }
        Command::SetStates(transitions) => {
            let changed =
                transitions.iter().filter(|transition| apply_transition(context, transition)).count();
            if changed == 0 { UNCHANGED } else { APPLIED }
        }
        Command::NoteAction(deed) => record_outcome(context, deed),
        Command::Notify(notification) => notify(context, notification),
        Command::PutMute(rule) => {
            context.state.cloudwatch.mutes.insert(rule.name.clone(), Arc::new((**rule).clone()));
            context.changed(Change::Alarm(rule.name.clone()));
            APPLIED
        }
        Command::PutDashboard(dashboard) => {
            let dashboards = &mut context.state.cloudwatch.dashboards;
            let current = dashboards.get(&dashboard.name).map_or(0, |known| known.generation);
            if dashboard.generation != current + 1 {
                return Err(Rejection::Stale { seen: dashboard.generation.saturating_sub(1), current });
            }
            dashboards.insert(dashboard.name.clone(), Arc::new((**dashboard).clone()));
            APPLIED
        }
        Command::DeleteDashboards(names) => {
            let removed = names.iter().filter_map(|name| context.state.cloudwatch.dashboards.remove(name));
            if removed.count() == 0 { UNCHANGED } else { APPLIED }
        }
        Command::DeleteMute(name) => {
            context.state.cloudwatch.mutes.remove(name).ok_or_else(|| gone("alarm mute rule", name))?;
            context.changed(Change::Alarm(name.clone()));
            APPLIED
        }
    }
}

/// Creates or replaces an alarm, and preserves its state. Rejects the command unless the new alarm's generation
/// directly follows the stored generation.
fn put(context: &mut Context<'_>, alarm: &Alarm) -> Reply {
    let known = context.state.cloudwatch.alarms.get(&alarm.name);
    let current = known.map_or(0, |known| known.generation);
    if alarm.generation != current + 1 {
        return Err(Rejection::Stale { seen: alarm.generation.saturating_sub(1), current });
    }
    let verb = if known.is_some() { "updated" } else { "created" };
    let standing = known.map(|known| known.standing.clone()).unwrap_or_default();
    let next = Alarm { standing, ..alarm.clone() };
    record(context, &next, "ConfigurationUpdate", format!("Alarm \"{}\" {verb}", alarm.name), None);
    context.state.cloudwatch.alarms.insert(alarm.name.clone(), Arc::new(next));
    context.changed(Change::Alarm(alarm.name.clone()));
    APPLIED
}

/// Applies a state transition. Returns whether the alarm changed.
fn apply_transition(context: &mut Context<'_>, transition: &Transition) -> bool {
    let known = context.state.cloudwatch.alarms.get(&transition.alarm);
    let known = known.filter(|known| known.generation == transition.generation).cloned();
    let Some(known) = known.filter(|known| known.standing != transition.standing) else { return false };
    let (before, now) = (known.standing.state, transition.standing.state);
    let mut next = Alarm { standing: transition.standing.clone(), ..(*known).clone() };
    // Actions run only on a change of state, and only if they are enabled.
    if before == now && known.standing.since.is_some() {
        next.standing.done.clone_from(&known.standing.done);
        next.standing.since = known.standing.since;
    } else if !next.is_enabled {
        next.standing.done = next.actions(now).to_vec();
    }
    if before != now {
        let summary = format!("Alarm updated from {} to {}", before.as_str(), now.as_str());
        record(context, &next, "StateUpdate", summary, Some(before));
        wake_services(context, &next.name);
        context.state.events.emit(Kind::Alarm, context.revision, context.now, || EventPayload::Alarm {
            name: next.name.clone(),
            description: next.spec.alarm_description().to_owned(),
            previous: before.as_str().to_owned(),
            state: now.as_str().to_owned(),
            reason: next.standing.reason.clone(),
            evidence: next.standing.evidence.clone(),
        });
    }
    context.state.cloudwatch.alarms.insert(next.name.clone(), Arc::new(next));
    true
}

/// Records the outcome of an action, unless the alarm has left the state that triggered the action.
fn record_outcome(context: &mut Context<'_>, action_outcome: &ActionOutcome) -> Reply {
    if !close_action(context, &action_outcome.alarm, action_outcome.since, &action_outcome.action)? {
        return UNCHANGED;
    }
    record_action(context, &action_outcome.alarm, &action_outcome.action, &action_outcome.failure);
    APPLIED
}

fn notify(context: &mut Context<'_>, notification: &Notification) -> Reply {
    let Notification { alarm, since, url, token, body } = notification;
    if !close_action(context, alarm, *since, url)? {
        return UNCHANGED;
    }
    let retry = Retry { max_age_seconds: NOTIFICATION_AGE_SECONDS, ..Retry::default() };
    let target = Arc::new(Target { retry, ..Target::plain(Destination::Url(url.clone())) });
    let delivery = Delivery::new(token.clone(), target, body.as_str().into(), context.now);
    let (origin, outbox) =
        (Origin::Alarm { name: alarm.clone(), url: url.clone() }, &mut context.state.events.outbox);
    // Drop pending deliveries: a retry for an earlier alarm state must not arrive after this notification.
    outbox.remove_origin(&origin);
    let enqueued = outbox.enqueue(&origin, delivery, context.now);
    // Delivery results go to the alarm's history. The outbox (the queue of outgoing deliveries) retains no status for
    // them, so nothing has to be cleaned up when the alarm changes.
    outbox.remove_status(&origin);
    if let Err(problem) = enqueued {
        record_action(context, alarm, url, &problem.message);
    }
    APPLIED
}

/// Marks an action as done. Returns `false` if it was already done, or if the alarm's state has changed after `since`.
fn close_action(
    context: &mut Context<'_>,
    name: &str,
    since: Timestamp,
    action: &String,
) -> Result<bool, Rejection> {
    let alarms = &mut context.state.cloudwatch.alarms;
    let mut alarm = alarms.get(name).map(|alarm| (**alarm).clone()).ok_or_else(|| gone("alarm", name))?;
    if alarm.standing.since != Some(since) || alarm.standing.done.contains(action) {
        return Ok(false);
    }
    alarm.standing.done.push(action.clone());
    alarms.insert(alarm.name.clone(), Arc::new(alarm));
    Ok(true)
}

/// Adds the result of an action to the history, if the alarm still exists. `failure` is empty after a success.
pub(crate) fn record_action(context: &mut Context<'_>, name: &str, action: &str, failure: &str) {
    let Some(alarm) = context.state.cloudwatch.alarms.get(name).cloned() else { return };
    let summary = match failure {
        "" => format!("Successfully executed action {action}"),
        failure => format!("Failed to execute action {action}: {failure}"),
    };
    record(context, &alarm, "Action", summary, None);
}

/// Finds the active services whose deployments monitor this alarm, and marks them as changed so that they are
/// reconciled.
fn wake_services(context: &mut Context<'_>, alarm: &str) {
    let services = context.state.services().filter(|service| {
        let configuration = service.spec.deployment_configuration.as_ref();
        let alarms = configuration.and_then(|configuration| configuration.alarms.as_ref());
        let is_named = alarms.is_some_and(|alarms| alarms.alarm_names.iter().any(|name| name == alarm));
        is_named && service.status == ServiceStatus::Active
    });
    for key in services.map(|service| service.key.clone()).collect::<Vec<_>>() {
        context.changed(Change::Service(key));
    }
}

fn record(context: &mut Context<'_>, alarm: &Alarm, kind: &str, summary: String, from: Option<AlarmState>) {
    let history = &mut context.state.cloudwatch.history;
    history.push_back(Arc::new(HistoryItem {
        alarm: alarm.name.clone(),
        is_composite: alarm.is_composite(),
        at: context.now,
        kind: kind.to_owned(),
        summary,
        evidence: from.map_or_else(|| "{}".to_owned(), |_| alarm.standing.evidence.clone()),
        from,
    }));
    while history.len() > ALARM_HISTORY {
        history.pop_front();
    }
}
