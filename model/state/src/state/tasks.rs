//! Finds tasks through the indexes of the state.

use std::sync::Arc;

use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, TaskId};
use berth_types::ecs::task::Health;
use berth_types::ecs::task::Task;

use super::{State, TaskSet};

// === impl State ===

impl State {
    /// Returns the task with this id.
    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(&id)
    }

    /// Returns all tasks, ordered by id.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.values()
    }

    /// Returns the number of tasks, including stopped ones.
    pub fn task_count(&self) -> usize {
        self.tasks.len()
    }

    /// Returns the tasks of a service in id order, including stopped ones.
    pub fn tasks_of(&self, service: &ServiceKey) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.tasks_by_service.get(service);
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// Returns the tasks on a container instance in id order, including stopped ones.
    pub fn tasks_on(&self, instance: InstanceId) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.tasks_by_instance.get(&instance);
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// Returns a cluster's standalone tasks (tasks without a service) in id order, including stopped ones.
    pub fn standalone_tasks(&self, cluster: &ClusterName) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.standalone_by_cluster.get(cluster);
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// Returns the standalone tasks of a task group in id order, including stopped ones.
    pub fn tasks_in_group(&self, cluster: &ClusterName, group: &str) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.standalone_by_group.get(&(cluster.clone(), Arc::from(group)));
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// Returns the tasks of a cluster that are queued for placement, in id order.
    pub fn queued_in(&self, cluster: &ClusterName) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.index.queued_by_cluster.get(cluster);
        ids.into_iter().flatten().filter_map(|id| self.tasks.get(id))
    }

    /// Returns the clusters that have tasks queued for placement.
    pub fn queues(&self) -> impl Iterator<Item = &ClusterName> {
        self.index.queued_by_cluster.keys()
    }

    /// Returns, in order, the ids of a cluster's tasks that were started as replacements for other tasks. Includes
    /// stopped tasks.
    pub fn moved_in(&self, cluster: &ClusterName) -> impl Iterator<Item = &TaskId> {
        self.index.moved_by_cluster.get(cluster).into_iter().flatten()
    }

    /// Returns the sizes of a cluster's tasks, including stopped ones, as MiB and CPU units. The most memory comes first.
    pub fn task_sizes(&self, cluster: &ClusterName) -> impl Iterator<Item = (u32, u32)> {
        self.index.task_sizes.get(cluster).into_iter().flat_map(|sizes| sizes.keys().rev().copied())
    }

    /// Returns all tasks of a cluster in id order, including stopped ones.
    pub fn tasks_in<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a Arc<Task>> {
        self.tasks_after(TaskSet::Cluster(cluster), None)
    }

    /// Returns whether the task's container instance counts as connected, which it still does during a brief gap in
    /// heartbeats.
    pub fn is_reachable(&self, task: &Task) -> bool {
        self.instance(task.instance).is_some_and(|instance| instance.connected)
    }

    /// Returns whether load balancers and names lead to this task.
    pub fn gets_requests(&self, task: &Task) -> bool {
        task.is_running() && self.is_reachable(task) && !self.is_bypassed(task)
    }

    /// Returns whether requests avoid the task's host, and a healthy task on another host can take them. The last
    /// tasks of a deployment keep their requests, because some of those may still succeed.
    pub fn is_bypassed(&self, task: &Task) -> bool {
        let is_withdrawn = |task: &Task| {
            let verdict = self.instance(task.instance).map(|host| &host.health.verdict);
            verdict.is_some_and(|verdict| {
                verdict.avoids_any() && task.service().is_some_and(|key| verdict.avoids(&key))
            })
        };
        let can_take_over = |other: &Task| {
            other.deployment() == task.deployment()
                && other.is_running()
                && other.standing == Some(berth_types::elbv2::TaskTargetStatus::Healthy)
                && (other.observed.health == Health::Healthy || other.observed.health == task.observed.health)
                && self.is_reachable(other)
                && !is_withdrawn(other)
        };
        is_withdrawn(task)
            && task.service().is_some_and(|key| self.tasks_of(&key).any(|it| can_take_over(it)))
    }

    /// Returns whether a deployment waits for this task to stop. It does not wait for a task on a lost instance or a
    /// hung container runtime or disk.
    pub fn awaits_stop(&self, task: &Task) -> bool {
        let is_stopping = task.desired == berth_types::ecs::task::DesiredStatus::Stopped;
        task.is_queued()
            || self
                .instance(task.instance)
                .is_some_and(|instance| instance.connected && !(is_stopping && instance.health.is_stuck()))
    }
}
