//! Hosts that have their own credentials, their join tokens, and the generation of the installation's keys.
//!
//! These tables belong to the installation, not to a region. They hold no secrets, only token hashes and public keys.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId, Region};
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::iam::access_key::AccessKey;

pub mod limits;

/// The prefix of every host id.
pub const ID_PREFIX: &str = "host-";

/// The stored hosts, join tokens and key rotation state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    pub hosts: NameMap<Arc<Host>>,
    pub tokens: NameMap<JoinToken>,
    /// The id of the only host that may act for each instance. An entry remains after the host is revoked, so that an
    /// agent with the shared agent key cannot take over the instance.
    pub owners: OrdMap<InstanceId, String>,
    /// Whether the shared agent and proxy keys are rejected.
    pub shared_keys_disabled: bool,
    /// The key generation that controllers currently sign and encrypt with. The keys themselves are in the identity
    /// file.
    pub key_generation: u32,
    /// When `key_generation` was activated.
    pub rotated_at: Option<Timestamp>,
}

/// A token that lets a limited number of hosts join one cluster for a limited time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The public part of the token.
    pub id: String,
    /// SHA-256 of the whole token, in hexadecimal.
    pub hash: String,
    /// The cluster's region. `None` means the installation's home region.
    pub region: Option<Region>,
    /// The cluster that hosts join.
    pub cluster: ClusterName,
    /// Whether hosts that join with this token may register a proxy key.
    pub allows_proxy: bool,
    /// The number of hosts that have joined.
    pub uses: u32,
    /// The number of hosts that may join.
    pub max_uses: u32,
    pub description: String,
    pub created_at: Timestamp,
    /// The token is rejected from this time on.
    pub expires_at: Timestamp,
}

/// A host that has joined the installation with a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// The host's id. It is derived from the host's first agent key, so that a retried join finds the same host.
    pub id: String,
    /// The name under which the host's agent and proxy appear.
    pub name: String,
    /// The cluster's region. `None` means the installation's home region.
    pub region: Option<Region>,
    /// The only cluster in which the host may register.
    pub cluster: ClusterName,
    /// The id of the token that the host joined with.
    pub token_id: String,
    pub agent: PublicKey,
    /// The public key of the host's proxy, if it has one.
    pub proxy: Option<PublicKey>,
    /// The host's container instance. `None` until the agent's first session.
    pub instance: Option<InstanceId>,
    pub joined_at: Timestamp,
    /// When the host was revoked, or `None` if it has not been.
    pub revoked_at: Option<Timestamp>,
}

/// The Ed25519 key of an agent or a proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey {
    /// The key in use.
    pub current: Vec<u8>,
    /// The key that `current` replaced. It is accepted for [`limits::PREVIOUS_KEY_GRACE`] after the renewal.
    pub previous: Option<Vec<u8>>,
    /// When `current` was recorded.
    pub renewed_at: Timestamp,
}

/// The kind of process that holds its own key on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Component {
    Agent,
    Proxy,
}

/// A change to hosts, join tokens or key rotation state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Adds a join token, and removes tokens that expired more than [`limits::TOKEN_RETENTION`] ago.
    CreateToken(JoinToken),
    /// Removes the join token with this id.
    DeleteToken(String),
    /// Adds a host and counts one use of its token. Changes nothing if the host exists.
    Join(Host),
    /// Makes a host the owner of an instance.
    Bind {
        /// The host's id.
        host: String,
        instance: InstanceId,
    },
    /// Replaces a host's agent or proxy key, provided that the current key is still `replaces`.
    Renew {
        /// The host's id.
        host: String,
        component: Component,
        /// The key that signed the request.
        replaces: Vec<u8>,
        /// The new key.
        key: Vec<u8>,
    },
    /// Revokes the host with this id, and removes revoked hosts whose retention period has ended.
    Revoke(String),
    /// Disables the shared agent and proxy keys (`true`), or enables them again (`false`).
    DisableSharedKeys(bool),
    /// Switches to a later generation of the installation's keys.
    Activate {
        generation: u32,
        /// The access keys that this key rotation introduces.
        keys: Vec<AccessKey>,
    },
    /// Replaces ciphertexts in one region with re-encrypted ones. Values that have changed in the meantime are skipped.
    Reseal(Vec<ResealedValue>),
}

