//! Task sets: groups of a service's tasks that an external deployment controller manages.

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use super::Deployment;
use crate::core::id::DeploymentId;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The deployment controller type of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Controller {
    /// The service scheduler runs the deployments.
    #[default]
    Ecs,
    /// An external controller deploys the service by managing its task sets.
    External,
}

/// A group of a service's tasks that share one task definition, sized as a percentage of the desired count.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TaskSet {
    /// The task set's id, task definition and failure counts, stored in the form of a deployment.
    pub deployment: Deployment,
    pub status: TaskSetStatus,
    /// The task set's share of the service's desired count, in hundredths of a percent.
    pub scale_basis_points: u32,
    /// Whether all tasks of the set were running and healthy when the planner last checked.
    pub stable: bool,
    /// When `stable` last changed.
    pub stable_at: Timestamp,
    /// The idempotency token of the request that created the task set.
    pub client_token: Option<String>,
    /// The remaining settings in their API form, such as the external id, network configuration and tags.
    pub spec: Wire<pb::TaskSet>,
}

/// The role of a task set in its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskSetStatus {
    /// The task set serves production traffic.
    Primary,
    /// The task set does not serve production traffic.
    Active,
    /// The task set was deleted, and its tasks are stopping.
    Draining,
}

// === impl TaskSet ===

impl TaskSet {
    pub fn id(&self) -> DeploymentId {
        self.deployment.id
    }

    /// Returns the task set's share of `desired_count`, rounded up. Source: ECS API, `computedDesiredCount`.
    pub fn computed_desired_count(&self, desired_count: u32) -> u32 {
        match self.status {
            TaskSetStatus::Draining => 0,
            TaskSetStatus::Primary | TaskSetStatus::Active => {
                let tasks = (u64::from(desired_count) * u64::from(self.scale_basis_points)).div_ceil(10_000);
                u32::try_from(tasks).unwrap_or(u32::MAX)
            }
        }
    }
}

// === impl TaskSetStatus ===

impl TaskSetStatus {
    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "PRIMARY",
            Self::Active => "ACTIVE",
            Self::Draining => "DRAINING",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::id::TaskDefinitionKey;

    #[test]
    fn the_computed_desired_count_is_rounded_up() {
        let definition = TaskDefinitionKey { family: "web".into(), revision: 1 };
        let now = Timestamp::default();
        let set = |scale_basis_points, status| TaskSet {
            deployment: Deployment::new(DeploymentId::new(1), definition.clone(), now),
            status,
            scale_basis_points,
            stable: false,
            stable_at: now,
            client_token: None,
            spec: Wire::default(),
        };
        // Columns: scale in basis points, desired count, expected number of tasks.
        for (scale, desired, tasks) in
            [(10_000, 3, 3), (5_000, 3, 2), (100, 3, 1), (0, 3, 0), (3_333, 100, 34), (10_000, 0, 0)]
        {
            assert_eq!(set(scale, TaskSetStatus::Active).computed_desired_count(desired), tasks);
            assert_eq!(set(scale, TaskSetStatus::Draining).computed_desired_count(desired), 0);
        }
    }
}
