//! IAM: roles, users, groups, policies, access keys and identity providers. They belong to the installation, not to a region.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::entity::{Group, InstanceProfile, ManagedPolicy, User};
use self::policy::Document;
use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

pub mod access_key;
pub mod built_in;
pub mod command;
pub mod entity;
pub mod federation;
pub mod limits;
pub mod login;
pub mod policy;
pub mod preset;
pub mod trust;

/// The IAM users, groups, managed policies and instance profiles, each by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    pub users: NameMap<Arc<User>>,
    pub groups: NameMap<Arc<Group>>,
    pub policies: NameMap<Arc<ManagedPolicy>>,
    pub instance_profiles: NameMap<Arc<InstanceProfile>>,
    /// The issuer of outbound identity federation, once it has been configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub federation: Option<Arc<federation::Federation>>,
}

/// An IAM role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The role's name, which is unique in the installation, ignoring case.
    pub name: String,
    /// The role's IAM path, which begins and ends with a slash.
    pub path: String,
    /// The unique id, which starts with `AROA`. A role that is recreated with the same name gets a different id.
    pub id: String,
    pub created_at: Timestamp,
    pub description: String,
    /// The trust policy, which determines who may assume the role.
    pub trust: Document,
    /// The maximum duration of a role session, in seconds.
    pub max_session_s: u32,
    pub tags: BTreeMap<String, String>,
    /// The ARNs of the attached managed policies.
    pub attached: BTreeSet<String>,
    /// The inline policies, by name.
    pub inline: BTreeMap<String, Document>,
    /// The ARN of the role's permissions boundary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boundary: Option<String>,
    /// Incremented on every change.
    pub generation: Generation,
}

/// An OpenID Connect identity provider, whose signed tokens authenticate web identities.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityProvider {
    /// The provider's URL without `https://`.
    pub place: String,
    /// The accepted token audiences (client IDs).
    pub audiences: BTreeSet<String>,
    /// The certificate thumbprints, stored as the request gave them.
    pub thumbprints: Vec<String>,
    pub created_at: Timestamp,
    pub tags: BTreeMap<String, String>,
    /// The number of updates since the provider was created.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub generation: Generation,
}

/// Returns an OpenID Connect issuer URL in its stored form: without `https://` and trailing slashes. The result is empty
/// for any other scheme.
pub fn stored_issuer(url: &str) -> &str {
    url.strip_prefix("https://").unwrap_or_default().trim_end_matches('/')
}

// === impl Tables ===

impl Tables {
    pub fn is_empty(&self) -> bool {
        let Self { users, groups, policies, instance_profiles, federation } = self;
        users.is_empty()
            && groups.is_empty()
            && policies.is_empty()
            && instance_profiles.is_empty()
            && federation.is_none()
    }
}

// === impl Role ===

impl Role {
    /// Whether the role has a managed policy, an inline policy or a permissions boundary.
    pub fn has_policies(&self) -> bool {
        !self.attached.is_empty() || !self.inline.is_empty() || self.boundary.is_some()
    }
}

fn is_zero(generation: &Generation) -> bool {
    *generation == 0
}
