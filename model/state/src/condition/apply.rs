//! Applies the commands of conditions.

use std::sync::Arc;

use berth_types::condition::{Command, Round};
use berth_types::events::CONDITION_TYPE;
use berth_types::events::inbox::{EventPayload, Kind};

use crate::apply::{APPLIED, Context};
use crate::command::{Rejection, Reply};
use crate::state::{Installation, State};

pub(crate) fn apply(context: &mut Context<'_, Installation>, command: &Command) -> Reply {
    let tables = &mut context.state.conditions;
    match command {
        Command::Record(round) => return record(context, round),
        Command::SetName(name) => tables.name.clone_from(name),
        Command::SetLongestDelay(seconds) => tables.longest_delay_seconds = *seconds,
        Command::Silence { selector, until } => {
            tables.silences.insert(selector.clone(), *until);
            tables.silences.retain(|_, until| context.now < *until);
        }
        Command::SetHeartbeat(heartbeat) => tables.heartbeat.clone_from(heartbeat),
        Command::RecordHeartbeat { set_at, error } => {
            if let Some(heartbeat) = tables.heartbeat.as_mut().filter(|it| it.set_at == *set_at) {
                heartbeat.error = Some(error.clone());
            }
        }
    }
    APPLIED
}

fn record(context: &mut Context<'_, Installation>, round: &Round) -> Reply {
    let tables = &mut context.state.conditions;
    if round.generation != tables.generation {
        return Err(Rejection::Stale { seen: round.generation, current: tables.generation });
    }
    (tables.generation, tables.checked_at) = (round.generation + 1, round.checked_at);
    for (id, record) in &round.records {
        match record {
            Some(record) => tables.records.insert(id.clone(), record.clone()),
            None => tables.records.remove(id),
        };
    }
    for (region, detail) in &round.events {
        let state: &mut State = match region.as_ref().and_then(|name| context.state.regions.get_mut(name)) {
            Some(other) => Arc::make_mut(other),
            None => context.state,
        };
        state.revision = context.revision;
        state.events.emit(Kind::Notice, context.revision, context.now, || EventPayload::Notice {
            detail_type: CONDITION_TYPE.to_owned(),
            resources: Vec::new(),
            detail: detail.clone(),
        });
    }
    // The console reloads its list on this change.
    context.has_history_entries |= !round.records.is_empty();
    APPLIED
}
