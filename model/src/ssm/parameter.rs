//! Parameters: named values that task definitions refer to, as the Systems Manager keeps them.
//!
//! A value is sealed by whoever proposes it, whatever its type: the state never holds one in the clear.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;
use crate::ssm::limits::PARAMETER_VERSIONS;

/// What a value is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParameterType {
    /// A text.
    String,
    /// Texts, separated by commas.
    StringList,
    /// A text that is shown only to those who ask for it.
    SecureString,
}

/// One value that a parameter had, or has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParameterVersion {
    /// Counts up from 1.
    pub version: u64,
    /// What it is.
    pub kind: ParameterType,
    /// The value, encrypted under the cluster's sealing key.
    pub sealed_value: Vec<u8>,
    /// What is said of the parameter from this version on.
    pub description: String,
    /// The key that the writer named. Echoed: values are sealed under the cluster's own.
    pub key_id: String,
    /// `Standard` or `Advanced`.
    pub tier: String,
    /// Such as `text`.
    pub data_type: String,
    /// When it was written.
    pub written_at: Timestamp,
    /// By whom.
    pub written_by: String,
    /// Names that were given to it. Each is on one version of a parameter at a time.
    #[serde(default)]
    pub labels: Vec<String>,
    /// A regular expression that this value matches, and later ones unless they set another. Empty: none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub allowed_pattern: String,
}

/// A parameter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameter {
    /// Its name, a path or a word.
    pub name: String,
    /// Its values, oldest first; when there are too many, the oldest without a label goes. Never empty. They are shared, so
    /// that a write does not copy the history.
    pub versions: Vec<Arc<ParameterVersion>>,
    /// Tags by their keys.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

// === impl ParameterType ===

impl ParameterType {
    /// Every type.
    pub const ALL: [Self; 3] = [Self::String, Self::StringList, Self::SecureString];

    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::String => "String",
            Self::StringList => "StringList",
            Self::SecureString => "SecureString",
        }
    }
}

// === impl Parameter ===

impl Parameter {
    /// The value that it has.
    pub fn latest(&self) -> &ParameterVersion {
        self.versions.last().expect("a parameter is made with its first version and keeps its last")
    }

    /// A value that it has or had.
    pub fn version(&self, version: u64) -> Option<&ParameterVersion> {
        self.versions.iter().find(|known| known.version == version).map(Arc::as_ref)
    }

    /// The value that has this label.
    pub fn labelled(&self, label: &str) -> Option<&ParameterVersion> {
        self.versions.iter().find(|known| known.labels.iter().any(|one| one == label)).map(Arc::as_ref)
    }

    /// What a sealed value is bound to.
    pub fn seal_of(name: &str) -> String {
        format!("parameter:{name}")
    }

    pub(crate) fn push(&mut self, version: ParameterVersion) {
        if self.versions.len() >= PARAMETER_VERSIONS {
            let oldest = self.versions.iter().position(|version| version.labels.is_empty()).unwrap_or(0);
            self.versions.remove(oldest);
        }
        self.versions.push(Arc::new(version));
    }

    /// Gives a version labels, which it takes from whichever has them.
    pub(crate) fn label(&mut self, version: u64, labels: &[String]) {
        for known in self.versions.iter_mut().map(Arc::make_mut) {
            known.labels.retain(|label| !labels.contains(label));
            if known.version == version {
                known.labels.extend_from_slice(labels);
            }
        }
    }

    /// Takes labels from a version.
    pub(crate) fn unlabel(&mut self, version: u64, labels: &[String]) {
        let known = self.versions.iter_mut().find(|known| known.version == version).map(Arc::make_mut);
        known.into_iter().for_each(|known| known.labels.retain(|label| !labels.contains(label)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(number: usize) -> ParameterVersion {
        ParameterVersion {
            version: u64::try_from(number).unwrap(),
            kind: ParameterType::String,
            sealed_value: Vec::new(),
            description: String::new(),
            allowed_pattern: String::new(),
            key_id: String::new(),
            tier: String::new(),
            data_type: String::new(),
            written_at: Timestamp::default(),
            written_by: String::new(),
            labels: Vec::new(),
        }
    }

    #[test]
    fn a_new_value_stays_though_all_others_have_labels() {
        let versions = (1..=PARAMETER_VERSIONS).map(version).map(Arc::new).collect();
        let mut known = Parameter { name: "a".into(), versions, tags: BTreeMap::new() };
        known.label(1, &["first".to_owned()]);
        known.push(version(PARAMETER_VERSIONS + 1));
        assert!(known.labelled("first").is_some() && known.version(2).is_none());
        for number in 1..=PARAMETER_VERSIONS + 1 {
            known.label(u64::try_from(number).unwrap(), &[format!("label{number}")]);
        }
        known.push(version(PARAMETER_VERSIONS + 2));
        assert_eq!(known.latest().version, u64::try_from(PARAMETER_VERSIONS + 2).unwrap());
        assert_eq!(known.versions.len(), PARAMETER_VERSIONS);
    }
}
