//! Access keys, which authenticate API callers.

use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;

/// An access key id and secret that identify a principal. The secret is encrypted before the command is proposed, so
/// the state never holds it in plaintext.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredKey", into = "StoredKey")]
pub struct AccessKey {
    /// The access key id, which the caller sends with each request.
    pub id: String,
    /// The secret, encrypted with the installation's encryption key.
    pub sealed_secret: Vec<u8>,
    /// The key's role, which determines the calls that it may make.
    pub role: Role,
    pub created_at: Timestamp,
    pub status: KeyStatus,
    /// When the key was last used, to within a few minutes.
    pub last_used_at: Option<Timestamp>,
    /// The purpose of the key, as described by its creator.
    pub description: String,
    /// The name of the user that a key with [`Role::User`] belongs to.
    pub user: Option<String>,
    /// When the key expires. `None` for a permanent key.
    pub expires_at: Option<Timestamp>,
}

/// Whether an access key is enabled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyStatus {
    #[default]
    Active,
    /// Requests signed with the key are rejected until it is enabled again.
    Disabled,
}

/// The kind of a principal, which determines the calls that it may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// May make every call that is meant for users and their tools.
    Admin,
    /// May make an agent's calls: register, keep a session open and push logs.
    Agent,
    /// A key with this role may make the calls that controllers make to each other.
    Peer,
    /// May make a proxy's calls: fetch the routing table and certificates' private keys. No stored access key has this
    /// role.
    Proxy,
    /// May make the calls that a task is allowed in its own cluster. No access key has this role: a task's credentials
    /// are temporary, and also end when the task stops.
    Task,
    /// May make the calls that the IAM user's policies allow.
    User,
}

/// The stored form of an access key. Berth versions before feature level 13 ignore `user` and `expires_at`, so they
/// would treat a key with either field as a permanent administrator key. Such a key is therefore stored with
/// [`Role::User`], even if it has no user, because those versions cannot decode that role.
#[derive(Serialize, Deserialize)]
struct StoredKey {
    id: String,
    sealed_secret: Vec<u8>,
    role: Role,
    created_at: Timestamp,
    #[serde(default)]
    status: KeyStatus,
    #[serde(default)]
    last_used_at: Option<Timestamp>,
    #[serde(default)]
    description: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limits: Option<Limits>,
}

#[derive(Serialize, Deserialize)]
struct Limits {
    /// The key's actual role. It is needed because `StoredKey::role` is always `User` for a key that has a user or an
    /// expiry time.
    role: Role,
    user: Option<String>,
    expires_at: Option<Timestamp>,
}

// === impl AccessKey ===

impl AccessKey {
    /// Whether the key is enabled and has not expired.
    pub fn is_usable(&self, now: Timestamp) -> bool {
        self.status == KeyStatus::Active && self.expires_at.is_none_or(|at| now < at)
    }

    /// Whether the key belongs to a user or has an expiry time.
    pub fn is_limited(&self) -> bool {
        self.role == Role::User || self.user.is_some() || self.expires_at.is_some()
    }
}

impl From<AccessKey> for StoredKey {
    fn from(key: AccessKey) -> Self {
        let is_limited = key.is_limited();
        let AccessKey {
            id,
            sealed_secret,
            role,
            created_at,
            status,
            last_used_at,
            description,
            user,
            expires_at,
        } = key;
        let limits = is_limited.then_some(Limits { role, user, expires_at });
        let role = if is_limited { Role::User } else { role };
        Self { id, sealed_secret, role, created_at, status, last_used_at, description, limits }
    }
}

impl From<StoredKey> for AccessKey {
    fn from(stored_key: StoredKey) -> Self {
        let StoredKey { id, sealed_secret, role, created_at, status, last_used_at, description, limits } =
            stored_key;
        let Limits { role, user, expires_at } =
            limits.unwrap_or(Limits { role, user: None, expires_at: None });
        Self { id, sealed_secret, role, created_at, status, last_used_at, description, user, expires_at }
    }
}
