//! Applies the commands of ingress.

use std::sync::Arc;

use berth_types::ingress::{Action, Command, Tables};

use crate::apply::{APPLIED, Context};
use crate::command::{Rejection, Reply};

/// A provider's API fails now and then, so only this many failures in a row are announced.
const ANNOUNCED_AFTER: u32 = 3;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let ingress = &mut context.state.ingress;
    if command.generation != ingress.generation {
        return Err(Rejection::Stale { seen: command.generation, current: ingress.generation });
    }
    match &command.action {
        Action::Configure(settings) => {
            if settings.program.is_none() {
                *ingress = Tables::default();
            }
            (ingress.settings, ingress.generation) = (Arc::new(settings.clone()), command.generation + 1);
        }
        Action::Choose(hosts) => {
            (ingress.chosen, ingress.generation) = (hosts.clone(), command.generation + 1)
        }
        Action::RecordSuccess => {
            if ingress.published != ingress.chosen {
                (ingress.published, ingress.published_at) = (ingress.chosen.clone(), context.now);
            }
            (ingress.attempted, ingress.error) = (command.generation, String::new());
            if std::mem::take(&mut ingress.failures) >= ANNOUNCED_AFTER {
                context.announce_maintenance("INGRESS_RECOVERED", "The ingress program works again.");
            }
        }
        Action::RecordFailure(error) => {
            (ingress.attempted, ingress.error) = (command.generation, error.clone());
            ingress.failures = ingress.failures.saturating_add(1);
            if ingress.failures == ANNOUNCED_AFTER {
                let reason =
                    format!("The ingress program fails, so clients cannot be moved off a lost host: {error}");
                context.announce_maintenance("INGRESS_FAILED", &reason);
            }
        }
    }
    APPLIED
}
