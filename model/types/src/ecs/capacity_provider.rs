//! Capacity providers: named sets of container instances, and the Auto Scaling groups that add instances to them.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::ClusterName;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::placement::{Constraint, PlacementRules};
use crate::ecs::task::{Queueing, Task};

mod distribution;

pub use distribution::Distribution;

/// The built-in capacity providers, which every account has.
pub const BUILT_IN: [&str; 2] = ["FARGATE", SPOT];

/// The built-in provider for tasks that the owner of a host may interrupt.
pub const SPOT: &str = "FARGATE_SPOT";

/// The attribute that names the provider of a container instance.
pub const ATTRIBUTE: &str = "berth.capacity-provider";

/// How long a task waits for capacity. Source: "Deep Dive on Amazon ECS Cluster Auto Scaling", which says 10 to 30 minutes.
pub const CAPACITY_TIMEOUT: Duration = Duration::from_secs(30 * 60);

const CONSTRAINT_PREFIX: &str = "attribute:berth.capacity-provider == '";

/// A capacity provider that a user created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CapacityProvider {
    /// The name, unique in the region.
    pub name: String,
    /// The cluster that the provider belongs to. Only a provider of managed instances has one.
    pub cluster: Option<ClusterName>,
    pub created_at: Timestamp,
    /// The provider's settings and tags. The message's ARN, name, cluster and status are left empty.
    pub spec: Wire<pb::CapacityProvider>,
}

/// Returns whether a strategy uses providers that users created. A strategy cannot mix those with the built-in
/// providers.
pub fn is_custom(strategy: &[pb::CapacityProviderStrategyItem]) -> bool {
    strategy.first().is_some_and(|item| !BUILT_IN.contains(&item.capacity_provider()))
}

/// Whether the tasks of a service are Fargate tasks.
pub fn is_fargate(spec: &pb::Service) -> bool {
    let strategy = &spec.capacity_provider_strategy;
    spec.launch_type() == pb::LaunchType::Fargate || !(strategy.is_empty() || is_custom(strategy))
}

/// Returns the provider whose instances a task is confined to: `provider` itself, or `None` for a built-in provider,
/// which has no dedicated instances.
pub fn pool(provider: Option<&str>) -> Option<&str> {
    provider.filter(|name| !BUILT_IN.contains(name))
}

/// Returns the placement constraint that confines a task to the instances of a capacity provider.
pub fn constraint(provider: &str) -> Constraint {
    Constraint::MemberOf(format!("{CONSTRAINT_PREFIX}{provider}'"))
}

/// Returns the capacity provider that these placement rules confine a task to, if any.
pub fn required_by(rules: &PlacementRules) -> Option<&str> {
    rules.constraints.iter().rev().find_map(|constraint| match constraint {
        Constraint::MemberOf(text) => {
            text.strip_prefix(CONSTRAINT_PREFIX)?.strip_suffix('\'').filter(|name| !name.contains('\''))
        }
        Constraint::DistinctInstance | Constraint::InSubnets(_) => None,
    })
}

/// Returns the queue settings for a task that starts waiting for capacity at `now`.
pub fn queueing(now: Timestamp) -> Queueing {
    Queueing { priority: 0, deadline: Some(now.plus(CAPACITY_TIMEOUT)), claimed_at: None }
}

// === impl CapacityProvider ===

impl CapacityProvider {
    /// Returns whether this is a managed instances provider, which owns its Auto Scaling group.
    pub fn is_managed_instances(&self) -> bool {
        self.spec.managed_instances_provider.is_some()
    }
}

// === impl Task ===

impl Task {
    /// Returns the task's capacity provider, if it was launched with a capacity provider strategy.
    pub fn provider(&self) -> Option<&str> {
        self.spec.as_ref()?.capacity_provider_name.as_deref()
    }

    /// Returns the capacity provider whose instances the task must run on, if any.
    pub fn pool(&self) -> Option<&str> {
        pool(self.provider())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_provider_constraint_confines_a_task_to_a_provider() {
        let rules = |constraint| PlacementRules { constraints: vec![constraint], strategy: Vec::new() };
        assert_eq!(required_by(&rules(constraint("pool"))), Some("pool"));
        assert!(CONSTRAINT_PREFIX.contains(ATTRIBUTE));
        let either = format!("{CONSTRAINT_PREFIX}a' or attribute:rack == 'b'");
        assert_eq!(required_by(&rules(Constraint::MemberOf(either))), None);
    }
}
