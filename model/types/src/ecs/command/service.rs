//! The commands that change a service's desired state and record its progress.

use serde::{Deserialize, Serialize};

use super::RolloutStep;
use crate::core::id::{DeploymentId, Generation, ServiceKey, TaskDefinitionKey};
use crate::core::wire::Wire;
use crate::ecs::placement::PlacementRules;
use crate::ecs::service::availability::Availability;
use crate::ecs::service::rollout::{NewRecord, ServiceDeploymentStatus};
use crate::ecs::service::settings::DeploymentSettings;
use crate::ecs::service::{DeploymentBounds, NewEvent, Rollout, Service};

/// A change to a service's desired state. Fields that are `None` are left unchanged.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceUpdate {
    pub key: ServiceKey,
    /// The service generation that the request was validated against.
    pub generation: Generation,
    pub desired_count: Option<u32>,
    /// The minimum healthy and maximum percentages of tasks during a deployment.
    pub bounds: Option<DeploymentBounds>,
    /// The placement constraints and strategies.
    pub placement: Option<PlacementRules>,
    /// The service fields that the API returns as they were given.
    pub spec: Option<Wire<berth_proto::ecs::v1::Service>>,
    /// The deployment to start, if the update needs one.
    pub deployment: Option<NewDeployment>,
    /// The service's deployment settings.
    #[serde(default)]
    pub settings: Option<DeploymentSettings>,
}

/// A deployment to start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewDeployment {
    pub id: DeploymentId,
    /// The task definition that the deployment's tasks run.
    pub task_definition: TaskDefinitionKey,
    /// The service deployment that rolls this deployment out.
    #[serde(default)]
    pub record: Option<NewRecord>,
}

/// The progress of a service and its deployments, as determined by the service planner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceService {
    pub key: ServiceKey,
    /// The service generation that the planner read.
    pub generation: Generation,
    /// The deployments whose rollout state changed, each with its new state and the reason.
    pub rollouts: Vec<(DeploymentId, Rollout, String)>,
    /// The finished deployments, which are removed from the service.
    pub ended: Vec<DeploymentId>,
    /// Whether the service has reached a steady state.
    pub steady: bool,
    /// Whether a DRAINING service has no tasks left, and becomes INACTIVE.
    pub retire: bool,
    /// The service event messages to record. A message that repeats the service's newest event is dropped.
    pub events: Vec<NewEvent>,
    /// For a DAEMON service, the new desired count: the number of matching instances.
    #[serde(default)]
    pub desired_count: Option<u32>,
    /// The steps to apply to the service deployment, in order.
    #[serde(default)]
    pub steps: Vec<RolloutStep>,
}

/// A change to a service's availability, as determined by the outage planner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordAvailability {
    pub key: ServiceKey,
    /// The service generation that the planner read.
    pub generation: Generation,
    /// What the planner read. If the service has something else, the command is late or repeated, and does nothing.
    pub before: Availability,
    pub after: Availability,
    /// The service event that reports the change.
    pub event: Option<NewEvent>,
}

// === impl AdvanceService ===

impl AdvanceService {
    /// Returns a command that changes nothing, except that the service is not steady.
    pub fn of(service: &Service) -> Self {
        Self {
            key: service.key.clone(),
            generation: service.generation,
            rollouts: Vec::new(),
            ended: Vec::new(),
            steady: false,
            retire: false,
            events: Vec::new(),
            desired_count: None,
            steps: Vec::new(),
        }
    }

    /// Returns the reason if this ends the service deployment without its target, by a halt or a finished rollback.
    pub fn failure(&self) -> Option<&str> {
        self.steps.iter().find_map(|step| {
            let RolloutStep::End { status, reason } = step else { return None };
            (*status != ServiceDeploymentStatus::Successful).then_some(reason.as_str())
        })
    }

    /// Returns whether tasks that start after this no longer belong to the change that is being traced.
    pub fn ends_trace(&self) -> bool {
        self.steady || self.failure().is_some()
    }
}
