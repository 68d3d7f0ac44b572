//! A standby task pulls its images while the task that it replaces still runs, and then waits for the controllers.

use std::sync::Arc;

use berth_types::ecs::task::step::{Action, Stage};

use super::Task;
use crate::manifest::DesiredTask;

impl Task {
    /// Lets the task start with the images that it has pulled. `desired` now has its volumes, GPUs and address.
    pub(crate) fn end_standby(&mut self, desired: Arc<DesiredTask>, now_ms: i64) {
        self.desired = desired;
        // The admission timeout counts from here.
        self.arrived_at_ms = now_ms;
    }

    /// Until its resources are reserved, a task may only stop or, if it stands by, pull.
    pub(super) fn may_begin(&self, action: Action) -> bool {
        self.is_admitted || self.is_stopping() || (self.desired.is_standby && action == Action::Pull)
    }

    pub(super) fn is_preparing(&self) -> bool {
        self.desired.is_standby
            && self.containers.iter().any(|container| container.observed.stage == Stage::Waiting)
    }
}
