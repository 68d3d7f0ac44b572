//! The task filter of a watch. It reads the stored task, so that no task is rendered only to be left out.

use berth_proto::admin::v1::TaskFilter;
use berth_types::core::error::ApiError;
use berth_types::ecs::task::{DesiredStatus, Owner, Task, TaskStatus};

/// An empty field matches every task.
pub(super) struct Tasks {
    started_by: String,
    family: String,
    desired: Option<DesiredStatus>,
    statuses: Vec<TaskStatus>,
}

// === impl Tasks ===

impl Tasks {
    pub(super) fn new(filter: &TaskFilter) -> Result<Self, ApiError> {
        let desired = [DesiredStatus::Running, DesiredStatus::Stopped]
            .into_iter()
            .find(|it| it.as_str() == filter.desired_status);
        if desired.is_none() && !filter.desired_status.is_empty() {
            return Err(ApiError::invalid("taskFilter.desiredStatus must be RUNNING or STOPPED."));
        }
        let (wanted, known) = (&filter.last_statuses, TaskStatus::ALL.map(TaskStatus::as_str));
        if !wanted.iter().all(|name| known.contains(&name.as_str())) {
            let known = known.join(", ");
            return Err(ApiError::invalid(format!("taskFilter.lastStatuses may only contain {known}.")));
        }
        let statuses = TaskStatus::ALL.into_iter().filter(|it| wanted.iter().any(|name| name == it.as_str()));
        Ok(Self {
            started_by: filter.started_by.clone(),
            family: filter.family.clone(),
            desired,
            statuses: statuses.collect(),
        })
    }

    pub(super) fn contains(&self, task: &Task) -> bool {
        (self.family.is_empty() || task.definition.family.as_str() == self.family)
            && self.desired.is_none_or(|desired| task.shown_desired() == desired)
            && (self.statuses.is_empty() || self.statuses.contains(&task.shown_status()))
            && (self.started_by.is_empty() || self.has_started(task))
    }

    fn has_started(&self, task: &Task) -> bool {
        match &task.owner {
            Owner::Service { deployment, .. } => deployment.to_string() == self.started_by,
            Owner::Standalone | Owner::Hook { .. } => task.started_by.as_deref() == Some(&self.started_by),
        }
    }
}
