//! Applies the commands of archives.

use std::sync::Arc;

use berth_types::archive::Command;

use super::view;
use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::Put { secret, suffix, seen, archive } => {
            let known = context.state.secrets.get_mut(secret).filter(|known| known.suffix == *suffix);
            let known = known.ok_or_else(|| gone("secret", secret))?;
            if known.generation != *seen {
                return Err(Rejection::Stale { seen: *seen, current: known.generation });
            }
            let known = Arc::make_mut(known);
            known.generation += 1;
            known.changed_at = context.now;
            known.archive = Some(archive.clone());
        }
        Command::Expire(secrets) => {
            let (startable, mut unused) = (view::startable(context.state), secrets.clone());
            unused.retain(|(name, seen)| {
                !startable.contains(name.as_str())
                    && context.state.secret(name).is_some_and(|it| it.generation == *seen)
            });
            drop(startable);
            for (name, _) in &unused {
                context.state.secrets.remove(name);
            }
        }
    }
    APPLIED
}
