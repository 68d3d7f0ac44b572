//! The stored types of ECS services and their deployments.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use imbl::Vector;
use serde::{Deserialize, Serialize};

use crate::core::id::{DeploymentId, Generation, ServiceKey, TaskDefinitionKey};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::placement::PlacementRules;
use crate::ecs::placement::rejection::PlacementFailure;

pub mod availability;
pub mod endpoints;
pub mod event;
pub mod obstacle;
pub mod revert;
pub mod rollout;
pub mod settings;
pub mod shifting;
pub mod task_set;
pub mod trace;
pub mod trial;

use availability::Availability;
pub use event::{NewEvent, ServiceAction, ServiceEvent};
use rollout::{Records, TaskFailure};
use settings::DeploymentSettings;
use task_set::{Controller, TaskSet};

/// The feature level from which several calls change a service in one log entry, which carries its generation.
pub const TRANSACTION_LEVEL: u32 = 31;

/// If a task has run for this long, its exit does not count as part of a crash loop.
pub const STABLE_RUN: Duration = Duration::from_secs(60);

/// Two crashes this far apart do not count as the same crash loop, even if no task ran for `STABLE_RUN` in between.
/// This time is longer than any reasonable crash backoff.
pub const CRASH_LOOP_WINDOW: Duration = Duration::from_secs(1800);

/// An ECS service, which keeps a desired number of tasks of one task definition running.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Service {
    /// The service's cluster and name.
    pub key: ServiceKey,
    /// Incremented whenever the desired state changes. A planner's command for an older generation is rejected.
    pub generation: Generation,
    pub status: ServiceStatus,
    pub created_at: Timestamp,
    /// The principal that created the service.
    pub created_by: String,
    pub desired_count: u32,
    /// The task definition of the primary deployment.
    pub task_definition: TaskDefinitionKey,
    /// The limits on how far below and above the desired count a deployment may go.
    pub bounds: DeploymentBounds,
    /// The placement constraints and strategies for the service's tasks.
    pub placement: PlacementRules,
    /// The live deployments: the primary one first, then those being replaced, newest first. A steady service has
    /// exactly one.
    pub deployments: Vec<Deployment>,
    /// The most recent service events, oldest first. Bounded by [`crate::core::limits::EVENTS_PER_SERVICE`].
    pub events: Vector<ServiceEvent>,
    /// Why the last placement attempt failed. `None` once all tasks are placed or none is waiting.
    #[serde(default)]
    pub refused: Option<PlacementFailure>,
    /// Whether the service has been reported as being in a steady state. Cleared by any change that gives the planner
    /// work.
    pub steady: bool,
    /// The idempotency token of the request that created the service.
    pub client_token: Option<String>,
    /// The deployment controller type.
    #[serde(default)]
    pub controller: Controller,
    /// The task sets, with the primary one first. Used only with an external deployment controller.
    #[serde(default)]
    pub task_sets: Vec<TaskSet>,
    /// The parsed deployment configuration.
    #[serde(default)]
    pub settings: DeploymentSettings,
    /// The history of service revisions and service deployments.
    #[serde(default)]
    pub records: Records,
    /// The remaining settings in their API form, such as network configuration, load balancers and tags. Its counters,
    /// ARNs, deployments and events are empty.
    pub spec: Wire<pb::Service>,
    /// Whether the service is down.
    #[serde(default, skip_serializing_if = "Availability::is_empty")]
    pub availability: Availability,
}

/// The lifecycle status of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceStatus {
    /// The service has not been deleted.
    Active,
    /// The service was deleted, and its tasks are stopping.
    Draining,
    /// The service was deleted, but can still be described.
    Inactive,
}

/// The minimum and maximum task counts during a deployment, as percentages of the desired count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentBounds {
    /// The scheduler never takes the number of healthy tasks below ceil(desired count × this / 100).
    pub minimum_healthy_percent: u32,
    /// The number of RUNNING and PENDING tasks never exceeds floor(desired count × this / 100).
    pub maximum_percent: u32,
}

/// An ECS deployment: the rollout of one task definition in a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// The deployment's id, which its tasks carry as `startedBy`.
    pub id: DeploymentId,
    /// Whether this is the primary deployment or one that is being replaced.
    pub status: DeploymentStatus,
    pub task_definition: TaskDefinitionKey,
    /// The deployment's progress (`rolloutState` in the API).
    pub rollout: Rollout,
    /// The explanation of `rollout` (`rolloutStateReason` in the API).
    pub rollout_reason: String,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// The number of consecutive tasks that failed to start. Reset to zero when a task reaches RUNNING.
    pub failed_tasks: u32,
    /// The number of consecutive rounds of crashes. A task crashes if it stops on its own before running for
    /// `STABLE_RUN`. A round covers all tasks that started before its first crash, so a hundred tasks that fail
    /// together count once.
    pub crashes: u32,
    /// When the first crash of the latest round (tasks that fail together) was seen. The backoff for replacement tasks
    /// starts at this time, and grows with `crashes`.
    pub last_crash_at: Option<Timestamp>,
    /// The deployment's failures, and the resulting halt or backoff.
    #[serde(default)]
    pub trouble: FailureState,
    /// The trace of the change that is being carried out. Only the primary deployment has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<Box<trace::Trace>>,
}

/// A deployment's failures, and the resulting halt or backoff.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureState {
    /// Whether the deployment was abandoned: it starts no more tasks, and no tasks are stopped for it.
    #[serde(default)]
    pub halted: bool,
    /// When the replacements of failed tasks will start. `None` unless a backoff is in effect.
    #[serde(default)]
    pub next_attempt_at: Option<Timestamp>,
    /// The most recent task failure.
    #[serde(default)]
    pub last_failure: Option<TaskFailure>,
    /// The number of tasks that exited with 0. Counted only if the service has a restart policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_count: Option<u32>,
    /// The number of tasks that failed. Counted only if the service has a restart policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_count: Option<u32>,
    /// The number of failed tasks that were not replaced. Counted only if the service has a restart policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abandoned_count: Option<u32>,
}

