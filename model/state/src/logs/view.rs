//! Read-only queries on the state of CloudWatch Logs.

use std::sync::Arc;

use berth_types::logs::LogGroup;

use crate::state::State;

// === impl State ===

impl State {
    pub fn log_group(&self, name: &str) -> Option<&Arc<LogGroup>> {
        self.log_groups.get(name)
    }

    /// Returns all log groups, sorted by name.
    pub fn log_groups(&self) -> impl Iterator<Item = &Arc<LogGroup>> {
        self.log_groups.values()
    }
}
