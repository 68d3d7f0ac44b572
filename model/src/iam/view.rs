//! Read-only queries on the state of IAM.

use crate::iam::{IdentityProvider, Role};
use crate::state::State;

// === impl State ===

impl State {
    /// The role of this name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(AsRef::as_ref)
    }

    /// Every role, by name.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.values().map(AsRef::as_ref)
    }

    /// The identity provider with this URL, without the scheme.
    pub fn identity_provider(&self, place: &str) -> Option<&IdentityProvider> {
        self.identity_providers.get(place).map(AsRef::as_ref)
    }

    /// Every identity provider.
    pub fn identity_providers(&self) -> impl Iterator<Item = &IdentityProvider> {
        self.identity_providers.values().map(AsRef::as_ref)
    }
}
