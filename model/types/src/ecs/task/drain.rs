//! The time between the decision to stop a task and the signal to its containers, in which its traffic drains.

use super::{DesiredStatus, Task, TaskStatus};
use crate::elbv2::TaskTargetStatus;

impl Task {
    /// Returns whether the task should stop, but must keep running until load balancers and service discovery have
    /// stopped sending it traffic.
    pub fn is_draining_traffic(&self) -> bool {
        let is_known = matches!(self.standing, Some(TaskTargetStatus::Healthy | TaskTargetStatus::Unhealthy));
        // An exclusive task is one that must exit before its replacement starts. Draining its traffic would only
        // prolong the outage, unless new requests wait meanwhile.
        let drains = is_known && (!self.scheduling.is_exclusive() || self.scheduling.is_planned_stop);
        self.desired == DesiredStatus::Stopped && drains && self.observed.last_status == TaskStatus::Running
    }

    /// Returns whether the task's replacement, and the requests for it, wait until the task's traffic has drained.
    pub fn is_draining_briefly(&self) -> bool {
        self.is_draining_traffic() && self.scheduling.is_exclusive()
    }

    /// Returns the desired status to send to the agent. It stays RUNNING while the task's traffic drains.
    pub fn desired_for_agent(&self) -> DesiredStatus {
        if self.is_draining_traffic() { DesiredStatus::Running } else { self.desired }
    }
}
