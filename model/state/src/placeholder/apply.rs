//! Stores and deletes placeholders.

use std::sync::Arc;

use berth_types::placeholder::{Command, Placeholder};

use crate::apply::{APPLIED, Context};
use crate::command::{Rejection, Reply};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let all = &mut context.state.placeholders;
    match command {
        Command::Put(name, next) => {
            let current = all.get(name).map_or(0, |known| known.generation);
            if next.generation != current {
                return Err(Rejection::Stale { seen: next.generation, current });
            }
            all.insert(name.clone(), Arc::new(Placeholder { generation: current + 1, ..next.clone() }));
        }
        Command::Delete(names) => names.iter().for_each(|name| drop(all.remove(name))),
    }
    APPLIED
}
