//! The placement inputs and decisions that are stored with a task.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::id::{InstanceId, TaskId};
use crate::core::time::Timestamp;
use crate::ec2::network::Interface;
use crate::ecs::placement::{Decision, PlacementRules};
use crate::ecs::room::Heir;
use crate::volume::Attachment;

/// The inputs of a task's placement, and its results other than the chosen instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheduling {
    /// The placement constraints and strategies of the request. A service task uses those of its service instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Arc<PlacementRules>>,
    /// The older task that is being replaced. It keeps running until its replacement is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<TaskId>,
    /// The GPUs assigned exclusively to the task's containers, in container order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// Why the task was placed on its instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision: Option<Arc<Decision>>,
    /// The task's queue settings. `None` if the task may not wait for placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<Queueing>,
    /// The task's persistent volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Attachment>,
    /// Whether a volume that the task mounted has been deleted. A new volume of that name then need not be on its host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_deleted_volume: bool,
    /// Whether the task is fenced: it may run only while its host holds a time-limited lease from the controllers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fenced: bool,
    /// The task's network interface in a VPC. `None` for an ordinary task in the default VPC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<Arc<Interface>>,
    /// The task that has to stop before this one starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<TaskId>,
    /// Whether the host only prepares the task. A standby task has no containers, resources, volumes or address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_standby: bool,
    /// The failures after which the task went back into the queue, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_starts: Vec<FailedStart>,
    /// The lasting host name of a volume's writer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_name: Option<Arc<str>>,
    /// The task for which this one was last asked to leave its room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heir: Option<Arc<Heir>>,
    /// Whether its service shared its volumes when it stopped the task. It is set then, and not at placement, so that the
    /// deployment which turns the setting on already drains its old tasks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_volumes: bool,
    /// Whether a project's task was stopped on purpose while it served a load balancer. Requests then wait for the next task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_planned_stop: bool,
}

/// A host's failure to start a queued task. The task never returns to that host, whose agent knows it as stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedStart {
    pub host: InstanceId,
    pub reason: Arc<str>,
    pub at: Timestamp,
}

/// The settings and state of a task that may wait in the queue for placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queueing {
    /// Tasks with a higher priority are placed first.
    pub priority: i32,
    /// When the task stops waiting for placement. `None` means that it waits indefinitely.
    pub deadline: Option<Timestamp>,
    /// When the queue began to reserve instances for the task, because other tasks were repeatedly placed ahead of it.
    #[serde(default)]
    pub claimed_at: Option<Timestamp>,
}

// === impl Scheduling ===

impl Scheduling {
    /// Whether the task must have exited before its replacement starts.
    pub fn is_exclusive(&self) -> bool {
        let writes = self.volumes.iter().any(|attachment| attachment.claim.is_writable);
        self.is_fenced || (writes && !self.shares_volumes)
    }
}
