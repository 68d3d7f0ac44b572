//! The commands of Systems Manager. They are stored, so fields may be added but never renamed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ssm::parameter::ParameterVersion;

/// Creates a parameter, or adds a new version to an existing one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutParameter {
    pub name: String,
    /// The new version. The command is rejected unless its number is one more than the parameter's latest.
    pub version: ParameterVersion,
    /// The tags to set if the command creates the parameter.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

/// Adds tags to a parameter or removes tags from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagParameter {
    pub name: String,
    /// The tags to add or overwrite.
    pub set: BTreeMap<String, String>,
    /// The keys of the tags to remove.
    pub removed: Vec<String>,
}

/// Adds labels to a parameter version or removes labels from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelParameter {
    pub name: String,
    pub version: u64,
    /// The labels to add. A label that is on another version of the parameter is moved.
    pub set: Vec<String>,
    /// The labels to remove.
    pub removed: Vec<String>,
}
