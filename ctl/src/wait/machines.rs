//! Reports how a cluster's Auto Scaling groups scale for tasks that wait for capacity. This only adds to the progress
//! output of a waiting command, and never makes the command fail.

use std::time::Duration;

use berth_proto::capacity::v1::ListCapacityGroupsRequest;
use berth_proto::ecs::v1::{LaunchType, Service, Task};
use tokio::time::Instant;

use crate::context::Session;
use crate::view::capacity::scaling_note;

const INTERVAL: Duration = Duration::from_millis(500);

/// Tracks the scaling progress of a cluster's Auto Scaling groups while a command waits.
#[derive(Debug, Default)]
pub(crate) struct ScalingProgress {
    note: String,
    read_at: Option<Instant>,
    /// True if there are no Auto Scaling groups to report on: the cluster has none, the controller's release is too old
    /// to list them, or the caller may not list them.
    is_unavailable: bool,
}

// === impl ScalingProgress ===

impl ScalingProgress {
    /// Returns a note about group scaling to append to a service's progress line. It may be empty.
    pub(crate) async fn of_service(&mut self, session: &Session, service: &Service) -> &str {
        let may_grow =
            !service.capacity_provider_strategy.is_empty() || service.launch_type() == LaunchType::Fargate;
        let lacks_tasks = service.deployments.iter().any(|one| one.running_count() < one.desired_count());
        if may_grow && lacks_tasks { self.note(session).await } else { "" }
    }

    /// Returns a note about group scaling to append to a task's progress line. It may be empty.
    pub(crate) async fn of_task(&mut self, session: &Session, task: &Task) -> &str {
        let may_grow = task.capacity_provider_name.is_some() || task.launch_type() == LaunchType::Fargate;
        if may_grow && task.queue.is_some() && task.last_status() == "PROVISIONING" {
            self.note(session).await
        } else {
            ""
        }
    }

    async fn note(&mut self, session: &Session) -> &str {
        if !self.is_unavailable && self.read_at.is_none_or(|at| at.elapsed() >= INTERVAL) {
            let response =
                session.client.call(ListCapacityGroupsRequest { cluster: session.cluster.clone() }).await;
            let groups = response.map(|response| response.groups).unwrap_or_default();
            self.note =
                groups.iter().filter_map(scaling_note).flat_map(|text| ["; ".to_owned(), text]).collect();
            (self.read_at, self.is_unavailable) = (Some(Instant::now()), groups.is_empty());
        }
        &self.note
    }
}
