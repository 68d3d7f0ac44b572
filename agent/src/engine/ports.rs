//! Starts the wait for a task to listen on its service ports, to which other tasks connect by name.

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
}
