//! Applies capacity provider commands to the state.

use berth_types::core::error::ApiError;
use berth_types::ecs::capacity_provider::CapacityProvider;

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::command::Reply;
use crate::ecs::view::capacity_provider::{check_group_is_free, lists};

pub(crate) fn put(context: &mut Context<'_>, provider: &CapacityProvider) -> Reply {
    if provider.cluster.as_ref().is_some_and(|name| context.state.active_cluster(name).is_none()) {
        return Err(ApiError::cluster_not_found().into());
    }
    match context.state.capacity_provider(&provider.name) {
        None => check_group_is_free(context.state, provider)?,
        // Two requests created the provider concurrently. Replacing the first request's provider would leak its Auto
        // Scaling group.
        Some(known) if known.is_managed_instances() && known.created_at != provider.created_at => {
            return Err(ApiError::client("The specified capacity provider already exists.").into());
        }
        Some(_) => {}
    }
    let before = context.state.capacity_providers.insert(provider.name.clone(), provider.clone());
    if before.as_ref() == Some(provider) { UNCHANGED } else { APPLIED }
}

pub(crate) fn delete(context: &mut Context<'_>, name: &str) -> Reply {
    if let Some(cluster) = context.state.clusters().find(|cluster| lists(cluster, name)) {
        let text = format!("The capacity provider {name} is now in use by cluster {}.", cluster.name);
        return Err(ApiError::invalid(text).into());
    }
    let removed = context.state.capacity_providers.remove(name);
    removed.map_or_else(|| Err(gone("capacity provider", name)), |_| APPLIED)
}
