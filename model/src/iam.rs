//! IAM: roles, users, groups, policies, access keys and identity providers. They belong to the installation, not to a region.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::entity::{Group, InstanceProfile, ManagedPolicy, User};
use self::policy::Document;
use crate::core::id::Generation;
use crate::core::time::Timestamp;

pub mod access_key;
pub(crate) mod apply;
pub mod built_in;
pub mod command;
pub mod entity;
pub mod limits;
pub mod policy;
pub mod preset;
pub mod trust;
pub mod validate;
mod view;

/// The entities other than roles, each by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    pub(crate) users: OrdMap<String, Arc<User>>,
    pub(crate) groups: OrdMap<String, Arc<Group>>,
    pub(crate) policies: OrdMap<String, Arc<ManagedPolicy>>,
    pub(crate) instance_profiles: OrdMap<String, Arc<InstanceProfile>>,
}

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
    pub trust: Document,
    /// How long a session of it may last.
    pub max_session_s: u32,
    /// What people mark it with.
    pub tags: BTreeMap<String, String>,
    /// ARNs of the policies that are attached.
    pub attached: BTreeSet<String>,
    /// Its own policies by name, as they were given.
    pub inline: BTreeMap<String, Document>,
    /// The ARN of its permissions boundary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boundary: Option<String>,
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
    /// The number of updates since its creation.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub generation: Generation,
}

// === impl Tables ===

impl Tables {
    pub(crate) fn is_empty(&self) -> bool {
        let Self { users, groups, policies, instance_profiles } = self;
        users.is_empty() && groups.is_empty() && policies.is_empty() && instance_profiles.is_empty()
    }
}

// === impl Role ===

impl Role {
    /// Whether it has a managed policy, an inline policy or a permissions boundary.
    pub fn has_policies(&self) -> bool {
        !self.attached.is_empty() || !self.inline.is_empty() || self.boundary.is_some()
    }
}

fn is_zero(generation: &Generation) -> bool {
    *generation == 0
}
