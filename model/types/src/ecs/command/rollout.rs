//! The commands that change service deployments. They come from the planner, from users and from lifecycle hooks.

use serde::{Deserialize, Serialize};

use crate::core::id::{DeploymentId, Generation, HookId, ServiceDeploymentId, ServiceKey, TaskId};
use crate::core::time::Timestamp;
use crate::ecs::service::rollout::{
    HookRun, HookStatus, NewRecord, ServiceDeploymentStatus, Stage, StopKind,
};
use crate::ecs::service::settings::HookAction;
use crate::ecs::service::task_set::TaskSet;
use crate::ecs::service::trial::TrialStep;

/// One of the planner's decisions about a service deployment. Steps that concern the current service deployment are
/// ignored if none is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutStep {
    /// These tasks fail their health checks, and count as failures from now on.
    Unhealthy(Vec<TaskId>),
    /// These tasks failed their health checks during a deployment, but only after running for a long time, for example
    /// because of a grace period. They still count towards the circuit breaker's threshold.
    UnhealthyLate(Vec<TaskId>),
    /// Resets the service deployment's failure count, because a task became healthy.
    ForgetFailures,
    /// Sets the time at which replacements for this deployment's failed tasks start. `None` ends the backoff.
    RetryAt(DeploymentId, Option<Timestamp>),
    /// Moves the service deployment to this stage.
    Enter(Stage),
    /// Starts a run of a lifecycle hook.
    BeginHook(HookRun),
    /// Ends a run of a lifecycle hook.
    EndHook {
        id: HookId,
        /// The hook's final status.
        status: HookStatus,
        /// The human-readable reason for the status.
        reason: String,
    },
    /// Rolls the service deployment back to an earlier revision.
    RollBack {
        /// The revision to roll back to.
        to: DeploymentId,
        /// The human-readable reason for the rollback.
        reason: String,
    },
    /// Halts this deployment, so that it starts no more tasks.
    Halt(DeploymentId),
    /// Ends the service deployment.
    End {
        /// The final status.
        status: ServiceDeploymentStatus,
        /// The human-readable reason for the status. May be empty.
        reason: String,
    },
    /// Sets the service deployment's status reason without ending it.
    Say(String),
    /// Assigns target groups to a revision, one for each of its load balancers.
    Assign {
        /// The revision that gets the target groups.
        deployment: DeploymentId,
        /// The target groups to assign to the service revision.
        groups: Vec<String>,
        /// The revision that keeps receiving the traffic until the traffic shift, if any.
        before: Option<DeploymentId>,
    },
    /// Sets the target revision's share of the traffic, in thousandths.
    Shift(u32),
    /// Changes the trial of this deployment.
    Trial(DeploymentId, Box<TrialStep>),
}

/// A user's request to stop a service deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopServiceDeployment {
    pub key: ServiceKey,
    pub id: ServiceDeploymentId,
    /// Whether to abort the service deployment or roll it back.
    pub kind: StopKind,
}

/// A user's decision for a lifecycle hook that is awaiting action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContinueServiceDeployment {
    pub key: ServiceKey,
    pub id: ServiceDeploymentId,
    pub hook: HookId,
    /// Whether to continue the service deployment or roll it back.
    pub action: HookAction,
}

/// Records the result of a lifecycle hook's webhook call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordHook {
    pub key: ServiceKey,
    pub id: ServiceDeploymentId,
    pub hook: HookId,
    /// The hook's final status: succeeded or failed.
    pub status: HookStatus,
    /// The human-readable reason for the status.
    pub reason: String,
}

/// A user's request to redeploy an earlier revision of a service, with the images that it ran.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RollBackService {
    pub key: ServiceKey,
    /// The service generation that the request was validated against.
    pub generation: Generation,
    /// The earlier revision to redeploy.
    pub revision: DeploymentId,
    /// The id of the new deployment that runs the revision again.
    pub deployment: DeploymentId,
    /// The service deployment to create for the rollback.
    pub record: NewRecord,
}

/// A change to the task sets of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChangeTaskSets {
    pub key: ServiceKey,
    /// The service generation that the proposer read.
    pub generation: Generation,
    pub change: TaskSetChange,
}

/// An operation on the task sets of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TaskSetChange {
    /// Creates a task set.
    Create(Box<TaskSet>),
    /// Sets a task set's scale, its share of the service's desired count.
    Scale {
        /// The task set's id.
        id: DeploymentId,
        /// The scale, in hundredths of a percent.
        basis_points: u32,
    },
    /// Makes a task set PRIMARY. The previous primary task set becomes ACTIVE.
    Promote(DeploymentId),
    /// Starts deleting a task set by making it DRAINING.
    Delete(DeploymentId),
    /// Records the planner's findings: changes in the stability of task sets, and DRAINING task sets that can be
    /// removed.
    Advance {
        /// The task sets whose stability changed, each with whether it is now stable.
        stable: Vec<(DeploymentId, bool)>,
        /// The DRAINING task sets that have no tasks left.
        gone: Vec<DeploymentId>,
    },
}

// === impl ChangeTaskSets ===

impl ChangeTaskSets {
    /// Returns whether the command creates a task set with load balancers.
    pub fn has_balancers(&self) -> bool {
        matches!(&self.change, TaskSetChange::Create(set) if !set.spec.load_balancers.is_empty())
    }

    /// Returns whether the command creates a task set with service discovery registries.
    pub fn has_registries(&self) -> bool {
        matches!(&self.change, TaskSetChange::Create(set) if !set.spec.service_registries.is_empty())
    }
}
