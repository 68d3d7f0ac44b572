//! Read-only queries on the state of Secrets Manager.

use std::sync::Arc;

use crate::secretsmanager::Secret;
use crate::state::State;

// === impl State ===

impl State {
    /// A secret by its name, deleted ones included.
    pub fn secret(&self, name: &str) -> Option<&Arc<Secret>> {
        self.secrets.get(name)
    }

    /// Every secret, by name, deleted ones included.
    pub fn secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.secrets.values()
    }
}
