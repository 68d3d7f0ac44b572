//! The room that a service keeps on a host between the end of one task and the start of the next (ADR 97).

use serde::{Deserialize, Serialize};

use crate::core::id::{InstanceId, TaskId};
use crate::ecs::resource::Requirements;

/// The feature level of kept room, standby tasks, `rollingUpdate`, requeued jobs, and backoffs that end with their cause.
pub const LEVEL: u32 = 28;

/// The attribute of instances whose agent can prepare a task without starting it.
pub const STANDBY_CAPABILITY: &str = "berth.capability.standby";

/// Room on a host that only one service may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptRoom {
    /// The task that has left the room, or the standby task that will take it.
    pub task: TaskId,
    pub host: InstanceId,
    pub room: Requirements,
}
