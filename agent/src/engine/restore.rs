//! Tasks on which this host and the controllers disagree, as after the restore of an older backup.
//!
//! A task runs once. One that has ended and was forgotten here is reported as stopped, not started again.

use std::collections::BTreeMap;

use super::Loop;
use crate::task::{Standing, Task};

// === impl Loop ===

impl Loop {
    /// Reports these tasks again, with versions above those that the controllers have.
    pub(super) fn supersede(&mut self, mut versions: BTreeMap<String, u64>) {
        versions.retain(|id, version| {
            let Some(task) = self.tasks.get_mut(id) else { return true };
            task.supersede(*version);
            self.dirty.insert(id.clone());
            false
        });
        self.stale_reports = versions;
    }

    /// Ends a task that was just added if this host has reported on it before.
    pub(super) fn end_if_forgotten(&mut self, id: &str) {
        if let Some(version) = self.stale_reports.remove(id) {
            tracing::info!(task = id, "the manifest lists a task that has already stopped on this host");
            self.change(id, |task, now| task.end_as_forgotten(version, now));
        }
    }

    /// Orphans go on until a controller confirms, for this very generation, that they are to stop.
    pub(super) fn offer_candidates(&mut self) {
        let orphans = self
            .tasks
            .values()
            .filter(|task| task.standing() == Standing::Orphan && !task.is_finished() && !task.is_stopping());
        // A task that waits for resources may need what the orphans hold.
        let services =
            orphans.clone().filter(|_| self.waiting.is_empty()).filter_map(stateless_service).collect();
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

/// The id of a service's task that has no volumes, and `CLUSTER/SERVICE`.
fn stateless_service(task: &Task) -> Option<(String, String)> {
    let desired = task.desired();
    let name =
        desired.group.strip_prefix("service:").filter(|_| desired.definition.message.volumes.is_empty())?;
    Some((desired.id.clone(), format!("{}/{name}", desired.cluster)))
}
