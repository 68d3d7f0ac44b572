//! IAM users, groups, managed policies and instance profiles. Roles are defined in the parent module.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::iam::policy::Document;

/// The fields that users, groups, managed policies and instance profiles have in common.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The entity's name, which is unique among entities of its type, ignoring case.
    pub name: String,
    /// The IAM path, which starts and ends with a slash.
    pub path: String,
    /// The unique id. An entity that is recreated with the same name gets a different id.
    pub id: String,
    pub created_at: Timestamp,
    /// The entity's tags. Always empty for IAM groups.
    pub tags: BTreeMap<String, String>,
    /// Incremented on every change.
    pub generation: Generation,
}

/// An IAM user: a person or a tool that has access keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub header: Header,
    /// The ARNs of the attached managed policies.
    pub attached: BTreeSet<String>,
    /// The inline policies, by name.
    pub inline: BTreeMap<String, Document>,
    /// The ARN of the user's permissions boundary.
    pub boundary: Option<String>,
    /// The names of the user's groups.
    pub groups: BTreeSet<String>,
}

/// An IAM group, whose policies apply to all its users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub header: Header,
    /// The ARNs of the attached managed policies.
    pub attached: BTreeSet<String>,
    /// The inline policies, by name.
    pub inline: BTreeMap<String, Document>,
}

/// A policy that has an ARN and versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedPolicy {
    pub header: Header,
    pub description: String,
    /// The policy's versions, by version number.
    pub versions: BTreeMap<u32, Version>,
    /// The number of the version in effect.
    pub default_version: u32,
    /// The highest version number assigned so far, including deleted versions.
    pub last_version: u32,
    /// Whether the policy ships with Berth, like an AWS managed policy. Built-in policies are not stored.
    #[serde(skip)]
    pub is_built_in: bool,
}

/// A version of a managed policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub document: Document,
    pub created_at: Timestamp,
}

/// An IAM instance profile, which holds at most one role. It has no effect, because hosts have their own credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceProfile {
    pub header: Header,
    /// The name of the role.
    pub role: Option<String>,
}

/// Formats the ARN of an IAM entity. `kind` is `user`, `group`, `role`, `policy` or `instance-profile`.
pub fn arn(kind: &str, path: &str, name: &str, scope: &Scope) -> String {
    format!("arn:{}:iam::{}:{kind}{path}{name}", scope.partition, scope.account)
}

/// Splits an IAM ARN into account, path and name. Returns `None` if it is not an ARN of this `kind`.
pub fn split_arn<'a>(kind: &str, arn: &'a str) -> Option<(&'a str, &'a str, &'a str)> {
    let (_partition, rest) = arn.strip_prefix("arn:")?.split_once(':')?;
    let (account, resource) = rest.strip_prefix("iam::")?.split_once(':')?;
    let full = resource.strip_prefix(kind).filter(|full| full.starts_with('/'))?;
    let (path, name) = full.split_at(full.rfind('/')? + 1);
    Some((account, path, name))
}

// === impl Header ===

impl Header {
    /// Returns the entity's ARN. `kind` is the resource type, such as `user`.
    pub fn arn(&self, kind: &str, scope: &Scope) -> String {
        arn(kind, &self.path, &self.name, scope)
    }
}

// === impl ManagedPolicy ===

impl ManagedPolicy {
    /// Returns the policy's ARN. A built-in policy has `aws` as its account.
    pub fn arn(&self, scope: &Scope) -> String {
        let account = if self.is_built_in { "aws" } else { &scope.account };
        format!("arn:{}:iam::{account}:policy{}{}", scope.partition, self.header.path, self.header.name)
    }

    /// Returns the document of the default version.
    pub fn document(&self) -> Option<&Document> {
        self.versions.get(&self.default_version).map(|version| &version.document)
    }
}
