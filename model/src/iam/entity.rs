//! Users, groups, managed policies and instance profiles. Roles are older and are in the parent module.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::iam::policy::Document;

/// What every entity has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Unique among entities of its type, ignoring case.
    pub name: String,
    /// Starts and ends with a slash.
    pub path: String,
    /// An entity that is created again under the same name has another id.
    pub id: String,
    /// When it was created.
    pub created_at: Timestamp,
    /// Groups have none.
    pub tags: BTreeMap<String, String>,
    /// Counts its changes.
    pub generation: Generation,
}

/// A person or a tool that has access keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Its name, id and tags.
    pub header: Header,
    /// The ARNs of its managed policies.
    pub attached: BTreeSet<String>,
    /// Its inline policies, by name.
    pub inline: BTreeMap<String, Document>,
    /// The ARN of its permissions boundary.
    pub boundary: Option<String>,
    /// The names of its groups.
    pub groups: BTreeSet<String>,
}

/// Policies that several users share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Its name and id.
    pub header: Header,
    /// The ARNs of its managed policies.
    pub attached: BTreeSet<String>,
    /// Its inline policies, by name.
    pub inline: BTreeMap<String, Document>,
}

/// A policy that has an ARN and versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedPolicy {
    /// Its name, id and tags.
    pub header: Header,
    /// Its description.
    pub description: String,
    /// By number.
    pub versions: BTreeMap<u32, Version>,
    /// The version in effect.
    pub default_version: u32,
    /// The highest number that a version has ever had.
    pub last_version: u32,
    /// Whether it is part of Berth, like an AWS managed policy. Such policies are not stored.
    #[serde(skip)]
    pub is_built_in: bool,
}

/// A version of a managed policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The policy.
    pub document: Document,
    /// When it was created.
    pub created_at: Timestamp,
}

/// A container for one role. It has no effect: hosts have credentials of their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceProfile {
    /// Its name, id and tags.
    pub header: Header,
    /// The name of the role.
    pub role: Option<String>,
}

/// The ARN of an entity. `kind` is `user`, `group`, `role`, `policy` or `instance-profile`.
pub fn arn(kind: &str, path: &str, name: &str, scope: &Scope) -> String {
    format!("arn:{}:iam::{}:{kind}{path}{name}", scope.partition, scope.account)
}

/// The account, path and name in the ARN of an entity of this kind.
pub fn split_arn<'a>(kind: &str, arn: &'a str) -> Option<(&'a str, &'a str, &'a str)> {
    let (_partition, rest) = arn.strip_prefix("arn:")?.split_once(':')?;
    let (account, resource) = rest.strip_prefix("iam::")?.split_once(':')?;
    let full = resource.strip_prefix(kind).filter(|full| full.starts_with('/'))?;
    let (path, name) = full.split_at(full.rfind('/')? + 1);
    Some((account, path, name))
}

// === impl Header ===

impl Header {
    /// The ARN of an entity of this kind.
    pub fn arn(&self, kind: &str, scope: &Scope) -> String {
        arn(kind, &self.path, &self.name, scope)
    }
}

// === impl ManagedPolicy ===

impl ManagedPolicy {
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        let account = if self.is_built_in { "aws" } else { &scope.account };
        format!("arn:{}:iam::{account}:policy{}{}", scope.partition, self.header.path, self.header.name)
    }

    /// The version in effect.
    pub fn document(&self) -> Option<&Document> {
        self.versions.get(&self.default_version).map(|version| &version.document)
    }
}
