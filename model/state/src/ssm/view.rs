//! Read-only queries on the state of Systems Manager.

use std::sync::Arc;

use berth_types::ssm::parameter::Parameter;

use crate::state::State;

// === impl State ===

impl State {
    /// Returns the parameter with exactly this name.
    pub fn parameter(&self, name: &str) -> Option<&Arc<Parameter>> {
        self.parameters.get(name)
    }

    /// Returns all parameters, ordered by name.
    pub fn parameters(&self) -> impl Iterator<Item = &Arc<Parameter>> {
        self.parameters.values()
    }
}
