//! Read-only queries on the state of Secrets Manager.

use std::sync::Arc;

use berth_types::secretsmanager::Secret;

use crate::state::State;

// === impl State ===

impl State {
    /// Returns the secret with this name, even if it is scheduled for deletion.
    pub fn secret(&self, name: &str) -> Option<&Arc<Secret>> {
        self.secrets.get(name)
    }

    /// Returns all secrets sorted by name, including those scheduled for deletion.
    pub fn secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.secrets.values()
    }
}