/// Identifies a record that holds encrypted values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SealedRecord {
    /// An access key, by id.
    AccessKey(String),
    /// The client secret or a refresh token of single sign-on, by its associated data.
    Login(String),
    /// A Secrets Manager secret, by name.
    Secret(String),
    /// A Systems Manager parameter, by name.
    Parameter(String),
    /// An ACM certificate, by id.
    Certificate(String),
    /// The key of the private CA.
    PrivateCa,
    /// The secrets of the ACME settings.
    AcmeSettings,
    /// The passphrase and the credentials of the backup store.
    BackupPlan,
    /// The signing keys of outbound identity federation.
    Federation,
    /// The data key of an S3 object, by bucket and key.
    Object(String, String),
    /// The data key of a multipart upload, by bucket and id.
    Upload(String, String),
    /// An EventBridge connection, by name.
    Connection(String),
    /// The URL of an API destination, by name.
    ApiDestination(String),
    /// The URLs of an alarm, by name.
    Alarm(String),
    /// An SNS subscription, by ARN.
    Subscription(String),
    /// The data encryption key of the CloudFormation stack with this name.
    Stack(String),
    /// The data encryption key of a project.
    Project(crate::project::Key),
    /// The client secrets of a load balancer, by its name.
    Balancer(String),
    /// The key of a region's logins at load balancers.
    LoginKey,
    /// The token of a region's ingress program.
    IngressToken,
    /// The URL of the heartbeat.
    Heartbeat,
}

/// A stored value, re-encrypted with another encryption key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResealedValue {
    /// The record that holds the encrypted value.
    pub record: SealedRecord,
    /// The first bytes of the old ciphertext. They contain its random nonce, and so identify it.
    pub old_prefix: Vec<u8>,
    /// The new ciphertext.
    pub sealed: Vec<u8>,
}

/// Parses a key id such as `host-0123/agent` into its host id and component. Returns `None` for any other key id.
pub fn parse_key_id(key_id: &str) -> Option<(&str, Component)> {
    match key_id.split_once('/').filter(|(host, _)| host.starts_with(ID_PREFIX))? {
        (host, "agent") => Some((host, Component::Agent)),
        (host, "proxy") => Some((host, Component::Proxy)),
        _ => None,
    }
}

// === impl Tables ===

impl Tables {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn host(&self, id: &str) -> Option<&Arc<Host>> {
        self.hosts.get(id)
    }

    /// Returns all hosts, including revoked ones.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Host>> {
        self.hosts.values()
    }

    pub fn token(&self, id: &str) -> Option<&JoinToken> {
        self.tokens.get(id)
    }

    /// Returns all join tokens, including expired ones that are still retained.
    pub fn tokens(&self) -> impl Iterator<Item = &JoinToken> {
        self.tokens.values()
    }

    /// Returns the host that owns an instance, or `None` for an instance that uses the shared agent key.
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
    /// Returns the key of the host's agent or proxy, if it has one.
    pub fn key(&self, component: Component) -> Option<&PublicKey> {
        match component {
            Component::Agent => Some(&self.agent),
            Component::Proxy => self.proxy.as_ref(),
        }
    }
}

// === impl PublicKey ===

impl PublicKey {
    /// Returns the keys whose signatures are accepted at `now`: the current key, and the previous key during its grace
    /// period.
    pub fn accepted(&self, now: Timestamp) -> impl Iterator<Item = &Vec<u8>> {
        let previous =
            self.previous.as_ref().filter(|_| now.since(self.renewed_at) < limits::PREVIOUS_KEY_GRACE);
        std::iter::once(&self.current).chain(previous)
    }
}

// === impl Command ===

impl Command {
    /// Whether the command applies to the whole installation, and so is rejected outside the home region.
    pub fn is_installation_wide(&self) -> bool {
        !matches!(self, Self::Reseal(_))
    }
}
