//! Passes what the container runtime reports about containers on to their tasks.

use futures::future::BoxFuture;

use super::EventLoop;
use super::operation::Outcome;
use crate::runtime::{self, Event};
use crate::task::container::{Exit, KILLED};

// === impl EventLoop ===

impl EventLoop {
    pub(super) fn on_event(&mut self, event: Event) {
        match event {
            Event::Resync => self.resync_after_gap(),
            // Exit code 137 may be an out-of-memory kill, so inspect the container to find out.
            Event::Exited { runtime_id, exit_code: KILLED, at_ms } if !self.is_pause(&runtime_id) => {
                self.examine_exit(&runtime_id, self.operator.inspect_kill(runtime_id.clone(), at_ms));
            }
            Event::Exited { runtime_id, exit_code, at_ms } => {
                let exit = Exit::with_code(exit_code, at_ms);
                if self.is_pause(&runtime_id) {
                    self.on_pause_exit(&runtime_id);
                } else if exit_code != 0 && self.is_unexpected_exit(&runtime_id) {
                    self.examine_exit(
                        &runtime_id,
                        self.operator.read_last_log_lines(runtime_id.clone(), exit),
                    );
                } else {
                    self.on_exit(&runtime_id, &exit);
                }
            }
            Event::Health { runtime_id, health } => {
                if let Some((id, at)) = self.by_runtime_id.get(&runtime_id).cloned() {
                    self.advance_with(&id, |task, _| task.set_container_health(at, health));
                }
            }
        }
    }

    /// Runs an operation that ends with a container's exit. After a crash, it also looks at the task's volumes.
    fn examine_exit(&mut self, runtime_id: &str, operation: BoxFuture<'static, Outcome>) {
        let operation = if let Some((id, index)) = self.by_runtime_id.get(runtime_id)
            && let Some(task) = self.tasks.get(id)
            && !task.is_stopping()
        {
            self.operator.with_volume_check(task, *index, operation)
        } else {
            operation
        };
        self.operations.push(operation);
    }

    /// Returns whether this container's exit is unexpected, because its task is not being stopped.
    fn is_unexpected_exit(&self, runtime_id: &str) -> bool {
        let task = self.by_runtime_id.get(runtime_id).and_then(|(id, _)| self.tasks.get(id));
        task.is_some_and(|task| !task.is_stopping())
    }

    pub(super) fn on_exit(&mut self, runtime_id: &str, exit: &Exit) {
        self.operator.notify_exit(runtime_id);
        let Some((id, at)) = self.by_runtime_id.get(runtime_id).cloned() else { return };
        tracing::debug!(task = id, runtime_id, exit_code = exit.code, "container exited");
        self.advance_with(&id, |task, _| task.exited(at, exit));
        // Waiting tasks may fit now that the container has freed its resources.
        self.admit_waiting();
    }

    pub(super) fn on_inspected(&mut self, runtime_id: &str, found: Option<&runtime::Container>) {
        let now = self.clock.unix_ms();
        match found {
            None => self.on_exit(runtime_id, &Exit::vanished(now)),
            Some(found) if found.status == runtime::Status::Exited => {
                self.on_exit(runtime_id, &Exit::of(found, now))
            }
            Some(found) => {
                if let Some((id, at)) = self.by_runtime_id.get(runtime_id).cloned() {
                    self.advance_with(&id, |task, _| task.set_container_health(at, found.health));
                }
            }
        }
    }
}
