//! Ordered iteration over the state's tables from a given key, for paginated list operations.

use std::ops::Bound;
use std::sync::Arc;

use berth_types::core::id::{
    ClusterName, Family, InstanceId, ServiceKey, ServiceName, TaskDefinitionKey, TaskId,
};
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;
use imbl::OrdSet;

use super::State;

/// Selects one of the indexed sets of tasks, each of which is ordered by task id.
#[derive(Clone, Copy, Debug)]
pub enum TaskSet<'a> {
    /// The tasks of a cluster.
    Cluster(&'a ClusterName),
    /// The tasks of a service.
    Service(&'a ServiceKey),
    /// The tasks on a container instance.
    Instance(InstanceId),
}

// === impl State ===

impl State {
    /// Returns the tasks of `set` in id order, starting after `after`. Includes stopped tasks.
    pub fn tasks_after(&self, set: TaskSet<'_>, after: Option<TaskId>) -> impl Iterator<Item = &Arc<Task>> {
        let ids = match set {
            TaskSet::Cluster(cluster) => self.index.tasks_by_cluster.get(cluster),
            TaskSet::Service(service) => self.index.tasks_by_service.get(service),
            TaskSet::Instance(instance) => self.index.tasks_by_instance.get(&instance),
        };
        ids_after(ids, after).filter_map(|id| self.tasks.get(id))
    }

    /// Returns the container instances of a cluster in id order, starting after `after`.
    pub fn instances_after(
        &self,
        cluster: &ClusterName,
        after: Option<InstanceId>,
    ) -> impl Iterator<Item = &Arc<ContainerInstance>> {
        ids_after(self.index.instances_by_cluster.get(cluster), after).filter_map(|id| self.instances.get(id))
    }

    /// Returns clusters in name order, starting after `after`.
    pub fn clusters_after(&self, after: Option<ClusterName>) -> impl Iterator<Item = &Cluster> {
        self.clusters.range((exclusive_bound(after), Bound::Unbounded)).map(|(_, cluster)| cluster)
    }

    /// Returns the services of a cluster in name order, starting after `after`.
    pub fn services_after<'a>(
        &'a self,
        cluster: &'a ClusterName,
        after: Option<ServiceName>,
    ) -> impl Iterator<Item = &'a Arc<Service>> {
        let key = |name| ServiceKey { cluster: cluster.clone(), name };
        let first = match after {
            None => Bound::Included(key(ServiceName::new(""))),
            Some(name) => Bound::Excluded(key(name)),
        };
        let services = self.services.range((first, Bound::Unbounded));
        services.take_while(move |(key, _)| key.cluster == *cluster).map(|(_, service)| service)
    }

    /// Returns task definitions ordered by family and revision, starting after `after`.
    pub fn task_definitions_after(
        &self,
        after: Option<TaskDefinitionKey>,
    ) -> impl Iterator<Item = &Arc<TaskDefinition>> {
        self.task_definitions
            .range((exclusive_bound(after), Bound::Unbounded))
            .map(|(_, definition)| definition)
    }

    /// Returns task definitions in descending order of family and revision, starting before `before`.
    pub fn task_definitions_before(
        &self,
        before: Option<TaskDefinitionKey>,
    ) -> impl Iterator<Item = &Arc<TaskDefinition>> {
        let range = (Bound::Unbounded, exclusive_bound(before));
        self.task_definitions.range(range).rev().map(|(_, definition)| definition)
    }

    /// Returns task definition families in name order, starting after `after`.
    pub fn families_after(&self, after: Option<Family>) -> impl Iterator<Item = &Family> {
        self.families.range((exclusive_bound(after), Bound::Unbounded)).map(|(family, _)| family)
    }
}

fn ids_after<K: Ord + Clone>(ids: Option<&OrdSet<K>>, after: Option<K>) -> impl Iterator<Item = &K> {
    let bound = exclusive_bound(after);
    ids.map(|ids| ids.range((bound, Bound::Unbounded))).into_iter().flatten()
}

fn exclusive_bound<K>(key: Option<K>) -> Bound<K> {
    key.map_or(Bound::Unbounded, Bound::Excluded)
}
