//! The grace period after an upgrade, in which existing workloads keep the access rules from before [`LEVEL`].
//!
//! A workload leaves it with its next deployment. The operator ends it for all workloads by enforcing all roles.

use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;
use crate::ecs::task::{Owner, Task};
use crate::state::State;

/// The feature level that tightened the access rules.
pub const LEVEL: u32 = 22;

/// The state of the grace period. It is the same in all regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grace {
    /// Some controllers are not upgraded yet, so everything is covered.
    #[default]
    Pending,
    /// The upgrade completed at this time. What was deployed until then is covered.
    Since(Timestamp),
    /// The operator has ended it, or the installation is new.
    Ended,
}

/// Returns when a task's service revision or task set was created, so that a replacement task and an automatic rollback
/// count as old as the original. For other tasks, it is their own creation time.
pub(super) fn deployed_at(task: &Task, view: &State) -> Timestamp {
    let service = task.service().and_then(|key| view.service(&key));
    let Some((service, id)) = service.zip(task.deployment()) else { return task.created_at };
    let live = service.deployments.iter().chain(service.task_sets.iter().map(|set| &set.deployment));
    let recorded = service.records.revisions.get(&id).map(|it| it.created_at);
    live.filter(|it| it.id == id).map(|it| it.created_at).chain(recorded).fold(task.created_at, Ord::min)
}

// === impl Grace ===

impl Grace {
    /// Returns whether a task keeps the earlier rules. For scheduled and other standalone tasks, the next deployment is
    /// the next revision of their task definition.
    pub fn covers(self, task: &Task, view: &State) -> bool {
        if !matches!(self, Self::Since(_)) {
            return self.is_pending();
        }
        let definition =
            view.task_definition(&task.definition).filter(|_| matches!(task.owner, Owner::Standalone));
        self.covers_time(deployed_at(task, view))
            || definition.is_some_and(|it| self.covers_time(it.registered_at))
    }

    /// Returns whether something that was created at this time keeps the earlier rules.
    pub fn covers_time(self, created_at: Timestamp) -> bool {
        match self {
            Self::Pending => true,
            Self::Since(upgraded_at) => created_at <= upgraded_at,
            Self::Ended => false,
        }
    }

    pub(crate) fn is_pending(&self) -> bool {
        *self == Self::Pending
    }
}

// === impl State ===

impl State {
    /// Returns the state of the grace period.
    pub fn grace(&self) -> Grace {
        self.grace
    }
}
