//! Applies the commands for IAM roles and identity providers.

use std::sync::Arc;

use berth_types::iam::{IdentityProvider, Role};

use crate::access::apply::{note_policy_removed, prune_restrictions};
use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};
use crate::state::Installation;

pub(crate) mod access_key;
pub(crate) mod entity;
mod login;

/// Creates or replaces a role. Rejects the command as stale unless its generation is one more than the stored
/// generation.
pub(crate) fn put_role(context: &mut Context<'_, Installation>, role: &Role) -> Reply {
    let current = context.state.roles.get(&role.name).map_or(0, |known| known.generation);
    if role.generation != current + 1 {
        return Err(Rejection::Stale { seen: role.generation.saturating_sub(1), current });
    }
    let before = context.state.roles.insert(role.name.clone(), Arc::new(role.clone()));
    if before.is_some_and(|before| before.has_policies()) && !role.has_policies() {
        note_policy_removed(context.state, &role.name);
    }
    APPLIED
}

pub(crate) fn delete_role(context: &mut Context<'_, Installation>, name: &str) -> Reply {
    if context.state.roles.remove(name).ok_or_else(|| gone("role", name))?.has_policies() {
        note_policy_removed(context.state, name);
    }
    prune_restrictions(context.state);
    APPLIED
}

/// Creates or updates an identity provider. Rejects an update as stale unless its generation is one more than the
/// stored generation.
pub(crate) fn put_provider(context: &mut Context<'_, Installation>, provider: &IdentityProvider) -> Reply {
    if let Some(seen) = provider.generation.checked_sub(1) {
        let known = context.state.identity_providers.get(&provider.place);
        let current = known.ok_or_else(|| gone("identity provider", &provider.place))?.generation;
        if seen != current {
            return Err(Rejection::Stale { seen, current });
        }
    }
    context.state.identity_providers.insert(provider.place.clone(), Arc::new(provider.clone()));
    APPLIED
}

pub(crate) fn delete_provider(context: &mut Context<'_, Installation>, place: &str) -> Reply {
    let removed = context.state.identity_providers.remove(place);
    removed.map(|_| ()).ok_or_else(|| gone("identity provider", place))?;
    APPLIED
}
