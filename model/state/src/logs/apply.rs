//! Applies the commands for log groups and resource policies. Streams and events are not in the replicated state.

use std::sync::Arc;

use berth_types::logs::{LogGroup, SetPolicy};

use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};

pub(crate) fn put(context: &mut Context<'_>, group: &LogGroup) -> Reply {
    let current = context.state.log_groups.get(&group.name).map_or(0, |known| known.generation);
    if group.generation != current + 1 {
        return Err(Rejection::Stale { seen: group.generation.saturating_sub(1), current });
    }
    context.state.log_groups.insert(group.name.clone(), Arc::new(group.clone()));
    APPLIED
}

pub(crate) fn delete(context: &mut Context<'_>, name: &str, id: u64) -> Reply {
    match context.state.log_groups.get(name) {
        Some(group) if group.id == id => {
            context.state.log_groups.remove(name);
            context.state.log_policies.remove(&context.state.scope.log_group(name));
            APPLIED
        }
        _ => Err(gone("log group", name)),
    }
}

pub(crate) fn set_policy(context: &mut Context<'_>, change: &SetPolicy) -> Reply {
    let policies = &mut context.state.log_policies;
    let current = policies.get(&change.key).map_or(0, |known| known.generation);
    if change.seen != current {
        return Err(Rejection::Stale { seen: change.seen, current });
    }
    match &change.policy {
        Some(policy) => policies.insert(change.key.clone(), Arc::new(policy.clone())),
        None => policies.remove(&change.key),
    };
    APPLIED
}
