//! Validates capacity provider strategies, which divide tasks between providers.

use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::ecs::capacity_provider::{CapacityProvider, is_custom};

/// The maximum number of providers in a strategy. Source: ECS API, `CapacityProviderStrategyItem`.
const ITEMS: usize = 20;
const WEIGHTS: std::ops::RangeInclusive<i32> = 0..=1_000;
const BASES: std::ops::RangeInclusive<i32> = 0..=100_000;

/// Rejects a capacity provider strategy that is invalid regardless of the cluster.
fn check(items: &[pb::CapacityProviderStrategyItem]) -> Result<(), ApiError> {
    if items.len() > ITEMS {
        return Err(ApiError::invalid(format!("A strategy can have at most {ITEMS} capacity providers.")));
    }
    for item in items {
        if item.capacity_provider().is_empty() {
            return Err(ApiError::invalid("capacityProvider can not be blank."));
        }
        if !WEIGHTS.contains(&item.weight()) || !BASES.contains(&item.base()) {
            let text = "The weight of a capacity provider must be between 0 and 1000, its base between 0 and 100000.";
            return Err(ApiError::invalid(text));
        }
    }
    if items.iter().filter(|item| item.base() > 0).count() > 1 {
        return Err(ApiError::invalid("Only one capacity provider of a strategy can have a base."));
    }
    if items.len() > 1 && items.iter().all(|item| item.weight() == 0) {
        let text = "A strategy with more than one capacity provider needs one with a weight above 0.";
        return Err(ApiError::invalid(text));
    }
    let is_fargate =
        |item: &pb::CapacityProviderStrategyItem| item.capacity_provider().starts_with("FARGATE");
    if items.iter().any(is_fargate) && !items.iter().all(is_fargate) {
        let text = "A capacity provider strategy cannot contain a mix of capacity providers using Auto Scaling \
                    groups and Fargate providers. Specify one or the other and try again.";
        return Err(ApiError::invalid(text));
    }
    Ok(())
}

/// Validates a strategy for a cluster with the given `providers`, and returns it with default weights and bases filled
/// in, as ECS shows it.
pub(crate) fn check_for_cluster(
    items: &[pb::CapacityProviderStrategyItem],
    providers: &[String],
    view: &State,
) -> Result<Vec<pb::CapacityProviderStrategyItem>, ApiError> {
    check(items)?;
    let unknown = items.iter().any(|item| providers.iter().all(|known| known != item.capacity_provider()));
    if unknown {
        let text = "The specified capacity provider strategy cannot contain a capacity provider that is not \
                    associated with the cluster. Associate the capacity provider with the cluster or specify a valid \
                    capacity provider and try again.";
        return Err(ApiError::invalid(text));
    }
    if items.iter().any(|item| is_managed(item, view)) && !items.iter().all(|item| is_managed(item, view)) {
        let text = "A capacity provider strategy cannot contain a mix of capacity providers using Auto Scaling \
                    groups and managed instances. Specify one or the other and try again.";
        return Err(ApiError::invalid(text));
    }
    let is_repeated = |(at, item): (usize, &pb::CapacityProviderStrategyItem)| {
        items[..at].iter().any(|earlier| earlier.capacity_provider == item.capacity_provider)
    };
    if is_custom(items) && items.iter().enumerate().any(is_repeated) {
        return Err(ApiError::invalid("A capacity provider strategy cannot name a capacity provider twice."));
    }
    Ok(with_defaults(items))
}

/// Returns whether a strategy item names a managed instances provider.
pub(crate) fn is_managed(item: &pb::CapacityProviderStrategyItem, view: &State) -> bool {
    view.capacity_provider(item.capacity_provider()).is_some_and(CapacityProvider::is_managed_instances)
}

/// Returns a copy of the strategy in which omitted weights and bases are 0, as ECS fills them in.
pub(crate) fn with_defaults(
    items: &[pb::CapacityProviderStrategyItem],
) -> Vec<pb::CapacityProviderStrategyItem> {
    let filled = |item: &pb::CapacityProviderStrategyItem| pb::CapacityProviderStrategyItem {
        weight: Some(item.weight()),
        base: Some(item.base()),
        ..item.clone()
    };
    items.iter().map(filled).collect()
}
