//! Compares the engine's state with the container runtime, in case an event was missed.
//!
//! A resync lists the containers once, and inspects only those that contradict the state or have a health check. An
//! unknown running container becomes an orphan, as it would after a restart. A running container of a finished task is
//! stopped, because that task's stop was already decided.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::operation::Listing;
use super::{EventLoop, adoption};
use crate::runtime::{self, Status, label};
use crate::task::{ManifestStatus, Outage, Task};

/// The exit code that Docker gives the containers that it finds dead when it starts. Source: Moby, `Daemon.restore`.
const LOST_BY_DOCKER: i32 = 255;

/// Tracks whether a resync (a comparison with the container runtime) is in progress, and whether another must follow
/// it.
#[derive(Debug, Default)]
pub(super) struct State {
    is_in_progress: bool,
    is_wanted_again: bool,
    /// Whether the runtime's events were interrupted, as they are when it restarts.
    follows_gap: bool,
}

// === impl EventLoop ===

impl EventLoop {
    pub(super) fn resync_after_gap(&mut self) {
        self.resync.follows_gap = true;
        self.resync();
    }

    pub(super) fn resync(&mut self) {
        if self.resync.is_in_progress {
            self.resync.is_wanted_again = true;
            return;
        }
        self.resync.is_in_progress = true;
        self.operations.push(self.operator.list(self.expected_running()));
    }

    pub(super) fn on_listed(&mut self, listing: Listing) {
        let Listing { expected_running, listed } = listing;
        let running: BTreeSet<_> = listed
            .iter()
            .filter(|container| container.status == Status::Running)
            .map(|container| container.runtime_id.as_str())
            .collect();

        let checks_health =
            |id: &str| self.by_runtime_id.get(id).is_some_and(|(task, at)| self.has_health_check(task, *at));
        let ended =
            expected_running.iter().filter(|id| !running.contains(id.as_str()) || checks_health(id)).cloned();
        let unknown = listed.iter().filter(|container| {
            container.status == Status::Running && !self.is_expected(&container.runtime_id)
        });

        let suspects: Vec<_> = ended.chain(unknown.map(|container| container.runtime_id.clone())).collect();
        self.operations.push(self.operator.inspect_all(suspects));
    }

    pub(super) fn on_resynced(&mut self, found: Vec<(String, Option<runtime::Container>)>) {
        self.resync.is_in_progress = false;
        for (runtime_id, found) in found {
            let is_lost = |found: &runtime::Container| {
                found.status == Status::Exited && found.exit_code == Some(LOST_BY_DOCKER)
            };
            if self.resync.follows_gap && found.as_ref().is_some_and(is_lost) {
                self.blame_runtime(&runtime_id);
            }
            if self.is_pause(&runtime_id) {
                self.compare_pause(&runtime_id, found.as_ref());
            } else if self.is_expected(&runtime_id) {
                self.on_inspected(&runtime_id, found.as_ref());
            } else if let Some(found) = found.filter(|found| found.status == Status::Running) {
                self.on_unexpected_container(found);
            }
        }

        if std::mem::take(&mut self.resync.is_wanted_again) {
            self.resync();
        } else {
            self.resync.follows_gap = false;
        }
    }

    fn blame_runtime(&mut self, runtime_id: &str) {
        let of_container = self.by_runtime_id.get(runtime_id).map(|(id, _)| id.clone());
        if let Some(id) = of_container.or_else(|| self.operator.pauses().task_of(runtime_id)) {
            self.update_task(&id, |task, _| task.blame(Outage::Runtime));
        }
    }

    fn on_unexpected_container(&mut self, found: runtime::Container) {
        let Some(id) = found.labels.get(label::TASK).cloned() else { return };
        match self.tasks.get(&id) {
            Some(task) if !task.is_finished() => {}
            Some(_) => {
                tracing::warn!(
                    task = id,
                    runtime_id = found.runtime_id,
                    "stopping a container of a stopped task"
                );
                self.operations.push(self.operator.stop_orphan(found.runtime_id));
            }
            None => {
                let desired = Arc::new(adoption::reconstruct(&id, None, std::slice::from_ref(&found)));
                let name = found.labels.get(label::CONTAINER_NAME).map_or("", String::as_str);
                let at = desired.definition.position(name);
                self.by_runtime_id.insert(found.runtime_id.clone(), (id.clone(), at.unwrap_or(0)));

                let task =
                    Task::restore(desired, ManifestStatus::Orphan, None, &[found], self.clock.unix_ms());
                self.tasks.insert(id.clone(), task);
                self.advance(&id);
                self.offer_candidates();
            }
        }
    }

    fn expected_running(&self) -> Vec<String> {
        let containers = self.tasks.values().flat_map(Task::containers);
        let running = containers.filter(|container| {
            container.observed.stage == berth_types::ecs::task::step::Stage::Running
                && container.observed.busy.is_none()
        });
        running
            .filter_map(|container| container.runtime_id.clone())
            .chain(self.operator.pauses().running())
            .collect()
    }

    /// Returns whether this container belongs to a known task, and is not recorded as stopped.
    fn is_expected(&self, runtime_id: &str) -> bool {
        let Some((id, at)) = self.by_runtime_id.get(runtime_id) else { return false };
        self.tasks.get(id).is_some_and(|task| !task.has_ended(*at))
    }

    fn has_health_check(&self, id: &str, at: usize) -> bool {
        self.tasks.get(id).is_some_and(|task| task.may_be_checked(at))
    }
}
