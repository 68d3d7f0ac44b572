//! Hosts with their own credentials, the tokens they join with, and the generation of the cluster's keys.
//!
//! These tables belong to the deployment, not to a region. They hold no secret: only hashes of tokens and public keys.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId, Region};
use crate::core::time::Timestamp;
use crate::iam::access_key::AccessKey;

pub(crate) mod apply;
pub mod limits;
pub mod validate;
pub mod view;

/// The beginning of every host id.
pub const ID_PREFIX: &str = "host-";

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    pub(crate) hosts: OrdMap<String, Arc<Host>>,
    pub(crate) tokens: OrdMap<String, JoinToken>,
    /// The only host that may act for an instance. It stays after a revocation, so that the shared key cannot take over.
    pub(crate) owners: OrdMap<InstanceId, String>,
    /// Whether the shared agent and proxy keys are rejected.
    pub shared_keys_disabled: bool,
    /// The generation of the identity file's keys that controllers sign and encrypt with.
    pub key_generation: u32,
    /// When that generation was activated.
    pub rotated_at: Option<Timestamp>,
}

/// Lets a limited number of hosts join one cluster for a limited time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The public part of the token.
    pub id: String,
    /// SHA-256 of the whole token, in hexadecimal.
    pub hash: String,
    /// `None` for the deployment's own region.
    pub region: Option<Region>,
    /// The cluster that hosts join.
    pub cluster: ClusterName,
    /// Whether hosts get a proxy key.
    pub allows_proxy: bool,
    /// The number of hosts that have joined.
    pub uses: u32,
    /// The number of hosts that may join.
    pub max_uses: u32,
    /// Free text.
    pub description: String,
    /// When it was created.
    pub created_at: Timestamp,
    /// From when on it is rejected.
    pub expires_at: Timestamp,
}

/// A host that has joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// Derived from its first agent key, so that a repeated join finds it.
    pub id: String,
    /// The host name that its agent and proxy appear under.
    pub name: String,
    /// `None` for the deployment's own region.
    pub region: Option<Region>,
    /// The only cluster in which it may register.
    pub cluster: ClusterName,
    /// The token that it joined with.
    pub token_id: String,
    /// The key of its agent.
    pub agent: PublicKey,
    /// The key of its proxy.
    pub proxy: Option<PublicKey>,
    /// Its container instance, from the agent's first session on.
    pub instance: Option<InstanceId>,
    /// When it joined.
    pub joined_at: Timestamp,
    /// When it was revoked.
    pub revoked_at: Option<Timestamp>,
}

/// The Ed25519 key of an agent or a proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey {
    /// The key in use.
    pub current: Vec<u8>,
    /// Accepted for [`limits::PREVIOUS_KEY_GRACE`] after a renewal.
    pub previous: Option<Vec<u8>>,
    /// When `current` was recorded.
    pub renewed_at: Timestamp,
}

/// A process of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Component {
    /// The agent.
    Agent,
    /// The proxy.
    Proxy,
}

/// A change of these tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Adds a token, and removes those that expired long ago.
    CreateToken(JoinToken),
    /// Removes a token.
    DeleteToken(String),
    /// Adds a host and counts one use of its token. Changes nothing if the host exists.
    Join(Host),
    /// Makes a host the owner of an instance.
    Bind {
        /// The host.
        host: String,
        /// The instance.
        instance: InstanceId,
    },
    /// Replaces a key, if it is still `replaces`.
    Renew {
        /// The host.
        host: String,
        /// Whose key it is.
        component: Component,
        /// The key that signed the request.
        replaces: Vec<u8>,
        /// The new key.
        key: Vec<u8>,
    },
    /// Revokes a host, and removes those that were revoked long ago.
    Revoke(String),
    /// Disables the shared keys, or enables them again.
    DisableSharedKeys(bool),
    /// Switches to a later generation of keys.
    Activate {
        /// The generation.
        generation: u32,
        /// Its new access keys.
        keys: Vec<AccessKey>,
    },
    /// Replaces encrypted values of one region. Values that have changed meanwhile are skipped.
    Reseal(Vec<Resealed>),
}

/// A record with encrypted values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SealedIn {
    /// By id.
    AccessKey(String),
    /// By name.
    Secret(String),
    /// By name.
    Parameter(String),
    /// By id.
    Certificate(String),
    /// The key of the private CA.
    PrivateCa,
    /// The data key of an S3 object, by bucket and key.
    Object(String, String),
    /// The data key of a multipart upload, by bucket and id.
    Upload(String, String),
    /// A connection of EventBridge, by name.
    Connection(String),
    /// An SNS subscription, by ARN.
    Subscription(String),
    /// The data key of a stack, by name.
    Stack(String),
}

/// The same value under another sealing key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resealed {
    /// Where the value is.
    pub record: SealedIn,
    /// The first bytes of the old ciphertext. They contain its random nonce, and so identify it.
    pub old_prefix: Vec<u8>,
    /// The new ciphertext.
    pub sealed: Vec<u8>,
}

/// The host and component of a key id such as `host-0123/agent`. `None` for any other key.
pub fn parse_key_id(key_id: &str) -> Option<(&str, Component)> {
    match key_id.split_once('/').filter(|(host, _)| host.starts_with(ID_PREFIX))? {
        (host, "agent") => Some((host, Component::Agent)),
        (host, "proxy") => Some((host, Component::Proxy)),
        _ => None,
    }
}

// === impl Tables ===

impl Tables {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// A host by its id.
    pub fn host(&self, id: &str) -> Option<&Arc<Host>> {
        self.hosts.get(id)
    }

    /// All hosts, including revoked ones.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Host>> {
        self.hosts.values()
    }

    /// A token by its id.
    pub fn token(&self, id: &str) -> Option<&JoinToken> {
        self.tokens.get(id)
    }

    /// All tokens.
    pub fn tokens(&self) -> impl Iterator<Item = &JoinToken> {
        self.tokens.values()
    }

    /// The host that owns an instance. `None` for an instance that uses the shared key.
    pub fn owner(&self, instance: InstanceId) -> Option<&Arc<Host>> {
        self.hosts.get(self.owners.get(&instance)?)
    }

    /// Whether an instance belongs to a revoked host.
    pub fn is_revoked(&self, instance: InstanceId) -> bool {
        self.owner(instance).is_some_and(|host| host.revoked_at.is_some())
    }
}

// === impl Host ===

impl Host {
    /// The key of a component, if it has one.
    pub fn key(&self, component: Component) -> Option<&PublicKey> {
        match component {
            Component::Agent => Some(&self.agent),
            Component::Proxy => self.proxy.as_ref(),
        }
    }
}

// === impl PublicKey ===

impl PublicKey {
    /// The keys that may sign at `now`.
    pub fn accepted(&self, now: Timestamp) -> impl Iterator<Item = &Vec<u8>> {
        let previous =
            self.previous.as_ref().filter(|_| now.since(self.renewed_at) < limits::PREVIOUS_KEY_GRACE);
        std::iter::once(&self.current).chain(previous)
    }
}

// === impl Command ===

impl Command {
    /// Whether it is rejected in another region than the deployment's own.
    pub(crate) fn is_of_deployment(&self) -> bool {
        !matches!(self, Self::Reseal(_))
    }
}
