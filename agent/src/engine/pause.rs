//! Pause containers, as far as the engine has a part in them: they are taken away once their tasks have ended, and their
//! addresses with them; and tasks end when their pause containers do.

use super::Loop;
use crate::runtime::{self, Status};
use crate::task::Task;

// === impl Loop ===

impl Loop {
    /// Takes over the pause containers that were found, and tells tasks the addresses that they have. Those of tasks that are
    /// not there any more go.
    pub(super) fn adopt_pauses(&mut self, found: &[runtime::Container]) {
        let (pauses, network) = (self.operator.pauses().clone(), self.operator.network().cloned());
        pauses.adopt(found);
        network.iter().for_each(|network| network.adopt());
        for (id, address) in pauses.tasks() {
            match self.tasks.get_mut(&id).filter(|task| !task.is_finished()) {
                Some(task) => {
                    network.iter().for_each(|network| network.know_groups(task.desired()));
                    address.into_iter().for_each(|address| task.addressed(address));
                    if pauses.has_ended(&id) {
                        let now = self.clock.unix_ms();
                        task.lose_namespaces(now);
                    }
                }
                None => self.operations.extend(self.operator.release(&id)),
            }
        }
    }

    /// Takes away what holds the namespaces of a task that has ended, if something does. One that is forgotten has ended, too:
    /// it may have got its address late.
    pub(super) fn leave_namespaces(&mut self, id: &str) {
        if self.tasks.get(id).is_some_and(|task| !task.is_finished()) {
            return;
        }
        self.operations.extend(self.operator.release(id));
        if !self.operator.pauses().is_there(id) {
            self.change(id, Task::left_network);
        }
    }

    /// Whether this container holds the namespaces of a task that is to stay.
    pub(super) fn is_pause(&self, runtime_id: &str) -> bool {
        self.operator.pauses().task_of(runtime_id).is_some()
    }

    /// The container that holds a task's namespaces ended.
    pub(super) fn lose_pause(&mut self, runtime_id: &str) {
        let pauses = self.operator.pauses().clone();
        if let Some(id) = pauses.task_of(runtime_id) {
            // The containers in a sandbox end with it, each with a reason of its own.
            if pauses.sandbox(&id).as_deref() == Some(runtime_id) {
                return;
            }
            pauses.lose(&id);
            tracing::info!(task = id, "a task's pause container exited");
            self.advance_with(&id, |task, now| task.lose_namespaces(now));
        }
    }

    /// What became of a container that should hold namespaces.
    pub(super) fn compare_pause(&mut self, runtime_id: &str, found: Option<&runtime::Container>) {
        if found.is_none_or(|found| found.status != Status::Running) {
            self.lose_pause(runtime_id);
        }
    }
}
