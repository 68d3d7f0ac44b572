//! The commands of Systems Manager. They are stored, so fields may be added but never renamed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ssm::parameter::ParameterVersion;

/// The next value of a parameter, or the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutParameter {
    /// Its name.
    pub name: String,
    /// The value. Void unless its number is the next.
    pub version: ParameterVersion,
    /// Tags of a new one, by their keys.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

/// A change of the tags of a parameter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagParameter {
    /// Its name.
    pub name: String,
    /// Those it gets, by their keys.
    pub set: BTreeMap<String, String>,
    /// The keys of those it loses.
    pub removed: Vec<String>,
}

/// A change of the labels of a version of a parameter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelParameter {
    /// The parameter's name.
    pub name: String,
    /// The version.
    pub version: u64,
    /// Those it gets. Whichever version has one of them loses it.
    pub set: Vec<String>,
    /// Those it loses.
    pub removed: Vec<String>,
}
