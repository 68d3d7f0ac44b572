//! Reconciles tasks on which this host and the controllers disagree, for example after the controllers were restored
//! from a backup.
//!
//! A task runs only once. The controllers may assign a task that has already ended and was removed from the agent's
//! database. Such a task is reported as stopped and is not started again.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::EventLoop;
use crate::manifest::DesiredTask;
use crate::task::{ManifestStatus, Task};

// === impl EventLoop ===

impl EventLoop {
    /// Reports the tasks in `versions` again. Each new report gets a version above the one that the controllers hold.
    pub(super) fn supersede(&mut self, mut versions: BTreeMap<String, u64>) {
        versions.retain(|id, version| {
            // A reconstructed task is reported once the manifest has described it, so that it does not seem to have lost
            // its health checks.
            let known = self.tasks.get_mut(id).filter(|task| !task.desired().is_reconstructed);
            let Some(task) = known else { return true };
            task.supersede(*version);
            self.dirty.insert(id.clone());
            false
        });
        self.stale_reports = versions;
    }

    /// Takes over a task that was found running on the host and is in the manifest, as after the loss of the ledger.
    pub(super) fn redefine(&mut self, desired: &Arc<DesiredTask>) {
        let id = &desired.id;
        let Some(task) = self.tasks.get_mut(id).filter(|task| task.desired().is_reconstructed) else {
            return;
        };
        task.redefine(desired.clone());
        task.supersede(self.stale_reports.remove(id).unwrap_or(0));

        // The definition may list the containers in another order.
        self.by_runtime_id.retain(|_, (task_id, _)| task_id != id);
        for (at, container) in task.containers().iter().enumerate() {
            if let Some(runtime_id) = &container.runtime_id {
                self.by_runtime_id.insert(runtime_id.clone(), (id.clone(), at));
            }
        }

        if let Some(network) = self.operator.network() {
            network.restore_task_settings(desired);
        }
        self.advance(id);
    }

    /// Marks a newly added task as stopped if it already ran on this host and the agent has since deleted its record.
    pub(super) fn end_if_forgotten(&mut self, id: &str) {
        if let Some(version) = self.stale_reports.remove(id) {
            tracing::info!(task = id, "the manifest lists a task that has already stopped on this host");
            self.update_task(id, |task, now| task.end_as_forgotten(version, now));
        }
    }

    /// Asks the controller to confirm that the orphan tasks (those not in the manifest) should stop. They keep running
    /// until a confirmation arrives for the current manifest generation.
    pub(super) fn offer_candidates(&mut self) {
        let orphans = self.tasks.values().filter(|task| {
            task.manifest_status() == ManifestStatus::Orphan && !task.is_finished() && !task.is_stopping()
        });

        // The agent normally offers to keep running the service tasks that the controller no longer lists. Make no such
        // offer while another task is waiting for resources, because it may need the resources that those tasks hold.
        let services = if self.waiting.is_empty() {
            orphans.clone().filter_map(stateless_service).collect()
        } else {
            BTreeMap::new()
        };

        let orphans: Vec<_> = orphans.map(|task| task.desired().id.clone()).collect();
        if !orphans.is_empty() {
            tracing::info!(
                tasks = orphans.len(),
                generation = self.generation,
                "running tasks are not on the manifest"
            );
        }
        self.outbox.offer(self.generation, orphans, services);
    }
}

/// Returns the task's id and `CLUSTER/SERVICE` if it belongs to a service and has no volumes.
fn stateless_service(task: &Task) -> Option<(String, String)> {
    let desired = task.desired();
    if !desired.definition.message.volumes.is_empty() {
        return None;
    }
    let name = desired.group.strip_prefix("service:")?;
    Some((desired.id.clone(), format!("{}/{name}", desired.cluster)))
}
