//! Read-only queries on the state of Secrets Manager.

use std::sync::Arc;

use crate::iam::policy::Attached;
use crate::secretsmanager::Secret;
use crate::state::State;

// === impl State ===

impl State {
    /// A secret by its name, deleted ones included.
    pub fn secret(&self, name: &str) -> Option<&Arc<Secret>> {
        self.secrets.get(name)
    }

    /// The resource policy of the secret with this name.
    pub fn secret_policy(&self, name: &str) -> Option<Attached<'_>> {
        let secret = self.secret(name)?;
        secret.policy.as_ref().map(|document| Attached { name: &secret.name, document })
    }

    /// Every secret, by name, deleted ones included.
    pub fn secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.secrets.values()
    }
}
