//! Quarantine, the response to a finding of Runtime Monitoring: a task is killed without draining, its credentials end,
//! and its host keeps its stopped containers (docs/design/runtime-monitoring.md).
//!
//! The record of a quarantined task is what ends its credentials, so it is never deleted before the task has stopped.

use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId, TaskId};
use crate::core::time::Timestamp;
use crate::ecs::limits::QUARANTINE_DAYS;

/// The feature level that adds quarantine.
pub const LEVEL: u32 = 23;

/// A region's setting and records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// The lowest severity of a finding that causes a quarantine. `None` is off.
    pub severity: Option<u8>,
    pub records: OrdMap<TaskId, Record>,
}

/// What became of a task that had a finding. It can outlive the task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub cluster: ClusterName,
    pub group: String,
    pub instance: InstanceId,
    pub finding_id: String,
    pub finding_type: String,
    pub status: Status,
    /// Why the quarantine was declined.
    pub reason: String,
    pub updated_at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// The planner has not decided yet.
    Pending,
    /// The service needs the task until its replacement is healthy.
    Replacing,
    Quarantined,
    Declined,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    SetSeverity(Option<u8>),
    /// Has the service planner start a replacement.
    Replace(TaskId),
    /// Quarantines `task`, unless one of `survivors` no longer runs.
    Kill {
        task: TaskId,
        survivors: Vec<TaskId>,
    },
    Decline {
        task: TaskId,
        reason: String,
    },
    /// Deletes records.
    Release(Vec<TaskId>),
}

// === impl Tables ===

impl Tables {
    pub fn is_empty(&self) -> bool {
        self.severity.is_none() && self.records.is_empty()
    }

    pub fn status(&self, task: TaskId) -> Option<Status> {
        self.records.get(&task).map(|record| record.status)
    }

    pub fn is_quarantined(&self, task: TaskId) -> bool {
        self.status(task) == Some(Status::Quarantined)
    }

    /// Returns the ids of an instance's quarantined tasks, for its manifest.
    pub fn task_ids_on(&self, instance: InstanceId) -> Vec<String> {
        let here =
            self.records.iter().filter(|(_, it)| it.instance == instance && it.status == Status::Quarantined);
        here.map(|(id, _)| id.to_string()).collect()
    }
}

// === impl Record ===

impl Record {
    pub fn expires_at(&self) -> Timestamp {
        self.updated_at.plus(Duration::from_secs(QUARANTINE_DAYS * 86_400))
    }

    /// Whether the record got `status` within the last hour.
    pub fn is_recent(&self, status: Status, now: Timestamp) -> bool {
        self.status == status && now.since(self.updated_at) < Duration::from_secs(3600)
    }
}

// === impl Status ===

impl Status {
    /// Whether a decision is still to be made.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Pending | Self::Replacing)
    }
}
