//! The status of a task in its service's load balancers.

use serde::{Deserialize, Serialize};

use crate::core::id::TaskId;

/// Whether a task is healthy and receives traffic from its service's load balancers. Derived from the health check
/// results of the task's targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskTargetStatus {
    /// The task passes the health checks and receives requests.
    Healthy,
    /// The task fails the load balancers' health checks.
    Unhealthy,
    /// The task is due to stop, and receives no more traffic.
    Released,
}

/// An update of a task's load balancer status, such as becoming healthy or being cleared to stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTargetStatusUpdate {
    pub task: TaskId,
    /// The task's new load balancer status.
    pub standing: TaskTargetStatus,
}
