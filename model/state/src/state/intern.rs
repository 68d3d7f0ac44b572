//! Interns values that many tasks have in common, so that each is in memory only once.
//!
//! Every command is decoded from the log separately and has its own copies of names, so a service with a thousand tasks
//! would hold its name a thousand times. Values that a task takes from its cluster, task definition, service or
//! originating API call are therefore replaced with references to existing copies. Interning does not change a task's
//! value.

use std::sync::Arc;

use berth_types::core::id::TaskId;
use berth_types::ecs::task::{Owner, Task};

use super::State;

// === impl State ===

impl State {
    /// Interns a task's names and settings: replaces them with references to equal values already in the state.
    pub(super) fn intern_task(&self, task: &mut Task) {
        if let Some((name, _)) = self.clusters.get_key_value(&task.cluster) {
            task.cluster = name.clone();
        }
        if let Some((key, _)) = self.task_definitions.get_key_value(&task.definition) {
            task.definition = key.clone();
        }
        if let Some((key, _)) = task.service().and_then(|key| self.services.get_key_value(&key))
            && let Owner::Service { name, .. } = &mut task.owner
        {
            *name = key.name.clone();
        }
        if let Some(known) = self.sibling_task(task) {
            share_equal_fields(task, known);
        }
    }

    /// Interns the names and settings of a task that is already in the task table.
    pub(super) fn intern_stored_task(&mut self, id: TaskId) {
        let Some(known) = self.tasks.get(&id) else { return };
        let mut task = (**known).clone();
        self.intern_task(&mut task);
        self.tasks.insert(id, Arc::new(task));
    }

    /// Returns another task of the same service or task group, with which `task` may be able to share values.
    fn sibling_task(&self, task: &Task) -> Option<&Task> {
        let ids = match task.service() {
            Some(service) => self.index.tasks_by_service.get(&service),
            None => self.index.standalone_by_group.get(&(task.cluster.clone(), Arc::clone(&task.group))),
        };
        // Use the task with the lowest id. The newest task would have more values in common, but task ids are not
        // ordered by time.
        let id = ids?.get_min().filter(|id| **id != task.id)?;
        self.tasks.get(id).map(AsRef::as_ref)
    }
}

/// Shares the allocations of `other` for the fields that are equal in both tasks.
fn share_equal_fields(task: &mut Task, other: &Task) {
    share_if_equal(&mut task.group, &other.group);
    share_option_if_equal(&mut task.started_by, other.started_by.as_ref());
    share_option_if_equal(&mut task.traceparent, other.traceparent.as_ref());
    share_option_if_equal(&mut task.images, other.images.as_ref());
    share_option_if_equal(&mut task.scheduling.rules, other.scheduling.rules.as_ref());
    if task.spec == other.spec {
        task.spec.clone_from(&other.spec);
    }
    if task.overrides == other.overrides {
        task.overrides.clone_from(&other.overrides);
    }
}

fn share_option_if_equal<T: PartialEq + ?Sized>(own: &mut Option<Arc<T>>, other: Option<&Arc<T>>) {
    if let (Some(own), Some(other)) = (own, other) {
        share_if_equal(own, other);
    }
}

fn share_if_equal<T: PartialEq + ?Sized>(own: &mut Arc<T>, other: &Arc<T>) {
    if own == other {
        *own = Arc::clone(other);
    }
}
