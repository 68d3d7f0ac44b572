//! Projects and their releases (ADR 104). The model records them, and a job of the leader carries them out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::id::{
    ClusterName, DeploymentId, Generation, HookId, ServiceKey, ServiceName, TaskDefinitionKey,
};
use crate::core::time::Timestamp;
use crate::ecs::service::trial::{self, BakePolicy};

pub mod limits;

/// The feature level of projects.
pub const LEVEL: u32 = 31;

pub type Tables = OrdMap<Key, Arc<Project>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// The project's cluster. It need not exist yet, because a Copilot workspace creates its own.
    pub cluster: ClusterName,
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Project {
    /// The key that encrypts the content of the releases, encrypted with the installation's key.
    pub sealed_key: Vec<u8>,
    /// Oldest first, and never empty. The oldest that has not ended is the one that runs.
    pub releases: Vec<Arc<Release>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Release {
    pub number: i32,
    pub generation: Generation,
    /// The number of the first release with this content.
    pub version: i32,
    pub compose_project: String,
    pub client_token: String,
    pub created_by: String,
    pub created_at: Timestamp,
    pub deadline: Timestamp,
    pub commit: String,
    pub differences: Vec<String>,
    /// The stored caller, and its encrypted request. Both are dropped when the release ends.
    pub actor: String,
    pub request: Bytes,
    /// The encrypted content of the whole project, which a rollback restores.
    pub content: Bytes,
    pub rollback: Option<Rollback>,
    pub rolls_back_on_failure: bool,
    /// The services of the request in order, each with the number of its `ServiceGoal`.
    pub services: Vec<(String, i32)>,
    pub stacks: Vec<String>,
    pub plan: Option<Planned>,
    /// What each service or stack of the content runs. Retention keeps these task definitions, their images and their files.
    pub definitions: BTreeMap<String, TaskDefinitionKey>,
    /// For each service, the digest that the image of each container had when the release ended.
    pub images: BTreeMap<String, BTreeMap<String, String>>,
    pub deployed: BTreeMap<String, Deployed>,
    pub notes: Vec<String>,
    pub waiting: String,
    /// Whether it has made all its changes.
    pub is_applied: bool,
    /// Whether its services have become stable, and it waits for their bake time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_baking: bool,
    pub ending: Option<Ending>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rollback {
    pub to: i32,
    /// The failed release, if nobody has asked for this rollback.
    pub after_failure_of: Option<i32>,
    /// The services that keep the failed version, because it has started on their volumes.
    pub held: BTreeSet<String>,
}

/// The services and stacks that a release changes, and those of them that get a forced deployment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Planned {
    pub due: BTreeSet<String>,
    pub forced: BTreeSet<String>,
}

/// A service's primary deployment, just after a release has changed the service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deployed {
    pub id: DeploymentId,
    pub created_at: Timestamp,
    pub task_definition: TaskDefinitionKey,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Ending {
    pub status: Status,
    pub at: Timestamp,
    pub reason: String,
    pub hint: String,
    pub exit_code: u8,
    /// The release that has superseded this one, or rolls it back.
    pub successor: Option<i32>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    #[default]
    Succeeded,
    Failed,
    Cancelled,
    Superseded,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Adds a release, if it has the next number. `sealed_key` is for a new project.
    Begin { project: Key, sealed_key: Vec<u8>, release: Box<Release> },
    /// Changes a release that has not ended.
    Edit { project: Key, release: i32, edits: Vec<Edit> },
    /// Deletes a project, unless it has a newer release by now.
    Delete { project: Key, newest: i32 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Edit {
    Plan(Planned),
    Definitions(BTreeMap<String, TaskDefinitionKey>),
    /// Follows the change of the service in one log entry. A rollback records the release command as skipped, under `hook`.
    Deployed {
        service: String,
        hook: HookId,
    },
    Notes(Vec<String>),
    Waiting(String),
    Applied,
    /// Follows `Deployed`. Gives the service this policy, and puts its deployment on trial unless the release is a rollback.
    Judge {
        service: String,
        policy: BakePolicy,
    },
    /// Begins the wait for the bake time, which the release's timeout does not limit.
    Bake {
        deadline: Timestamp,
    },
    End(Ending),
}

// === impl Command ===

impl Command {
    pub fn level(&self) -> u32 {
        let is_of_trial = |edit: &Edit| matches!(edit, Edit::Judge { .. } | Edit::Bake { .. });
        match self {
            Self::Edit { edits, .. } if edits.iter().any(is_of_trial) => trial::LEVEL,
            Self::Begin { .. } | Self::Edit { .. } | Self::Delete { .. } => LEVEL,
        }
    }
}

// === impl Key ===

impl Key {
    pub fn service(&self, name: &str) -> ServiceKey {
        ServiceKey { cluster: self.cluster.clone(), name: ServiceName::new(name) }
    }

    /// The associated data of the project's `sealed_key`.
    pub fn associated_data(&self) -> String {
        format!("project/{self}")
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", self.cluster, self.name)
    }
}

// === impl Project ===

impl Project {
    pub fn release(&self, number: i32) -> Option<&Arc<Release>> {
        self.releases.iter().find(|it| it.number == number)
    }

    pub fn newest_number(&self) -> i32 {
        self.releases.last().map_or(0, |it| it.number)
    }

    /// Returns the releases that have not ended, oldest first.
    pub fn open(&self) -> impl Iterator<Item = &Arc<Release>> {
        self.releases.iter().filter(|it| it.ending.is_none())
    }

    /// Returns the releases that can be rolled back to, now or later, oldest first.
    pub fn restorable(&self) -> impl DoubleEndedIterator<Item = &Arc<Release>> {
        self.releases.iter().filter(|it| it.is_applied || it.ending.is_none())
    }

    /// Returns the releases before the newest that a rollback may choose, best first: those that succeeded, and then those that
    /// were replaced before that was known.
    pub fn good(&self) -> Vec<&Arc<Release>> {
        let mut earlier: Vec<_> = self
            .releases
            .iter()
            .rev()
            .skip(1)
            .filter(|it| it.is_applied && !it.has(Status::Failed))
            .collect();
        earlier.sort_by_key(|it| !it.has(Status::Succeeded));
        earlier
    }
}

// === impl Release ===

impl Release {
    pub fn has(&self, status: Status) -> bool {
        self.ending.as_ref().is_some_and(|it| it.status == status)
    }

    /// Returns the names of the services and stacks of the request.
    pub fn members(&self) -> impl Iterator<Item = &String> {
        self.services.iter().map(|(name, _)| name).chain(&self.stacks)
    }

    /// Returns the services and stacks that it still has to change.
    pub fn pending(&self) -> Vec<&str> {
        let is_due = |name: &&String| self.plan.as_ref().is_none_or(|it| it.due.contains(*name));
        let due = self
            .members()
            .filter(is_due)
            .filter(|name| !self.is_applied && !self.deployed.contains_key(*name));
        due.map(String::as_str).collect()
    }

    /// Returns whether `newer` takes over while this release waits for `awaited`. A release of other services waits its turn,
    /// so that it drops neither this one's changes nor its rollback.
    pub fn yields_to(&self, newer: &Self, awaited: &str) -> bool {
        let covers = |name: &str| newer.members().any(|it| it == name);
        let loses_nothing = if self.is_applied {
            !self.rolls_back_on_failure
        } else {
            self.pending().into_iter().all(covers)
        };
        loses_nothing || covers(awaited) || newer.rollback.is_some()
    }
}

// === impl Status ===

impl Status {
    pub fn name(self) -> &'static str {
        match self {
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::Cancelled => "CANCELLED",
            Self::Superseded => "SUPERSEDED",
        }
    }
}
