//! Which cluster uses a capacity provider.

use crate::core::id::ClusterName;
use crate::state::State;

/// A cluster whose providers or default strategy name this one.
pub fn used_by<'a>(state: &'a State, name: &str) -> Option<&'a ClusterName> {
    let mut clusters = state.clusters();
    let user = clusters.find(|cluster| {
        let strategy = &cluster.spec.default_capacity_provider_strategy;
        cluster.spec.capacity_providers.iter().any(|used| used == name)
            || strategy.iter().any(|item| item.capacity_provider() == name)
    });
    user.map(|cluster| &cluster.name)
}
