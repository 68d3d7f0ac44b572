//! The access mode of the deployment: whether it is strict, and which roles are in audit mode.
//!
//! Policies are in [`crate::iam`]. This decides what a role may do where its policies do not decide alone.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub(crate) mod apply;
pub mod validate;
mod view;

/// The feature level from which policies are enforced. Below it, some controller would ignore them.
pub const LEVEL: u32 = 13;

/// The stored mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// Whether a role without a policy has no rights.
    #[serde(default)]
    pub(crate) is_strict: bool,
    /// The roles in audit mode by name, each with its id if it was in IAM. A new role of the same name is enforced.
    #[serde(default)]
    pub(crate) audited: OrdMap<String, Option<String>>,
}

/// A change of the mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Ends audit mode for these roles.
    Enforce(Vec<String>),
    /// Ends audit mode for all roles.
    EnforceAll,
    /// Puts these roles into audit mode.
    Audit(Vec<String>),
    /// Switches strict mode on or off. Switching it on ends audit mode for all roles.
    SetStrict(bool),
}

/// What decides about the calls of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Its policies.
    Enforced,
    /// It has no policy, or is not in IAM, and has the default rights.
    Unrestricted,
    /// It has the rights that it had before policies were enforced. What enforcement would deny is recorded.
    Audit,
}

/// The name of the role that a name or an ARN refers to. Names are unique, so the path and account do not count.
pub fn role_name(reference: &str) -> &str {
    reference.rsplit('/').next().unwrap_or(reference)
}

// === impl Tables ===

impl Tables {
    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        !self.is_strict && self.audited.is_empty()
    }
}
