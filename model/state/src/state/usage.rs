//! Keeps the running total of what each cluster's tasks count for against its quota.
//!
//! The total is an index: it is not stored, and `invariant::check` compares it with a full count.

use berth_types::core::id::{ClusterName, InstanceId, ServiceKey};
use berth_types::ecs::quota::{Budget, QuotaExcess, Usage};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::Task;

use super::State;

// === impl State ===

impl State {
    /// Returns a cluster's quota and usage, without reading its tasks.
    pub fn budget(&self, cluster: &ClusterName) -> Budget {
        Budget {
            quota: self.quotas.get(cluster).copied().unwrap_or_default(),
            used: self.index.usage.get(cluster).copied().unwrap_or_default(),
        }
    }

    /// Returns the limit that a new task of a service would exceed even if all of the service's tasks stopped first.
    pub fn replacement_excess(&self, service: &ServiceKey, needs: &Requirements) -> Option<QuotaExcess> {
        let mut budget = self.budget(&service.cluster);
        budget.excess(needs)?;
        for task in self.tasks_of(service).filter(|task| self.is_counted(task)) {
            budget.used.remove_task(&task.needs);
        }
        budget.excess(needs)
    }

    /// Applies `change` to the usage of the task's cluster, if the task counts.
    pub(crate) fn update_usage(&mut self, task: &Task, change: fn(&mut Usage, &Requirements)) {
        if !self.is_counted(task) {
            return;
        }
        let usage = self.index.usage.entry(task.cluster.clone()).or_default();
        change(usage, &task.needs);
        if *usage == Usage::default() {
            self.index.usage.remove(&task.cluster);
        }
    }

    /// Runs `change`, which connects or disconnects an instance, and counts the instance's tasks again.
    pub(crate) fn recount_instance(&mut self, id: InstanceId, change: impl FnOnce(&mut Self)) {
        let tasks: Vec<_> = self.tasks_on(id).cloned().collect();
        for task in &tasks {
            self.update_usage(task, Usage::remove_task);
        }
        change(self);
        for task in &tasks {
            self.update_usage(task, Usage::add_task);
        }
    }

    /// Tasks on a lost instance do not count, so that a cluster at its quota can replace them.
    pub fn is_counted(&self, task: &Task) -> bool {
        task.is_placed() && !task.is_stopped() && !task.scheduling.is_standby && self.is_reachable(task)
    }
}
