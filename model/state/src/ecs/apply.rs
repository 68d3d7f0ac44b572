//! Applies the commands of ECS.

use std::collections::BTreeSet;

use berth_types::core::id::{ClusterName, InstanceId, ServiceKey};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use crate::apply::{Context, gone};
use crate::change::Change;
use crate::command::Rejection;

pub(crate) mod backoff;
pub(crate) mod capacity_provider;
pub(crate) mod cluster;
pub(crate) mod container_instance;
pub(crate) mod daemon;
pub(crate) mod gateway;
pub(crate) mod identity;
pub(crate) mod obstacle;
pub(crate) mod promise;
pub(crate) mod purge;
pub(crate) mod quarantine;
pub(crate) mod queue;
pub(crate) mod report;
mod restart;
pub(crate) mod rollout;
pub(crate) mod room;
pub(crate) mod service;
pub(crate) mod tag;
pub(crate) mod task;
pub(crate) mod task_definition;
pub(crate) mod task_set;
mod trial;

// === impl Context ===

impl Context<'_> {
    pub(crate) fn task_changed(&mut self, task: &Task) {
        self.changes.push(Change::Task { id: task.id, instance: task.instance, service: task.service() });
        if let Some(service) = task.awaited_by() {
            self.changed(Change::Service(service));
        }
    }

    pub(crate) fn instance_changed(&mut self, id: InstanceId, cluster: ClusterName, offers_more: bool) {
        self.changed(Change::Instance { id, cluster, offers_more });
    }

    /// Records that the instance's manifest, the set of tasks that its agent should run, changed in this log entry.
    pub(crate) fn manifest_changed(&mut self, id: InstanceId) {
        if let Some(instance) = self.state.instances.get_mut(&id) {
            let instance = std::sync::Arc::make_mut(instance);
            if instance.manifest_generation != self.revision {
                instance.manifest_generation = self.revision;
                self.changes.push(Change::Manifest(id));
            }
        }
    }

    /// Marks the services with tasks on this instance as not steady, so that they are reconciled.
    pub(crate) fn wake_services_on(&mut self, id: InstanceId) {
        let tasks = self.state.tasks_on(id).filter(|task| !task.is_stopped());
        let services: BTreeSet<ServiceKey> = tasks.filter_map(|task| task.service()).collect();
        for key in services {
            if let Ok(service) = self.service_mut(&key) {
                service.steady = false;
            }
            self.changed(Change::Service(key));
        }
    }

    /// Marks a cluster's DAEMON services as not steady, so that they are reconciled against the cluster's instances.
    pub(crate) fn wake_daemons(&mut self, cluster: &ClusterName) {
        let keys: Vec<ServiceKey> =
            self.state.daemons_in(cluster).map(|service| service.key.clone()).collect();
        for key in keys {
            if let Ok(service) = self.service_mut(&key) {
                service.steady = false;
            }
            self.changed(Change::Service(key));
        }
    }

    pub(crate) fn service_mut(&mut self, key: &ServiceKey) -> Result<&mut Service, Rejection> {
        let service = self.state.services.get_mut(key);
        service.map(std::sync::Arc::make_mut).ok_or_else(|| gone("service", key))
    }
}
