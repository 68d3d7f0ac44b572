//! Reports how a cluster's Auto Scaling groups scale for tasks that wait for capacity. This only adds to the progress
//! output of a waiting command, and never makes the command fail.

use std::time::Duration;

use berth_proto::capacity::v1::{Group, ListCapacityGroupsRequest};
use berth_proto::ecs::v1::{LaunchType, Service, Task};
use tokio::time::Instant;

use crate::context::Session;
use crate::names::{one_line, plural};

const INTERVAL: Duration = Duration::from_millis(500);

/// Tracks the scaling progress of a cluster's Auto Scaling groups while a command waits.
#[derive(Debug, Default)]
pub struct ScalingProgress {
    note: String,
    read_at: Option<Instant>,
    /// True if there are no Auto Scaling groups to report on: the cluster has none, the controller's release is too old
    /// to list them, or the caller may not list them.
    is_unavailable: bool,
}

// === impl ScalingProgress ===

impl ScalingProgress {
    /// Returns a note about group scaling to append to a service's progress line. It may be empty.
    pub async fn of_service(&mut self, session: &Session, service: &Service) -> &str {
        let may_grow =
            !service.capacity_provider_strategy.is_empty() || service.launch_type() == LaunchType::Fargate;
        let lacks_tasks = service.deployments.iter().any(|one| one.running_count() < one.desired_count());
        if may_grow && lacks_tasks { self.note(session).await } else { "" }
    }

    /// Returns a note about group scaling to append to a task's progress line. It may be empty.
    pub async fn of_task(&mut self, session: &Session, task: &Task) -> &str {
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

/// Describes how an Auto Scaling group is responding to tasks that wait for capacity, for a command's progress line.
/// Returns `None` if there is nothing to report.
pub fn scaling_note(group: &Group) -> Option<String> {
    let name = &group.name;
    if group.waiting_tasks == 0 {
        None
    } else if !group.problem.is_empty() {
        Some(format!("group {name}: {}", one_line(&group.problem)))
    } else if group.starting_count > 0 {
        Some(format!("group {name} is starting {}", plural(group.starting_count, "machine")))
    } else {
        let is_full = group.in_service_count >= group.max_size;
        is_full.then(|| format!("group {name} is at its maximum of {}", plural(group.max_size, "machine")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_reports_how_a_group_scales_for_waiting_tasks() {
        let group = |waiting_tasks, starting_count, in_service_count, problem: &str| Group {
            name: "pool".to_owned(),
            max_size: 2,
            waiting_tasks,
            starting_count,
            in_service_count,
            problem: problem.to_owned(),
            ..Default::default()
        };
        for (group, expected) in [
            (group(0, 1, 0, ""), None),
            (group(3, 0, 1, ""), None),
            (group(3, 1, 0, ""), Some("group pool is starting 1 machine")),
            (group(3, 0, 2, ""), Some("group pool is at its maximum of 2 machines")),
            (group(3, 1, 0, "Quota\n\u{1b}[2Jreached."), Some("group pool: Quota [2Jreached.")),
        ] {
            assert_eq!(scaling_note(&group).as_deref(), expected);
        }
    }
}
