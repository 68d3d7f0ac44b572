//! Logins at the load balancer: the `authenticate-oidc` action and its sealed values (docs/design/authentication.md).

use std::sync::Arc;

use berth_proto::elb::v2 as pb;

use super::{Listener, LoadBalancer, Tables};

/// The feature level of logins.
pub const LEVEL: u32 = 22;
/// The associated data of an action's sealed client secret.
pub const SECRET_SUBJECT: &str = "load balancer client secret";
/// The associated data of a region's sealed login key.
pub const KEY_SUBJECT: &str = "load balancer login key";
/// The group name that admits every user of the provider.
pub const EVERYONE: &str = "*";

/// Returns the settings of the `authenticate-oidc` action among `actions`.
pub fn config(actions: &[pb::Action]) -> Option<&pb::AuthenticateConfig> {
    actions.iter().find_map(|action| action.authenticate_oidc_config.as_ref())
}

// === impl Tables ===

impl Tables {
    /// Returns the sealed key that signs users' claims, and from which the cookie key is derived.
    pub fn sealed_login_key(&self) -> &[u8] {
        &self.sealed_login_key
    }

    /// Deletes the key with the last load balancer, so that it does not keep an empty region in use.
    pub fn release_login_key(&mut self) {
        if self.balancers.is_empty() {
            self.sealed_login_key.clear();
        }
    }

    /// Returns the sealed client secrets of the named load balancer.
    pub fn client_secrets_mut(&mut self, name: &str) -> Vec<&mut Vec<u8>> {
        let mut all = Vec::new();
        for listener in
            self.balancers.get_mut(name).into_iter().flat_map(|it| &mut Arc::make_mut(it).listeners)
        {
            all.extend(listener.rules.values_mut().map(|rule| &mut rule.sealed_secret));
            all.push(&mut listener.sealed_secret);
        }
        all
    }
}

// === impl LoadBalancer ===

impl LoadBalancer {
    pub fn logins(&self) -> impl Iterator<Item = (&pb::AuthenticateConfig, &[u8])> {
        self.listeners.iter().flat_map(Listener::logins)
    }
}

// === impl Listener ===

impl Listener {
    /// Returns each `authenticate-oidc` action with its sealed client secret.
    pub fn logins(&self) -> impl Iterator<Item = (&pb::AuthenticateConfig, &[u8])> {
        let secrets = self.rules.values().map(|rule| &rule.sealed_secret).chain([&self.sealed_secret]);
        self.actions()
            .zip(secrets)
            .filter_map(|(actions, secret)| Some((config(actions)?, secret.as_slice())))
    }
}
