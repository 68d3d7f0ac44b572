//! The stop reasons with which an agent says that the host ended a task. Agents of earlier versions send these texts too,
//! so they must not change.

use super::{StopCode, Task};

pub const HOST_RESTARTED: &str = "The task's host restarted";
pub const RUNTIME_RESTARTED: &str = "Docker restarted on the task's host, without live-restore";
pub const LEASE_EXPIRED: &str = "The task's host could not renew its lease with the controllers, and stopped the task because of atMostOne";

impl Task {
    /// Returns whether the task stopped because of its host, through no fault of the application.
    pub fn was_ended_by_host(&self) -> bool {
        self.observed.stop.as_ref().is_some_and(|stop| {
            matches!(stop.code, StopCode::TerminationNotice | StopCode::InfrastructureHealth)
                || [HOST_RESTARTED, RUNTIME_RESTARTED, LEASE_EXPIRED].contains(&&*stop.reason)
        })
    }
}
