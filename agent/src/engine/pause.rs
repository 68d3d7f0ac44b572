//! The task engine's handling of pause containers. A pause container and its IP address are freed when its task
//! ends, and a task is stopped if its pause container exits.

use super::EventLoop;
use crate::runtime::{self, Status};
use crate::task::Task;

// === impl EventLoop ===

impl EventLoop {
    /// Adopts the pause containers that were found at startup, and restores their tasks' IP addresses. Removes the
    /// pause containers of finished and unknown tasks.
    pub(super) fn adopt_pauses(&mut self, found: &[runtime::Container]) {
        let pauses = self.operator.pauses().clone();
        let network = self.operator.network().cloned();
        pauses.adopt(found);
        if let Some(network) = &network {
            network.adopt();
        }

        for (id, address) in pauses.tasks() {
            let Some(task) = self.tasks.get_mut(&id).filter(|task| !task.is_finished()) else {
                if let Some(removal) = self.operator.free_pause(&id) {
                    self.operations.push(removal);
                }
                continue;
            };
            if let Some(network) = &network {
                network.restore_task_settings(task.desired());
            }
            if let Some(address) = address {
                task.set_address(address);
            }
            if pauses.has_ended(&id) {
                task.on_pause_exit(self.clock.unix_ms());
            }
        }
    }

    /// Frees the pause container of a finished task, if it has one. An unknown task counts as finished, because a
    /// task's IP address can be assigned after the engine has dropped its record of the task.
    pub(super) fn free_pause(&mut self, id: &str) {
        if self.tasks.get(id).is_some_and(|task| !task.is_finished()) {
            return;
        }

        if let Some(removal) = self.operator.free_pause(id) {
            self.operations.push(removal);
        }
        if !self.operator.pauses().exists(id) {
            self.update_task(id, Task::left_network);
        }
    }

    /// Returns whether this container is the pause container or sandbox of a task, and is not being removed.
    pub(super) fn is_pause(&self, runtime_id: &str) -> bool {
        self.operator.pauses().task_of(runtime_id).is_some()
    }

    /// Stops the task whose pause container has exited.
    pub(super) fn on_pause_exit(&mut self, runtime_id: &str) {
        let pauses = self.operator.pauses().clone();
        if let Some(id) = pauses.task_of(runtime_id) {
            // If the exited container is a gVisor sandbox, do nothing: the containers inside it exit too, and each
            // reports its own exit reason.
            if pauses.sandbox(&id).as_deref() == Some(runtime_id) {
                return;
            }
            pauses.mark_exited(&id);
            tracing::info!(task = id, "a task's pause container exited");
            self.advance_with(&id, |task, now| task.on_pause_exit(now));
        }
    }

    /// Stops a task if the comparison with the container runtime found its pause container missing or not running.
    pub(super) fn compare_pause(&mut self, runtime_id: &str, found: Option<&runtime::Container>) {
        if found.is_none_or(|found| found.status != Status::Running) {
            self.on_pause_exit(runtime_id);
        }
    }
}
