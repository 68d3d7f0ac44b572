//! Roles of IAM, and who vouches for those that assume them. It is kept and told; what a role's policies allow is enforced nowhere. Only
//! who comes with the word of an identity provider is held against the trust policy of the role ([`trust`]): nobody else knows him.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::core::id::Generation;
use crate::core::time::Timestamp;

pub mod access_key;
pub(crate) mod apply;
pub mod limits;
pub mod trust;
pub mod validate;
mod view;

/// A role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Unique in the deployment, in whatever case.
    pub name: String,
    /// Begins and ends with a slash.
    pub path: String,
    /// `AROA` and more. Another role of the same name has another.
    pub id: String,
    /// When it was made.
    pub created_at: Timestamp,
    /// For people.
    pub description: String,
    /// Who may assume it, as it was given.
    pub trust: String,
    /// How long a session of it may last.
    pub max_session_s: u32,
    /// What people mark it with.
    pub tags: BTreeMap<String, String>,
    /// ARNs of the policies that are attached.
    pub attached: BTreeSet<String>,
    /// Its own policies by name, as they were given.
    pub inline: BTreeMap<String, String>,
    /// Counts up with every change.
    pub generation: Generation,
}

/// Somebody who vouches for people by signed tokens (OpenID Connect).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityProvider {
    /// Its URL without `https://`.
    pub place: String,
    /// For whom its tokens have to be.
    pub audiences: BTreeSet<String>,
    /// As they were given.
    pub thumbprints: Vec<String>,
    /// When it was made.
    pub created_at: Timestamp,
    /// What people mark it with.
    pub tags: BTreeMap<String, String>,
}
