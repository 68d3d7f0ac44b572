//! Secrets Manager: secrets with versions and staging labels.
//!
//! A value is encrypted before its command is proposed, so the state never holds plaintext. A deleted secret is
//! retained for its recovery window, during which it can be restored but not read.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::limits::SECRET_VERSIONS;
use crate::archive::Archive;
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::iam::policy::Document;

pub mod command;
pub mod limits;

/// The staging label of a secret's current version.
pub const CURRENT: &str = "AWSCURRENT";
/// The staging label of a secret's previous version.
pub const PREVIOUS: &str = "AWSPREVIOUS";

/// One version of a secret's value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretVersion {
    /// The version id, chosen by the client or generated for it.
    pub id: String,
    /// The value, encrypted with the installation's encryption key.
    pub sealed_value: Vec<u8>,
    /// Whether the value is binary data, encoded as Base64.
    pub is_binary: bool,
    /// The version's staging labels. A version without labels is retained for a while, and can be found only by its id.
    pub stages: Vec<String>,
    pub created_at: Timestamp,
}

/// A Secrets Manager secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    pub name: String,
    /// The suffix after the name in the secret's ARN. It distinguishes a secret that is recreated with the same name.
    pub suffix: String,
    pub description: String,
    /// The KMS key id that the client gave. It is only echoed in responses: values are encrypted with the
    /// installation's own encryption key.
    pub key_id: String,
    pub created_at: Timestamp,
    pub changed_at: Timestamp,
    /// When the secret will be permanently deleted. `None` unless it is scheduled for deletion.
    pub delete_at: Option<Timestamp>,
    /// The secret's versions, oldest first.
    pub versions: Vec<SecretVersion>,
    /// Incremented on every change.
    pub generation: Generation,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// The secret's resource policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<Document>,
    /// The files that the secret's value encrypts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<Archive>,
}

// === impl Secret ===

impl Secret {
    /// Returns the associated data (AAD) for encrypting the values of the secret `name`.
    pub fn associated_data(name: &str) -> String {
        format!("secret:{name}")
    }

    /// Returns the version with the given id, staging label, or both. If neither is given, returns the current version.
    pub fn version(&self, id: Option<&str>, stage: Option<&str>) -> Option<&SecretVersion> {
        let stage = stage.or_else(|| id.is_none().then_some(CURRENT));
        let is_wanted = |version: &&SecretVersion| {
            id.is_none_or(|id| version.id == id)
                && stage.is_none_or(|stage| version.stages.iter().any(|at| at == stage))
        };
        self.versions.iter().find(is_wanted)
    }

    /// Adds a version, and moves its staging labels from the versions that had them. If the new version is
    /// `AWSCURRENT`, the version that was current becomes `AWSPREVIOUS`.
    pub fn push(&mut self, version: SecretVersion) {
        if version.stages.iter().any(|stage| stage == CURRENT) {
            self.retire_current();
        }
        for known in &mut self.versions {
            known.stages.retain(|stage| !version.stages.contains(stage));
        }
        self.versions.push(version);
        while self.versions.len() > SECRET_VERSIONS {
            let oldest = self.versions.iter().position(|version| version.stages.is_empty()).unwrap_or(0);
            self.versions.remove(oldest);
        }
    }

    /// Moves a staging label to the version with the id `to`, or removes the label if `to` is `None`. When `AWSCURRENT`
    /// moves, the version that had it becomes `AWSPREVIOUS`.
    pub fn move_stage(&mut self, stage: &str, to: Option<&str>) {
        if stage == CURRENT {
            self.retire_current();
        }
        for known in &mut self.versions {
            known.stages.retain(|at| at != stage);
            if Some(known.id.as_str()) == to {
                known.stages.push(stage.to_owned());
            }
        }
    }

    /// Moves the `AWSPREVIOUS` label to the current version. The caller then moves `AWSCURRENT` to another version.
    fn retire_current(&mut self) {
        let is_current = |known: &SecretVersion| known.stages.iter().any(|stage| stage == CURRENT);
        let current = self.versions.iter().position(is_current);
        for (at, known) in self.versions.iter_mut().enumerate() {
            known.stages.retain(|stage| stage != PREVIOUS);
            if Some(at) == current {
                known.stages.push(PREVIOUS.to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(id: &str, stages: &[&str]) -> SecretVersion {
        SecretVersion {
            id: id.to_owned(),
            sealed_value: Vec::new(),
            is_binary: false,
            stages: stages.iter().map(|stage| (*stage).to_owned()).collect(),
            created_at: Timestamp::default(),
        }
    }

    fn secret() -> Secret {
        Secret {
            name: "db".to_owned(),
            suffix: "AbCdEf".to_owned(),
            description: String::new(),
            key_id: String::new(),
            created_at: Timestamp::default(),
            changed_at: Timestamp::default(),
            delete_at: None,
            versions: Vec::new(),
            generation: 1,
            tags: BTreeMap::new(),
            policy: None,
            archive: None,
        }
    }

    #[test]
    fn a_new_version_makes_the_current_version_the_previous() {
        let mut secret = secret();
        for id in ["1", "2", "3"] {
            secret.push(version(id, &[CURRENT]));
        }
        let at = |stage| secret.version(None, Some(stage)).map(|version| version.id.as_str());
        assert_eq!((at(CURRENT), at(PREVIOUS)), (Some("3"), Some("2")));
        assert_eq!(secret.version(None, None).map(|version| version.id.as_str()), Some("3"));
        assert!(secret.version(Some("1"), None).is_some_and(|version| version.stages.is_empty()));
        assert_eq!(secret.version(Some("1"), Some(CURRENT)), None);
    }

    #[test]
    fn the_current_label_can_move_to_the_previous_version_and_back() {
        let mut secret = secret();
        secret.push(version("1", &[CURRENT]));
        secret.push(version("2", &[CURRENT, "mine"]));
        let stages = |secret: &Secret| {
            let of = |version: &SecretVersion| version.stages.join(" ");
            secret.versions.iter().map(of).collect::<Vec<_>>()
        };
        secret.move_stage(CURRENT, Some("1"));
        assert_eq!(stages(&secret), [CURRENT.to_owned(), format!("mine {PREVIOUS}")]);
        secret.move_stage(CURRENT, Some("2"));
        assert_eq!(stages(&secret), [PREVIOUS.to_owned(), format!("mine {CURRENT}")]);
        secret.move_stage("mine", None);
        assert_eq!(stages(&secret), [PREVIOUS, CURRENT]);
    }

    #[test]
    fn labelled_versions_outlive_unlabelled_versions() {
        let mut secret = secret();
        secret.push(version("kept", &["mine"]));
        for id in 0..2 * SECRET_VERSIONS {
            secret.push(version(&id.to_string(), &[CURRENT]));
        }
        assert_eq!(secret.versions.len(), SECRET_VERSIONS);
        assert!(secret.version(None, Some("mine")).is_some());
    }
}
