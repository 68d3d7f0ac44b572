//! The task status that the ECS API shows. In ECS, a task with its own IP address passes through statuses that Berth's
//! agent does not report, so this module derives them. The result is only for display: planners read the observed
//! status.

use super::{ContainerStatus, DesiredStatus, Task, TaskStatus};

// === impl Task ===

impl Task {
    /// Returns the `lastStatus` that ECS would show for the task.
    pub fn shown_status(&self) -> TaskStatus {
        let seen = &self.observed;
        if self.is_draining_traffic() {
            return TaskStatus::Deactivating;
        }
        if self.scheduling.is_standby && seen.last_status == TaskStatus::Pending {
            return TaskStatus::Provisioning;
        }
        if self.network.is_none() {
            return seen.last_status;
        }
        match seen.last_status {
            TaskStatus::Pending if seen.address.is_none() => TaskStatus::Provisioning,
            TaskStatus::Pending if self.has_started_container() => TaskStatus::Activating,
            TaskStatus::Running if self.desired == DesiredStatus::Stopped => TaskStatus::Deactivating,
            TaskStatus::Provisioning
            | TaskStatus::Pending
            | TaskStatus::Activating
            | TaskStatus::Running
            | TaskStatus::Deactivating
            | TaskStatus::Stopping
            | TaskStatus::Deprovisioning
            | TaskStatus::Stopped => seen.last_status,
        }
    }

    /// Returns whether any of the task's containers has left PENDING.
    fn has_started_container(&self) -> bool {
        self.observed.containers.iter().any(|seen| seen.last_status != ContainerStatus::Pending)
    }
}

#[cfg(test)]
mod tests {
    use core::net::Ipv4Addr;

    use super::*;
    use crate::ec2::network::AwsvpcConfig;
    use crate::ecs::task::{ContainerObservation, Health};
    use crate::fixture;

    fn container(last_status: ContainerStatus) -> ContainerObservation {
        ContainerObservation {
            name: "app".into(),
            runtime_id: String::new(),
            image_digest: String::new(),
            last_status,
            exit_code: None,
            reason: String::new(),
            bindings: Vec::new(),
            health: Health::Unknown,
            last_log_lines: Vec::new(),
            evidence: None,
        }
    }

    #[test]
    fn a_task_with_its_own_ip_address_shows_more_statuses() {
        use crate::ecs::task::DesiredStatus::{Running, Stopped};
        use ContainerStatus as Container;
        let definition = fixture::definition("web", 1, 1, 1);
        let address = Some(Ipv4Addr::new(100, 64, 0, 1));
        let rows = [
            (TaskStatus::Pending, None, Container::Pending, Running, TaskStatus::Provisioning),
            (TaskStatus::Pending, None, Container::Pending, Stopped, TaskStatus::Provisioning),
            (TaskStatus::Pending, address, Container::Pending, Running, TaskStatus::Pending),
            (TaskStatus::Pending, address, Container::Running, Running, TaskStatus::Activating),
            (TaskStatus::Running, address, Container::Running, Running, TaskStatus::Running),
            (TaskStatus::Running, address, Container::Running, Stopped, TaskStatus::Deactivating),
            (TaskStatus::Stopping, address, Container::Running, Stopped, TaskStatus::Stopping),
            (TaskStatus::Deprovisioning, address, Container::Stopped, Stopped, TaskStatus::Deprovisioning),
            (TaskStatus::Stopped, address, Container::Stopped, Stopped, TaskStatus::Stopped),
        ];
        for (observed, address, one, desired, shown) in rows {
            let mut task = fixture::task(1, 1, &definition, "g");
            task.observed.last_status = observed;
            task.observed.address = address;
            task.observed.containers = vec![container(one)];
            task.desired = desired;
            assert_eq!(task.shown_status(), observed, "without an address of its own");
            task.network = Some(AwsvpcConfig::default().into());
            assert_eq!(task.shown_status(), shown, "{observed:?} {address:?} {one:?} {desired:?}");
        }
    }
}
