//! What a release records of itself and of the services that it finds and leaves. A rollback returns to these facts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::core::id::{DeploymentId, TaskDefinitionKey};
use crate::core::time::Timestamp;

/// What each service of a project runs, by its name.
pub type Snapshot = BTreeMap<String, Running>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub began_at: Timestamp,
    pub steps: Vec<PlannedStep>,
    /// Whether its last steps remove something.
    pub removes: bool,
    /// The services whose earlier version needs more back than its task definition, such as a port or a secret's value.
    pub fragile: BTreeSet<String>,
    /// The encrypted values that the secrets had which it changes. Empty if there are none.
    pub replaced_secrets: Bytes,
    /// The last version of each service that had worked when the release began.
    pub found: Snapshot,
    /// Empty until the release has ended. If one of these versions is rolled back later, its predecessor takes its place.
    pub left: Snapshot,
}

/// A step of a release, as it is shown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PlannedStep {
    pub phase: String,
    pub action: String,
    pub name: String,
    pub description: String,
}

/// What a service runs at one moment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Running {
    pub deployment: DeploymentId,
    /// It has the mounts too.
    pub task_definition: TaskDefinitionKey,
    /// The digest of each container's image, if a host has reported one.
    pub images: BTreeMap<String, String>,
    pub desired_count: u32,
    pub domains: BTreeSet<String>,
    /// Whether its tasks have exited with 0, as those of a job do.
    pub has_completed: bool,
    /// Whether the deployment had failed, and the service had no other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
}

/// The Git repository that a project is deployed from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    pub remotes: BTreeSet<String>,
    pub root_commits: BTreeSet<String>,
    pub folder: String,
}
