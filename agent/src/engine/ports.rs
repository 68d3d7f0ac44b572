//! Starts the operations that watch a task's start: the wait for its service ports, and the search for what is wrong.

use super::EventLoop;

// === impl EventLoop ===

impl EventLoop {
    /// Starts waiting for the task to listen on its service ports, once its containers are up.
    pub(super) fn await_ports(&mut self, id: &str) {
        let Some(task) = self.tasks.get_mut(id) else { return };
        if task.begin_port_wait() {
            self.operations.push(self.operator.await_ports(task));
        }
    }

    /// Starts looking at the task's containers that have started, or have become unhealthy.
    pub(super) fn examine(&mut self, id: &str) {
        let Some(task) = self.tasks.get_mut(id) else { return };
        for at in task.begin_examinations() {
            if let Some(examination) = self.operator.examine(task, at) {
                self.operations.push(examination);
            }
        }
    }
}
