//! The commands of ECS. They are stored, so fields may be added but never renamed.

use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, Generation, InstanceId, ServiceKey, TaskDefinitionKey, TaskId};
use crate::core::tag::Tag;
use crate::core::time::Timestamp;
use crate::ecs::container_instance::InstanceStatus;
use crate::ecs::placement::rejection::PlacementFailure;
use crate::ecs::task::{Observed, StopCode, Task};

mod queue;
mod rollout;
mod service;

pub use queue::{PlaceTasks, QueueTasks, QueuedPlacement};
pub use rollout::{
    ChangeTaskSets, ContinueServiceDeployment, RecordHook, RollBackService, RolloutStep,
    StopServiceDeployment, TaskSetChange,
};
pub use service::{AdvanceService, NewDeployment, RecordAvailability, ServiceUpdate};

/// A message to record in a task's event history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskNote {
    pub task: TaskId,
    /// The human-readable message.
    pub message: String,
}

/// Tags to add to and remove from a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tagging {
    pub resource: Taggable,
    /// The tags to add. Each replaces an existing tag with the same key.
    pub put: Vec<Tag>,
    /// The keys of the tags to remove.
    pub remove: Vec<String>,
}

/// An ECS resource that can have tags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Taggable {
    Cluster(ClusterName),
    Service(ServiceKey),
    /// A revision of a task definition.
    TaskDefinition(TaskDefinitionKey),
    Task(TaskId),
    Instance(InstanceId),
    /// A capacity provider, by name.
    CapacityProvider(String),
    /// A gateway, by name.
    Gateway(String),
}

/// A change to an ECS account setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountSetting {
    /// The principal that the setting applies to. `None` means the account's default.
    pub principal: Option<String>,
    pub name: String,
    /// The new value. `None` deletes the setting.
    pub value: Option<String>,
}

/// Tasks to protect from scale-in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskProtection {
    pub tasks: Vec<TaskId>,
    /// The time at which the protection expires. `None` removes the protection.
    pub until: Option<Timestamp>,
}

/// Records the result of the latest attempt to place a service's tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordPlacementFailure {
    pub key: ServiceKey,
    /// The service generation that the planner read.
    pub generation: Generation,
    /// The reasons why tasks could not be placed, or `None` if placement succeeded.
    pub refused: Option<PlacementFailure>,
}

/// Tasks to start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StartTasks {
    /// For service tasks, the service and the generation that the planner read. `None` for standalone tasks.
    pub service: Option<(ServiceKey, Generation)>,
    /// The tasks, each with its chosen instance. At most [`crate::core::limits::TASKS_PER_COMMAND`]. A task that does
    /// not fit any more is rejected individually. The exception is a task with `scheduling.queue`, which is queued if
    /// it does not fit or has no instance.
    pub tasks: Vec<Task>,
}

/// Tasks that should stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopTasks {
    /// For a service planner's command, the service and the generation that the planner read.
    pub service: Option<(ServiceKey, Generation)>,
    /// The tasks to stop. A task that is already stopping keeps its first stop reason.
    pub tasks: Vec<TaskId>,
    /// The `stopCode` to record.
    pub code: StopCode,
    /// The human-readable `stoppedReason` to record.
    pub reason: String,
}

/// Instances to set ACTIVE or DRAINING.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetInstanceStatus {
    pub ids: Vec<InstanceId>,
    /// ACTIVE or DRAINING.
    pub status: InstanceStatus,
    /// The time at which any remaining service tasks on the DRAINING instances are stopped. `None` means no deadline.
    #[serde(default)]
    pub deadline: Option<Timestamp>,
    /// Whether standalone tasks are also stopped at the deadline.
    #[serde(default)]
    pub stop_standalone: bool,
}

// === impl SetInstanceStatus ===

impl SetInstanceStatus {
    /// Creates a status change without a drain deadline.
    pub fn new(ids: Vec<InstanceId>, status: InstanceStatus) -> Self {
        Self { ids, status, deadline: None, stop_standalone: false }
    }
}

/// An agent's report on one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    pub task: TaskId,
    /// The task's complete observed state, not a delta.
    pub observed: Observed,
}
