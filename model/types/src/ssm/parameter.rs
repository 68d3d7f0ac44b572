//! Systems Manager parameters: named values that task definitions refer to.
//!
//! Values of every type are encrypted before they are proposed, so the state never holds a value in plaintext.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::error::{ApiError, Exception};
use crate::core::time::Timestamp;
use crate::ssm::limits::{LABELS_PER_PARAMETER_VERSION, PARAMETER_VERSIONS};

/// The type of a parameter's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParameterType {
    String,
    /// A comma-separated list of strings.
    StringList,
    /// A string that is returned in plaintext only if the request sets `WithDecryption`.
    SecureString,
}

/// One version of a parameter: a value and its metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParameterVersion {
    /// The version number, starting at 1.
    pub version: u64,
    pub kind: ParameterType,
    /// The value, encrypted with the installation's encryption key for secrets.
    pub sealed_value: Vec<u8>,
    /// The parameter's description as of this version.
    pub description: String,
    /// The KMS key id from the request. It is only echoed back: values are always encrypted with the installation's own
    /// key.
    pub key_id: String,
    /// The parameter tier: `Standard` or `Advanced`.
    pub tier: String,
    /// The parameter's `DataType`, such as `text`.
    pub data_type: String,
    pub written_at: Timestamp,
    /// The principal that wrote this version.
    pub written_by: String,
    /// The labels on this version. A label is on at most one version of a parameter at a time.
    #[serde(default)]
    pub labels: Vec<String>,
    /// A regular expression that this value matches, or empty if there is none. Later versions of the parameter must
    /// match it too, unless they set another pattern.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub allowed_pattern: String,
}

/// A Systems Manager parameter with its version history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameter {
    /// The name: a path such as `/prod/db`, or a single word.
    pub name: String,
    /// The parameter's versions, oldest first. Never empty. At the version limit, the oldest version without a label is
    /// evicted. Each version is in an `Arc`, so that a write does not copy the history.
    pub versions: Vec<Arc<ParameterVersion>>,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

// === impl ParameterType ===

impl ParameterType {
    pub const ALL: [Self; 3] = [Self::String, Self::StringList, Self::SecureString];

    /// Returns the type's name in the SSM API.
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
    /// Returns the latest version of the parameter.
    pub fn latest(&self) -> &ParameterVersion {
        self.versions.last().expect("a parameter always has at least one version")
    }

    /// Returns the version with this number, if it is still retained.
    pub fn version(&self, version: u64) -> Option<&ParameterVersion> {
        self.versions.iter().find(|known| known.version == version).map(Arc::as_ref)
    }

    /// Returns the version that has this label.
    pub fn labelled(&self, label: &str) -> Option<&ParameterVersion> {
        self.versions.iter().find(|known| known.labels.iter().any(|one| one == label)).map(Arc::as_ref)
    }

    /// Returns the encryption context that binds an encrypted value to the parameter `name`.
    pub fn associated_data(name: &str) -> String {
        format!("parameter:{name}")
    }

    pub fn push(&mut self, version: ParameterVersion) {
        if self.versions.len() >= PARAMETER_VERSIONS {
            let oldest = self.versions.iter().position(|version| version.labels.is_empty()).unwrap_or(0);
            self.versions.remove(oldest);
        }
        self.versions.push(Arc::new(version));
    }

    /// Checks that adding `labels` keeps a parameter version within the limit on labels.
    pub fn check_label_limit(&self, version: u64, labels: &[String]) -> Result<(), ApiError> {
        let own = self.version(version).map(|version| version.labels.as_slice()).unwrap_or_default();
        let count = own.iter().filter(|label| !labels.contains(label)).count() + labels.len();
        if count <= LABELS_PER_PARAMETER_VERSION {
            return Ok(());
        }
        // The space between the two sentences of this error is missing on purpose, to match the message of AWS
        // Systems Manager.
        let text = format!(
            "A parameter version can have maximum {LABELS_PER_PARAMETER_VERSION} labels.Move one or more labels to \
             another version and try again."
        );
        Err(ApiError::new(Exception::ParameterVersionLabelLimitExceeded, text))
    }

    /// Adds `labels` to a version, and removes them from all other versions.
    pub fn label(&mut self, version: u64, labels: &[String]) {
        for known in self.versions.iter_mut().map(Arc::make_mut) {
            known.labels.retain(|label| !labels.contains(label));
            if known.version == version {
                known.labels.extend_from_slice(labels);
            }
        }
    }

    /// Removes `labels` from a version.
    pub fn unlabel(&mut self, version: u64, labels: &[String]) {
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
    fn new_version_is_stored_even_if_all_others_have_labels() {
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
