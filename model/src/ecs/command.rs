//! The commands of ECS. They are stored, so fields may be added but never renamed.

use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, Generation, InstanceId, ServiceKey, TaskDefinitionKey, TaskId};
use crate::core::tag::Tag;
use crate::core::time::Timestamp;
use crate::ecs::container_instance::InstanceStatus;
use crate::ecs::placement::refusal::Refused;
use crate::ecs::task::{Observed, StopCode, Task};

mod queue;
mod rollout;
mod service;

pub use queue::{PlaceTasks, Placing, QueueTasks};
pub use rollout::{
    ChangeTaskSets, ContinueServiceDeployment, RecordHook, RollBackService, RolloutStep,
    StopServiceDeployment, TaskSetChange,
};
pub use service::{AdvanceService, NewDeployment, ServiceUpdate};

/// A line about a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskNote {
    /// The task.
    pub task: TaskId,
    /// For people.
    pub message: String,
}

/// Tags to put on a resource and to take away.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tagging {
    /// The resource.
    pub resource: Taggable,
    /// To put; one with the key of another takes its place.
    pub put: Vec<Tag>,
    /// Keys of those to take away.
    pub remove: Vec<String>,
}

/// What has tags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Taggable {
    /// A cluster.
    Cluster(ClusterName),
    /// A service.
    Service(ServiceKey),
    /// A revision of a task definition.
    TaskDefinition(TaskDefinitionKey),
    /// A task.
    Task(TaskId),
    /// A container instance.
    Instance(InstanceId),
    /// A capacity provider.
    CapacityProvider(String),
    /// A gateway.
    Gateway(String),
}

/// A setting of the account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountSetting {
    /// Whose it is; `None` is the default of all.
    pub principal: Option<String>,
    /// Its name.
    pub name: String,
    /// `None` takes it back.
    pub value: Option<String>,
}

/// Tasks to protect from scale-in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskProtection {
    /// The tasks.
    pub tasks: Vec<TaskId>,
    /// Until when; `None` ends the protection.
    pub until: Option<Timestamp>,
}

/// What became of the last attempt to place tasks of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRefusal {
    /// The service.
    pub key: ServiceKey,
    /// The generation that the planner saw.
    pub generation: Generation,
    /// Why they found no place; `None` when they did.
    pub refused: Option<Refused>,
}

/// Tasks to start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StartTasks {
    /// For a service: which, and the generation that the planner saw.
    pub service: Option<(ServiceKey, Generation)>,
    /// The tasks, each with its instance. One that no longer fits is rejected alone, unless it has `scheduling.queue`: then it
    /// waits, and so does one without an instance. At most
    /// [`crate::core::limits::TASKS_PER_COMMAND`].
    pub tasks: Vec<Task>,
}

/// Tasks that should stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopTasks {
    /// For a service: which, and the generation that the planner saw.
    pub service: Option<(ServiceKey, Generation)>,
    /// The tasks. One that should stop already keeps its first reason.
    pub tasks: Vec<TaskId>,
    /// The kind of reason.
    pub code: StopCode,
    /// The reason.
    pub reason: String,
}

/// Instances to set ACTIVE or DRAINING.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetInstanceStatus {
    /// The instances.
    pub ids: Vec<InstanceId>,
    /// ACTIVE or DRAINING.
    pub status: InstanceStatus,
    /// When what is left of services' tasks on DRAINING instances is stopped.
    #[serde(default)]
    pub deadline: Option<Timestamp>,
    /// Whether tasks that no service wants are stopped then as well.
    #[serde(default)]
    pub stop_standalone: bool,
}

// === impl SetInstanceStatus ===

impl SetInstanceStatus {
    /// Sets a status, without a deadline for what is on the instances.
    pub fn new(ids: Vec<InstanceId>, status: InstanceStatus) -> Self {
        Self { ids, status, deadline: None, stop_standalone: false }
    }
}

/// What an agent saw of one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    /// The task.
    pub task: TaskId,
    /// All of it.
    pub observed: Observed,
}
