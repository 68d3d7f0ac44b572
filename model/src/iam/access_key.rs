//! Access keys: who may call.

use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;

/// A key pair by which a principal is known. The secret is sealed by whoever proposes it: the state never holds it in
/// the clear.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct AccessKey {
    /// What the caller names itself by.
    pub id: String,
    /// The secret, encrypted under the cluster's sealing key.
    pub sealed_secret: Vec<u8>,
    /// What it may do.
    pub role: Role,
    /// When it was made.
    pub created_at: Timestamp,
    /// Whether it opens anything.
    pub status: KeyStatus,
    /// When it was last used, to within a few minutes.
    pub last_used_at: Option<Timestamp>,
    /// What it is for, in the words of whoever made it.
    pub description: String,
    /// The name of the user that a key with [`Role::User`] belongs to.
    pub user: Option<String>,
    /// When it stops working.
    pub expires_at: Option<Timestamp>,
}

/// Whether a key opens anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyStatus {
    /// It does.
    #[default]
    Active,
    /// It does not, until it is enabled again.
    Disabled,
}

/// What a principal may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Everything a person or a tool may ask for.
    Admin,
    /// What an agent needs: register, hold a session, push logs.
    Agent,
    /// What a controller needs of another.
    Peer,
    /// What a proxy needs: its table, and the keys of certificates. No key in the state has it.
    Proxy,
    /// What a task may ask of its own cluster. No key has it: its credentials end by themselves and with the task.
    Task,
    /// What the policies of an IAM user allow.
    User,
}

/// The stored form of a key. Versions before feature level 13 skip `user` and `expires_at`, and would take such a key for
/// a permanent administrator. So it is stored with [`Role::User`], which they cannot decode, even if it has no user.
#[derive(Serialize, Deserialize)]
struct Stored {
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
    /// The real role.
    role: Role,
    user: Option<String>,
    expires_at: Option<Timestamp>,
}

// === impl AccessKey ===

impl AccessKey {
    /// Whether it is enabled and has not expired.
    pub fn is_usable(&self, now: Timestamp) -> bool {
        self.status == KeyStatus::Active && self.expires_at.is_none_or(|at| now < at)
    }

    /// Whether it belongs to a user or expires.
    pub fn is_limited(&self) -> bool {
        self.role == Role::User || self.user.is_some() || self.expires_at.is_some()
    }
}

impl From<AccessKey> for Stored {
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

impl From<Stored> for AccessKey {
    fn from(stored: Stored) -> Self {
        let Stored { id, sealed_secret, role, created_at, status, last_used_at, description, limits } =
            stored;
        let Limits { role, user, expires_at } =
            limits.unwrap_or(Limits { role, user: None, expires_at: None });
        Self { id, sealed_secret, role, created_at, status, last_used_at, description, user, expires_at }
    }
}
