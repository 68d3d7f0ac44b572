//! The commands that queue tasks and that place queued tasks on instances.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId, TaskId};
use crate::ecs::placement::Decision;
use crate::ecs::task::Task;

/// Tasks to add to a cluster's queue, where they wait for capacity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueueTasks {
    /// The cluster that all of the tasks belong to.
    pub cluster: ClusterName,
    /// The tasks, none of which has an instance yet. At most [`crate::core::limits::TASKS_PER_COMMAND`].
    pub tasks: Vec<Task>,
}

/// Places queued tasks on instances, and starts standby tasks on theirs. A task that does not fit any more is rejected
/// individually, and goes on waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceTasks {
    /// The placements, in queue order. At most [`crate::core::limits::TASKS_PER_COMMAND`].
    pub placings: Vec<QueuedPlacement>,
    /// A queued task that these placements overtook. From now on, instances are reserved for that task, so that it does
    /// not starve.
    #[serde(default)]
    pub claim: Option<TaskId>,
}

/// The placement chosen for one queued task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedPlacement {
    pub task: TaskId,
    pub instance: InstanceId,
    /// The GPUs assigned exclusively to the task's containers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// The record of why this instance was chosen.
    pub decision: Option<Arc<Decision>>,
}

// === impl QueuedPlacement ===

impl QueuedPlacement {
    /// Extracts the placement from a queued task, after a planner has set the chosen instance on its own copy of the
    /// task.
    pub fn of(task: &Task) -> Self {
        let (gpu_ids, decision) = (task.scheduling.gpu_ids.clone(), task.scheduling.decision.clone());
        Self { task: task.id, instance: task.instance, gpu_ids, decision }
    }
}
