//! Applies commands for managed daemons. Each command changes a daemon and its service together.

use std::sync::Arc;

use berth_types::core::id::ServiceKey;
use berth_types::ecs::command::ServiceUpdate;
use berth_types::ecs::daemon::{Command, Daemon, Settings};

use super::{service, task_definition};
use crate::apply::{Context, gone};
use crate::command::{Outcome, Rejection, Reply};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::Register(definition) => task_definition::register(context, definition),
        Command::Create(own, daemon) => {
            let outcome = service::create(context, own)?;
            if outcome == Outcome::Applied {
                context.state.daemons.daemons.insert(own.key.clone(), Arc::new(daemon.clone()));
            }
            Ok(outcome)
        }
        Command::Update(change, settings) => update(context, change, settings),
        Command::Delete(key) => {
            let daemon = updated(context, key)?;
            let outcome = service::delete(context, key)?;
            if outcome == Outcome::Applied {
                context.state.daemons.daemons.insert(key.clone(), Arc::new(daemon));
            }
            Ok(outcome)
        }
    }
}

fn update(context: &mut Context<'_>, change: &ServiceUpdate, settings: &Settings) -> Reply {
    let key = &change.key;
    let Some(deployment) = &change.deployment else {
        return Err(Rejection::Malformed(format!("{key} is updated without a deployment")));
    };
    let mut daemon = updated(context, key)?;
    let outcome = service::update(context, change)?;
    daemon.revisions.insert(deployment.id, Arc::new(settings.clone()));
    if let Some(own) = context.state.service(key) {
        let revisions = daemon.revisions.into_iter();
        daemon.revisions = revisions.filter(|(id, _)| own.records.revisions.contains_key(id)).collect();
    }
    context.state.daemons.daemons.insert(key.clone(), Arc::new(daemon));
    Ok(outcome)
}

/// Returns a copy of a daemon with `updated_at` set to the command's time.
fn updated(context: &Context<'_>, key: &ServiceKey) -> Result<Daemon, Rejection> {
    let daemon = context.state.daemons().get(key).ok_or_else(|| gone("daemon", key))?;
    Ok(Daemon { updated_at: context.now, ..daemon.clone() })
}
