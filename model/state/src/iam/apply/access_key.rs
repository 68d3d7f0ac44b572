//! Applies the commands for access keys.

use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::AccessKey;

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::Reply;
use crate::state::Installation;

pub(crate) fn put(context: &mut Context<'_, Installation>, key: &AccessKey) -> Reply {
    if let Some(user) = key.user.as_ref().filter(|user| context.state.user(user).is_none()) {
        return Err(gone("user", user));
    }
    context.state.keys.insert(key.id.clone(), key.clone());
    context.changed(Change::AccessKey(key.id.clone()));
    APPLIED
}

pub(crate) fn delete(context: &mut Context<'_, Installation>, id: &str) -> Reply {
    if context.state.keys.remove(id).is_none() {
        return Err(gone("access key", id));
    }
    context.changed(Change::AccessKey(id.to_owned()));
    APPLIED
}

/// Records when access keys were last used. Controllers report uses in any order, so the latest time wins.
pub(crate) fn record_use(context: &mut Context<'_, Installation>, uses: &[(String, Timestamp)]) -> Reply {
    let mut reply = UNCHANGED;
    for (id, at) in uses {
        let Some(key) = context.state.keys.get_mut(id) else { continue };
        if key.last_used_at.is_none_or(|known| known < *at) {
            key.last_used_at = Some(*at);
            reply = APPLIED;
        }
    }
    reply
}
