//! Applies the commands of Secrets Manager.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::secretsmanager::Secret;
use berth_types::secretsmanager::command::{ChangeSecret, Deletion, MoveSecretStage, SetSecretPolicy};

use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};

pub(crate) fn change(context: &mut Context<'_>, change: &ChangeSecret) -> Reply {
    let current = context.state.secrets.get(&change.name).map_or(0, |secret| secret.generation);
    if change.seen != current {
        return Err(Rejection::Stale { seen: change.seen, current });
    }
    let mut secret = match context.state.secrets.get(&change.name) {
        Some(secret) => Secret::clone(secret),
        None => Secret {
            name: change.name.clone(),
            suffix: change.suffix.clone(),
            description: String::new(),
            key_id: String::new(),
            created_at: context.now,
            changed_at: context.now,
            delete_at: None,
            versions: Vec::new(),
            generation: 0,
            tags: BTreeMap::new(),
            policy: None,
            archive: None,
        },
    };
    secret.generation += 1;
    secret.changed_at = context.now;
    if let Some(description) = &change.description {
        secret.description.clone_from(description);
    }
    if let Some(key_id) = &change.key_id {
        secret.key_id.clone_from(key_id);
    }
    if let Some(tags) = &change.tags {
        secret.tags.clone_from(tags);
    }
    if let Some(version) = &change.version {
        secret.versions.retain(|known| Some(&known.id) != change.evicted.as_ref());
        secret.push(version.clone());
    }
    match change.deletion {
        None => {}
        // There is no recovery window, so delete the secret immediately.
        Some(Deletion::At(at)) if at <= context.now => {
            context.state.secrets.remove(&change.name);
            return APPLIED;
        }
        Some(Deletion::At(at)) => secret.delete_at = Some(at),
        Some(Deletion::Never) => secret.delete_at = None,
    }
    context.state.secrets.insert(secret.name.clone(), Arc::new(secret));
    APPLIED
}

pub(crate) fn move_stage(context: &mut Context<'_>, change: &MoveSecretStage) -> Reply {
    let Some(known) = context.state.secrets.get_mut(&change.name) else {
        return Err(gone("secret", &change.name));
    };
    if change.seen != known.generation {
        return Err(Rejection::Stale { seen: change.seen, current: known.generation });
    }
    if let Some(id) = change.to.as_deref().filter(|id| known.version(Some(*id), None).is_none()) {
        return Err(gone("secret version", id));
    }
    let secret = Arc::make_mut(known);
    secret.generation += 1;
    secret.changed_at = context.now;
    secret.move_stage(&change.stage, change.to.as_deref());
    APPLIED
}

pub(crate) fn set_policy(context: &mut Context<'_>, change: &SetSecretPolicy) -> Reply {
    let known = context.state.secrets.get_mut(&change.name).filter(|known| known.suffix == change.suffix);
    let secret = Arc::make_mut(known.ok_or_else(|| gone("secret", &change.name))?);
    secret.generation += 1;
    secret.changed_at = context.now;
    secret.policy.clone_from(&change.policy);
    APPLIED
}

/// Permanently deletes secrets whose recovery window has ended. Skips a secret that was restored in the meantime.
pub(crate) fn purge(context: &mut Context<'_>, names: &[String]) {
    for name in names {
        let deleted = context.state.secrets.get(name).and_then(|secret| secret.delete_at);
        if deleted.is_some_and(|at| at <= context.now) {
            context.state.secrets.remove(name);
        }
    }
}
