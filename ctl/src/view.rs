//! Human-readable tables and descriptions of each resource type, as pure functions of API messages and the current
//! time.

pub(crate) mod admin;
pub(crate) mod alarm;
pub(crate) mod backup;
pub(crate) mod capacity;
pub(crate) mod chart;
pub(crate) mod cluster;
mod diagnosis;
pub(crate) mod finding;
pub(crate) mod host;
pub(crate) mod image;
pub(crate) mod instance;
pub(crate) mod key;
pub(crate) mod load;
pub(crate) mod load_balancer;
pub(crate) mod name;
pub(crate) mod rule;
pub(crate) mod scaling;
pub(crate) mod schedule;
pub(crate) mod scheduler;
pub(crate) mod secret;
pub(crate) mod security_group;
pub(crate) mod service;
pub(crate) mod service_deployment;
pub(crate) mod stack;
pub(crate) mod task;
pub(crate) mod task_definition;
pub(crate) mod usage;
pub(crate) mod volume;

use berth_proto::ecs::v1::{CapacityProviderStrategyItem, Tag};

/// Formats tags as `key=value, key=value`.
fn tags(tags: &[Tag]) -> String {
    let one = |tag: &Tag| format!("{}={}", tag.key(), tag.value());
    tags.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Formats a capacity provider strategy as `pool (weight 1, base 0), ...`.
fn strategy(items: &[CapacityProviderStrategyItem]) -> String {
    let one = |item: &CapacityProviderStrategyItem| {
        format!("{} (weight {}, base {})", item.capacity_provider(), item.weight(), item.base())
    };
    items.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Formats a count, or returns an empty string if the API did not report it.
fn count(count: Option<i32>) -> String {
    count.map(|count| count.to_string()).unwrap_or_default()
}
