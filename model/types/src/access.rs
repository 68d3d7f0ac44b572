//! The installation's access control settings: whether strict mode is on (a role without a policy has no permissions),
//! and which roles are in audit mode (their policies are not enforced).
//!
//! Policies are in [`crate::iam`]. These settings decide what a role may do in the cases that its policies do not
//! settle.

use serde::{Deserialize, Serialize};

use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

pub mod grace;

/// The feature level from which IAM policies are enforced. Below this level, some controllers would ignore policies.
pub const LEVEL: u32 = 13;

/// The stored access mode: strict mode and the roles in audit mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// Whether strict mode is on, in which a role without a policy has no permissions.
    #[serde(default)]
    pub is_strict: bool,
    /// The names of the roles in audit mode, each with its role id if the role existed in IAM. A role that is deleted
    /// and recreated gets a different id, so it is no longer in audit mode.
    #[serde(default)]
    pub audited: NameMap<Option<String>>,
    /// The roles that give tasks no default rights, even outside strict mode. An entry outlives its role for as long as
    /// a task definition or a task refers to the role.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub restricted: NameMap<Restriction>,
    /// Whether KMS keys, encryption settings and bucket versioning are stored without effect, instead of being rejected.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub ignores_hardening: bool,
}

/// Why a role without a policy gives tasks no default rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restriction {
    /// The role of a stack, rule or schedule first passed it at this time. Earlier deployments keep their rights.
    Passed(Timestamp),
    /// Its last policy was removed, which must not add to its rights.
    PolicyRemoved,
}

/// A command that changes how strictly IAM policies are enforced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Ends audit mode for these roles.
    Enforce(Vec<String>),
    /// Ends audit mode for all roles, and the grace period.
    EnforceAll,
    /// Puts these roles into audit mode.
    Audit(Vec<String>),
    /// Switches strict mode on or off. Switching it on ends audit mode for all roles.
    SetStrict(bool),
    IgnoreHardening(bool),
    /// Records that a service role passes these roles to tasks. See [`Restriction::Passed`].
    Restrict(Vec<String>),
}

/// How the calls of a role are authorised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The role's policies are enforced.
    Enforced,
    /// The role has the default permissions, because it has no policy or does not exist in IAM.
    Unrestricted,
    /// The role retains the permissions that it had before policies were enforced. Calls that its policies would deny
    /// are recorded.
    Audit,
}

/// Extracts the role name from a name or an ARN. Role names are unique, so the path and account are ignored.
pub fn role_name(reference: &str) -> &str {
    reference.rsplit('/').next().unwrap_or(reference)
}

// === impl Tables ===

impl Tables {
    /// Returns true if there is nothing to store.
    pub fn is_empty(&self) -> bool {
        !self.is_strict && self.audited.is_empty() && self.restricted.is_empty()
    }
}
