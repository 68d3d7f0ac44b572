//! What is wanted of a service, and how far it is.

use serde::{Deserialize, Serialize};

use super::RolloutStep;
use crate::core::id::{DeploymentId, Generation, ServiceKey, TaskDefinitionKey};
use crate::core::wire::Wire;
use crate::ecs::placement::PlacementRules;
use crate::ecs::service::rollout::NewRecord;
use crate::ecs::service::settings::DeploymentSettings;
use crate::ecs::service::{DeploymentBounds, NewEvent, Rollout};

/// A change of what is wanted of a service. Members that are `None` leave things as they are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceUpdate {
    /// The service.
    pub key: ServiceKey,
    /// The generation that the caller saw.
    pub generation: Generation,
    /// How many tasks are wanted.
    pub desired_count: Option<u32>,
    /// How far a deployment may go.
    pub bounds: Option<DeploymentBounds>,
    /// Where tasks go.
    pub placement: Option<PlacementRules>,
    /// What is echoed.
    pub spec: Option<Wire<berth_proto::ecs::v1::Service>>,
    /// Starts a deployment.
    pub deployment: Option<NewDeployment>,
    /// How the service is deployed.
    #[serde(default)]
    pub settings: Option<DeploymentSettings>,
}

/// A deployment to start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewDeployment {
    /// Its id.
    pub id: DeploymentId,
    /// What its tasks run.
    pub task_definition: TaskDefinitionKey,
    /// The service deployment that rolls it out.
    #[serde(default)]
    pub record: Option<NewRecord>,
}

/// What the service planner found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceService {
    /// The service.
    pub key: ServiceKey,
    /// The generation that the planner saw.
    pub generation: Generation,
    /// Deployments whose rollout changed, and why.
    pub rollouts: Vec<(DeploymentId, Rollout, String)>,
    /// Deployments with nothing left to do.
    pub ended: Vec<DeploymentId>,
    /// Whether nothing is left to do for the service as a whole.
    pub steady: bool,
    /// Nothing is left of a DRAINING service: it becomes INACTIVE.
    pub retire: bool,
    /// Texts of events to record. One that repeats the newest of its kind is dropped.
    pub events: Vec<NewEvent>,
    /// For a DAEMON service: how many instances match.
    #[serde(default)]
    pub desired_count: Option<u32>,
    /// How its service deployment goes, in this order.
    #[serde(default)]
    pub steps: Vec<RolloutStep>,
}
