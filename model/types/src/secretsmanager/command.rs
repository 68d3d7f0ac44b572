//! The commands of Secrets Manager. Secret values in them are already encrypted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::iam::policy::Document;
use crate::secretsmanager::SecretVersion;

/// A command that moves a staging label to another version of a secret, or removes the label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveSecretStage {
    /// The secret's name.
    pub name: String,
    /// The secret's generation at validation. The command is rejected if it has changed since.
    pub seen: Generation,
    /// The staging label.
    pub stage: String,
    /// The id of the version that gets the label. `None` removes the label.
    pub to: Option<String>,
}

/// A command that sets or deletes a secret's resource policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSecretPolicy {
    /// The name of the secret.
    pub name: String,
    /// The suffix of the secret's ARN, which distinguishes it from a later secret with the same name.
    pub suffix: String,
    /// The new policy. `None` deletes the policy.
    pub policy: Option<Document>,
}

/// A command that updates a secret, or creates it if it does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSecret {
    pub name: String,
    /// The secret's generation at validation, or 0 if the secret did not exist.
    pub seen: Generation,
    /// The ARN suffix, which is used only if the secret is created.
    pub suffix: String,
    /// The new description. `None` leaves it unchanged.
    pub description: Option<String>,
    /// The new KMS key id. `None` leaves it unchanged.
    pub key_id: Option<String>,
    /// A new version of the secret to add.
    pub version: Option<SecretVersion>,
    /// Schedules or cancels the secret's deletion. `None` leaves it unchanged.
    pub deletion: Option<Deletion>,
    /// The complete new set of tags. `None` leaves the tags unchanged.
    #[serde(default)]
    pub tags: Option<BTreeMap<String, String>>,
    /// The id of the version that makes room for `version`, in place of the oldest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evicted: Option<String>,
}

/// A change to a secret's scheduled deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deletion {
    /// Deletes the secret at this time, or immediately if the time has passed.
    At(Timestamp),
    /// Cancels a scheduled deletion.
    Never,
}
