//! The room that a service keeps on a host between the end of one task and the start of the next, and the room
//! that is made for a task (docs/design/placement.md).

use serde::{Deserialize, Serialize};

use crate::core::id::{Generation, InstanceId, ServiceKey, TaskId};
use crate::core::time::Timestamp;
use crate::ecs::command::{StartTasks, StopTasks};
use crate::ecs::resource::Requirements;
use crate::ecs::task::Task;

/// The feature level of kept room, standby tasks, `rollingUpdate`, requeued jobs, and backoffs that end with their cause.
pub const LEVEL: u32 = 28;

/// The feature level of promised room.
pub const PROMISE_LEVEL: u32 = 29;

/// The feature level from which a task gives way only to an heir that stands by, and priorities have a ceiling.
pub const HEIR_LEVEL: u32 = 35;

/// The attribute of instances whose agent can prepare a task without starting it.
pub const STANDBY_CAPABILITY: &str = "berth.capability.standby";

/// Room on a host that only one service may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptRoom {
    /// The task that has left the room, or the standby or promised task that will take it.
    pub task: TaskId,
    pub host: InstanceId,
    pub room: Requirements,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promise: Option<Promise>,
}

/// Marks room that the scheduler has chosen for a task which is not placed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    pub at: Timestamp,
    /// The tasks that must leave the host before all of the room is free.
    pub leaving: Vec<TaskId>,
}

/// The task that is to get the room of another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heir {
    pub service: ServiceKey,
    pub task: TaskId,
}

/// Promises room to a task, and asks the tasks that hold it to leave. A command that is out of date changes nothing but
/// is not rejected, because it may share its log entry with the loss of a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MakeRoom {
    pub service: (ServiceKey, Generation),
    pub kept: KeptRoom,
    /// Starts the replacements of the tasks that move.
    pub moves: Vec<StartTasks>,
    /// Empty from [`HEIR_LEVEL`], like the next two fields. The planners of the leaving tasks then stop them.
    pub stops: Vec<StopTasks>,
    /// Queued copies of the jobs that stop.
    pub reruns: Vec<Task>,
    /// The tasks that must still be running, for the sake of their service groups.
    pub relied_on: Vec<TaskId>,
}

/// Says what a task is moved or stopped for.
pub fn purpose(service: &ServiceKey, task: TaskId) -> String {
    format!("to make room for (task {task}) of (service {})", service.name)
}
