//! Finds tasks through the indexes of the state.

use std::sync::Arc;

use super::{State, TaskSet};
use crate::core::id::{ClusterName, InstanceId, ServiceKey, TaskId};
use crate::ecs::task::Task;

// === impl State ===

impl State {
    /// A task.
    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(&id)
    }

    /// Every task, by id.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.values()
    }

    /// How many tasks there are, stopped ones included.
    pub fn task_count(&self) -> usize {
        self.tasks.len()
    }

    /// The tasks of a service, stopped ones included, by id.
    pub fn tasks_of(&self, service: &ServiceKey) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.tasks_by_service.get(service);
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// The tasks on an instance, stopped ones included, by id.
    pub fn tasks_on(&self, instance: InstanceId) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.tasks_by_instance.get(&instance);
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// The tasks of a cluster that no service wants, stopped ones included, by id.
    pub fn standalone_tasks(&self, cluster: &ClusterName) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.standalone_by_cluster.get(cluster);
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// The tasks of a group that no service wants, stopped ones included, by id.
    pub fn tasks_in_group(&self, cluster: &ClusterName, group: &str) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.standalone_by_group.get(&(cluster.clone(), Arc::from(group)));
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// The tasks of a cluster that wait for a place, by id.
    pub fn queued_in(&self, cluster: &ClusterName) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.queued_by_cluster.get(cluster);
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// The clusters in which tasks wait for a place.
    pub fn queues(&self) -> impl Iterator<Item = &ClusterName> {
        self.index.queued_by_cluster.keys()
    }

    /// The tasks of a cluster that were started in the place of others, stopped ones included, by id.
    pub fn moved_in(&self, cluster: &ClusterName) -> impl Iterator<Item = &TaskId> {
        self.index.moved_by_cluster.get(cluster).into_iter().flatten()
    }

    /// All tasks of a cluster, stopped ones included, by id.
    pub fn tasks_in<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a Arc<Task>> {
        self.tasks_after(TaskSet::Cluster(cluster), None)
    }

    /// Whether the instance of a task answers, or is only silent for a short while.
    pub fn is_reachable(&self, task: &Task) -> bool {
        self.instance(task.instance).is_some_and(|instance| instance.connected)
    }

    /// Whether a deployment waits for this task to stop. It does not wait for a lost instance or a hung runtime.
    pub fn awaits_stop(&self, task: &Task) -> bool {
        let is_stopping = task.desired == crate::ecs::task::DesiredStatus::Stopped;
        task.is_queued()
            || self.instance(task.instance).is_some_and(|instance| {
                instance.connected && !(is_stopping && instance.health.checks.is_runtime_impaired)
            })
    }
}
