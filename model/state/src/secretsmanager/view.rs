//! Read-only queries on the state of Secrets Manager.

use std::sync::Arc;

use berth_proto::convention::{CLUSTER_TAG, login_secret, registry_of};
use berth_types::secretsmanager::Secret;

use crate::iam::view::owner;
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

/// Returns the name of the secret with a cluster's login for the registry of an image, if it has one.
pub fn registry_login<'a>(view: &'a State, cluster: &str, image: &str) -> Option<&'a str> {
    let secret =
        view.secret(&login_secret(cluster, registry_of(image))).filter(|it| it.delete_at.is_none())?;
    let tag = secret.tags.get(CLUSTER_TAG).map(String::as_str);
    (owner::of(&secret.name, tag, view) == Some(cluster)).then_some(secret.name.as_str())
}
