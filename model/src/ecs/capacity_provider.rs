//! Capacity providers: named sets of container instances, and the groups that add to them.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::ClusterName;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::placement::{Constraint, PlacementRules};
use crate::ecs::task::{Queueing, Task};

mod division;

pub(crate) use division::Division;

/// The providers that every account has.
pub const BUILT_IN: [&str; 2] = ["FARGATE", SPOT];

/// The provider of tasks that the owner of a host may interrupt.
pub const SPOT: &str = "FARGATE_SPOT";

/// The attribute that names the provider of a container instance.
pub const ATTRIBUTE: &str = "berth.capacity-provider";

/// How long a task waits for capacity. Source: "Deep Dive on Amazon ECS Cluster Auto Scaling", which says 10 to 30 minutes.
pub const WAIT: Duration = Duration::from_secs(30 * 60);

const CONSTRAINT_PREFIX: &str = "attribute:berth.capacity-provider == '";

/// A provider that a user created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CapacityProvider {
    /// Its name, unique in the region.
    pub name: String,
    /// The cluster that it belongs to. Only a provider of managed instances has one.
    pub cluster: Option<ClusterName>,
    /// When it was created.
    pub created_at: Timestamp,
    /// Its settings and tags. ARN, name, cluster and status are empty in it.
    pub spec: Wire<pb::CapacityProvider>,
}

/// Whether a strategy uses providers that users created. It cannot mix them with the built-in ones.
pub fn is_custom(strategy: &[pb::CapacityProviderStrategyItem]) -> bool {
    strategy.first().is_some_and(|item| !BUILT_IN.contains(&item.capacity_provider()))
}

/// Whether the tasks of a service are Fargate tasks.
pub(crate) fn is_fargate(spec: &pb::Service) -> bool {
    let strategy = &spec.capacity_provider_strategy;
    spec.launch_type() == pb::LaunchType::Fargate || !(strategy.is_empty() || is_custom(strategy))
}

/// The provider to whose instances a task of this provider is confined. The built-in ones have no instances of their own.
pub fn pool(provider: Option<&str>) -> Option<&str> {
    provider.filter(|name| !BUILT_IN.contains(name))
}

/// The constraint that confines a task to the instances of a provider.
pub fn constraint(provider: &str) -> Constraint {
    Constraint::MemberOf(format!("{CONSTRAINT_PREFIX}{provider}'"))
}

/// The provider to which these rules confine a task.
pub fn required_by(rules: &PlacementRules) -> Option<&str> {
    rules.constraints.iter().rev().find_map(|constraint| match constraint {
        Constraint::MemberOf(text) => {
            text.strip_prefix(CONSTRAINT_PREFIX)?.strip_suffix('\'').filter(|name| !name.contains('\''))
        }
        Constraint::DistinctInstance | Constraint::InSubnets(_) => None,
    })
}

/// How a task waits for capacity that is requested now.
pub(crate) fn queueing(now: Timestamp) -> Queueing {
    Queueing { priority: 0, deadline: Some(now.plus(WAIT)), claimed_at: None }
}

// === impl CapacityProvider ===

impl CapacityProvider {
    /// Whether it is a provider of managed instances, which owns its group.
    pub fn is_managed_instances(&self) -> bool {
        self.spec.managed_instances_provider.is_some()
    }
}

// === impl Task ===

impl Task {
    /// Its capacity provider, if a strategy launched it.
    pub fn provider(&self) -> Option<&str> {
        self.spec.as_ref()?.capacity_provider_name.as_deref()
    }

    /// The provider whose instances it must run on.
    pub fn pool(&self) -> Option<&str> {
        pool(self.provider())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_constraint_of_a_provider_names_one() {
        let rules = |constraint| PlacementRules { constraints: vec![constraint], strategy: Vec::new() };
        assert_eq!(required_by(&rules(constraint("pool"))), Some("pool"));
        assert!(CONSTRAINT_PREFIX.contains(ATTRIBUTE));
        let either = format!("{CONSTRAINT_PREFIX}a' or attribute:rack == 'b'");
        assert_eq!(required_by(&rules(Constraint::MemberOf(either))), None);
    }
}
