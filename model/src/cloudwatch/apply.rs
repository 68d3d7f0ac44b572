//! Alarms.

use std::sync::Arc;

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::cloudwatch::evaluate::AlarmState;
use crate::cloudwatch::limits::ALARM_HISTORY;
use crate::cloudwatch::{Alarm, Command, Deed, HistoryItem, Transition};
use crate::command::{Rejection, Reply};
use crate::ecs::service::ServiceStatus;
use crate::events::inbox::{Fact, Kind};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::PutAlarm(alarm) => put(context, alarm),
        Command::DeleteAlarms(names) => {
            let known = |name: &&String| context.state.cloudwatch.alarms.contains_key(*name);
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
            let changed = transitions.iter().filter(|transition| set(context, transition)).count();
            if changed == 0 { UNCHANGED } else { APPLIED }
        }
        Command::NoteAction(deed) => note(context, deed),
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

/// Void unless its generation is the next. How it is stays.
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

/// Whether an alarm is in another state now.
fn set(context: &mut Context<'_>, transition: &Transition) -> bool {
    let known = context.state.cloudwatch.alarms.get(&transition.alarm);
    let known = known.filter(|known| known.generation == transition.generation).cloned();
    let Some(known) = known.filter(|known| known.standing != transition.standing) else { return false };
    let (before, now) = (known.standing.state, transition.standing.state);
    let mut next = Alarm { standing: transition.standing.clone(), ..(*known).clone() };
    // Only a change asks for actions, and only where they are wanted.
    if before == now && known.standing.since.is_some() {
        next.standing.done.clone_from(&known.standing.done);
        next.standing.since = known.standing.since;
    } else if !next.is_enabled {
        next.standing.done = next.actions(now).to_vec();
    }
    if before != now {
        let summary = format!("Alarm updated from {} to {}", before.as_str(), now.as_str());
        record(context, &next, "StateUpdate", summary, Some(before));
        wake(context, &next.name);
        context.state.events.emit(Kind::Alarm, context.revision, context.now, || Fact::Alarm {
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

/// What belongs to a state that is over says nothing any more.
fn note(context: &mut Context<'_>, deed: &Deed) -> Reply {
    let alarm = context.state.cloudwatch.alarms.get(&deed.alarm).map(|alarm| (**alarm).clone());
    let mut alarm = alarm.ok_or_else(|| gone("alarm", &deed.alarm))?;
    if alarm.standing.since != Some(deed.since) || alarm.standing.done.contains(&deed.action) {
        return UNCHANGED;
    }
    let summary = match deed.failure.as_str() {
        "" => format!("Successfully executed action {}", deed.action),
        failure => format!("Failed to execute action {}: {failure}", deed.action),
    };
    record(context, &alarm, "Action", summary, None);
    alarm.standing.done.push(deed.action.clone());
    context.state.cloudwatch.alarms.insert(alarm.name.clone(), Arc::new(alarm));
    APPLIED
}

/// Deployments that an alarm may end look at it.
fn wake(context: &mut Context<'_>, alarm: &str) {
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
