//! Capacity providers.

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::command::Reply;
use crate::core::error::ApiError;
use crate::ecs::capacity_provider::CapacityProvider;
use crate::ecs::view::capacity_provider::used_by;

pub(crate) fn put(context: &mut Context<'_>, provider: &CapacityProvider) -> Reply {
    let before = context.state.capacity_providers.insert(provider.name.clone(), provider.clone());
    if before.as_ref() == Some(provider) { UNCHANGED } else { APPLIED }
}

pub(crate) fn delete(context: &mut Context<'_>, name: &str) -> Reply {
    if let Some(cluster) = used_by(context.state, name) {
        let text = format!("The capacity provider {name} is now in use by cluster {cluster}.");
        return Err(ApiError::invalid(text).into());
    }
    let removed = context.state.capacity_providers.remove(name);
    removed.map_or_else(|| Err(gone("capacity provider", name)), |_| APPLIED)
}
