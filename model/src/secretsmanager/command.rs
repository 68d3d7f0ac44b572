//! Commands about secrets. Values are sealed before they get here.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::iam::policy::Document;
use crate::secretsmanager::SecretVersion;

/// Another version for a stage of a secret, or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveSecretStage {
    /// The secret's name.
    pub name: String,
    /// The generation that was seen.
    pub seen: Generation,
    /// The stage.
    pub stage: String,
    /// The id of the version that is at it from now on; `None`: none is.
    pub to: Option<String>,
}

/// A new resource policy for a secret, or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSecretPolicy {
    /// The name of the secret.
    pub name: String,
    /// The suffix of its ARN, which tells it from a later secret of the same name.
    pub suffix: String,
    /// The policy.
    pub policy: Option<Document>,
}

/// A change of a secret; of one that is not there, its making.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSecret {
    /// Its name.
    pub name: String,
    /// The generation that was seen; 0: there was none.
    pub seen: Generation,
    /// What the ARN of a new one has after its name.
    pub suffix: String,
    /// What is said of it from now on; `None`: as before.
    pub description: Option<String>,
    /// The key that is named from now on; `None`: as before.
    pub key_id: Option<String>,
    /// A value to add.
    pub version: Option<SecretVersion>,
    /// Whether it is to go, or no longer; `None`: as before.
    pub deletion: Option<Deletion>,
    /// All its tags from now on, by their keys; `None`: as before.
    #[serde(default)]
    pub tags: Option<BTreeMap<String, String>>,
}

/// Whether a secret is to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deletion {
    /// At this time; at once when it is over.
    At(Timestamp),
    /// It stays.
    Never,
}