/// Whether a deployment is the service's current one or is being replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentStatus {
    /// The deployment that the service is converging on.
    Primary,
    /// An earlier deployment whose tasks are being replaced.
    Active,
}

/// The progress of a deployment (`rolloutState` in the ECS API).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rollout {
    /// Tasks are still to be started or replaced.
    InProgress,
    /// The deployment has reached its desired count at least once.
    Completed,
    /// The deployment has failed, or cannot succeed at present.
    Failed,
}

// === impl ServiceStatus ===

impl ServiceStatus {
    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Draining => "DRAINING",
            Self::Inactive => "INACTIVE",
        }
    }
}

// === impl Deployment ===

impl Deployment {
    /// Creates a primary deployment that is in progress and has no failures.
    pub fn new(id: DeploymentId, task_definition: TaskDefinitionKey, now: Timestamp) -> Self {
        Self {
            id,
            status: DeploymentStatus::Primary,
            task_definition,
            rollout: Rollout::InProgress,
            rollout_reason: format!("ECS deployment {id} in progress."),
            created_at: now,
            updated_at: now,
            failed_tasks: 0,
            crashes: 0,
            last_crash_at: None,
            trouble: FailureState::default(),
            trace: None,
        }
    }

    /// Records a task failure. `ran` is how long the task ran, or `None` if it never started.
    pub fn count_crash(&mut self, task_created_at: Timestamp, ran: Option<Duration>, now: Timestamp) {
        if ran.is_none() {
            self.failed_tasks = self.failed_tasks.saturating_add(1);
        }
        self.updated_at = now;
        let last = self.last_crash_at;
        let is_isolated = last.is_none_or(|last| now.since(last) >= CRASH_LOOP_WINDOW);
        if is_isolated || ran.is_some_and(|ran| ran >= STABLE_RUN) {
            self.crashes = 1;
            self.last_crash_at = Some(now);
        } else if last.is_none_or(|last| task_created_at >= last) {
            self.crashes = self.crashes.saturating_add(1);
            self.last_crash_at = Some(now);
        }
    }
}

// === impl DeploymentStatus ===

impl DeploymentStatus {
    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "PRIMARY",
            Self::Active => "ACTIVE",
        }
    }
}

// === impl DeploymentBounds ===

impl Default for DeploymentBounds {
    /// Returns ECS's defaults for REPLICA services.
    fn default() -> Self {
        Self { minimum_healthy_percent: 100, maximum_percent: 200 }
    }
}

impl DeploymentBounds {
    /// Returns the minimum number of healthy tasks that the scheduler must keep.
    pub fn floor(self, desired_count: u32) -> u32 {
        share(desired_count, self.minimum_healthy_percent, u64::div_ceil)
    }

    /// Returns the maximum number of RUNNING and PENDING tasks that the scheduler allows.
    pub fn ceiling(self, desired_count: u32) -> u32 {
        share(desired_count, self.maximum_percent, |product, hundred| product / hundred)
    }
}

fn share(count: u32, percent: u32, divide: fn(u64, u64) -> u64) -> u32 {
    u32::try_from(divide(u64::from(count) * u64::from(percent), 100)).unwrap_or(u32::MAX)
}

// === impl Service ===

/// Lets [`crate::core::diff`] skip unchanged values by their address.
impl Eq for Service {}

impl Service {
    /// Returns the PRIMARY deployment. Every service with the ECS deployment controller has one unless it is INACTIVE.
    pub fn primary(&self) -> Option<&Deployment> {
        self.deployments.iter().find(|deployment| deployment.status == DeploymentStatus::Primary)
    }

    /// Returns whether this is a DAEMON service, which runs one task on every matching instance instead of a desired
    /// count.
    pub fn is_daemon(&self) -> bool {
        self.spec.scheduling_strategy() == pb::SchedulingStrategy::Daemon
    }

    /// Returns whether the service uses the CodeDeploy deployment controller.
    pub fn uses_codedeploy(&self) -> bool {
        let controller = self.spec.deployment_controller.as_ref();
        controller.is_some_and(|controller| controller.r#type() == pb::DeploymentControllerType::CodeDeploy)
    }

    /// Returns whether Availability Zone rebalancing is enabled, which moves running tasks to improve their spread.
    pub fn is_rebalanced(&self) -> bool {
        self.spec.availability_zone_rebalancing() == pb::AvailabilityZoneRebalancing::Enabled
    }

    /// Returns the live deployment with this id.
    pub fn deployment(&self, id: DeploymentId) -> Option<&Deployment> {
        self.deployments.iter().find(|deployment| deployment.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_the_floor_up_and_the_ceiling_down() {
        // Columns: desired count, minimum percent, maximum percent, expected floor, expected ceiling.
        let rows = [
            (4, 50, 200, 2, 8),
            (3, 50, 150, 2, 4),
            (1, 100, 200, 1, 2),
            (10, 0, 100, 0, 10),
            (7, 66, 133, 5, 9),
            (0, 100, 200, 0, 0),
        ];
        for (desired, minimum_healthy_percent, maximum_percent, floor, ceiling) in rows {
            let bounds = DeploymentBounds { minimum_healthy_percent, maximum_percent };
            assert_eq!(
                (bounds.floor(desired), bounds.ceiling(desired)),
                (floor, ceiling),
                "{desired} {bounds:?}"
            );
        }
    }
}
