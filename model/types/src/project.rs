//! Projects and their releases (docs/design/releases.md). The model records them, and a job of the leader carries them
//! out.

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
mod record;

pub use record::{PlannedStep, Record, Repository, Running, Snapshot};

/// The feature level of projects.
pub const LEVEL: u32 = 31;

/// The feature level from which releases record what ran, and return to it.
pub const RECORD_LEVEL: u32 = 34;

/// The feature level of CPU limits, shared volumes, maintenance pages, and the evidence that a task left its volumes unchanged.
pub const SETTINGS_LEVEL: u32 = 37;

/// The feature level from which a task records that its stop was planned.
pub const PLANNED_STOP_LEVEL: u32 = 38;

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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<Origin>>,
    pub differences: Vec<String>,
    /// The stored caller, and its encrypted request. Both are dropped when the release ends, but see `keeps_caller`.
    pub actor: String,
    pub request: Bytes,
    /// The encrypted settings of the whole project, as they are once the release has made all its changes.
    pub content: Bytes,
    pub rollback: Option<Rollback>,
    pub rolls_back_on_failure: bool,
    /// The services of the request in order, each with the number of its `ServiceGoal`.
    pub services: Vec<(String, i32)>,
    pub stacks: Vec<String>,
    pub plan: Option<Planned>,
    /// `None` until it has begun, and below [`RECORD_LEVEL`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<Box<Record>>,
    /// The task definition that it gives to each service or stack, or that it found there.
    pub definitions: BTreeMap<String, TaskDefinitionKey>,
    /// For each of `definitions` that ran when the release ended, the digest of each container's image.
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
    /// Whether `actor` outlasts the release, so that it can be undone if a version fails in its bake time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_caller: bool,
}

/// Where a release comes from, for people to read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Origin {
    pub caller_name: String,
    pub commit_subject: String,
    pub key_expires_at: Option<Timestamp>,
    /// The project's repository, as far as this release or an earlier one has told.
    pub repository: Option<Repository>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rollback {
    /// 0 if it undoes the project's first release.
    pub to: i32,
    /// The failed release whose changes it undoes, if nobody has asked for this rollback.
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
    /// Drops the caller that an ended release has kept.
    ForgetCaller { project: Key },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Edit {
    Plan(Planned),
    /// Records the plan's steps, and what the project's `services` run. Only the first one counts.
    Start(Box<Start>),
    /// Follows the change of the service in one log entry, and gives its new deployment these digests.
    Pin {
        service: String,
        images: BTreeMap<String, String>,
    },
    /// Follows `Pin`. If an earlier deployment is just like the new one and still has tasks, it takes the new one's place.
    Resume {
        service: String,
    },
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
    /// Precedes `End`. See [`Release::keeps_caller`].
    KeepCaller,
    End(Ending),
}

/// What a release knows only when its turn has come, because other releases and calls may have come first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Start {
    pub services: BTreeSet<String>,
    pub steps: Vec<PlannedStep>,
    pub removes: bool,
    pub fragile: BTreeSet<String>,
    pub replaced_secrets: Bytes,
    pub differences: Vec<String>,
    /// Replaces [`Release::content`], if that has become outdated.
    pub content: Option<Bytes>,
}

// === impl Command ===

impl Command {
    pub fn level(&self) -> u32 {
        match self {
            Self::Begin { release, .. } if release.origin.is_some() => RECORD_LEVEL,
            Self::Begin { .. } | Self::Delete { .. } => LEVEL,
            Self::Edit { edits, .. } => edits.iter().map(Edit::level).max().unwrap_or(LEVEL),
            Self::ForgetCaller { .. } => RECORD_LEVEL,
        }
    }
}

// === impl Edit ===

impl Edit {
    pub fn level(&self) -> u32 {
        match self {
            Self::Plan(_)
            | Self::Definitions(_)
            | Self::Deployed { .. }
            | Self::Notes(_)
            | Self::Waiting(_)
            | Self::Applied
            | Self::End(_) => LEVEL,
            Self::Judge { .. } | Self::Bake { .. } => trial::LEVEL,
            Self::Start(_) | Self::Pin { .. } | Self::Resume { .. } | Self::KeepCaller => RECORD_LEVEL,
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

    pub fn repository(&self) -> Option<&Repository> {
        self.releases.iter().rev().find_map(|release| release.origin.as_ref()?.repository.as_ref())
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

    pub fn commit_subject(&self) -> Option<&str> {
        self.origin.as_ref().map(|origin| origin.commit_subject.as_str())
    }

    /// Returns what it found and what it left, by service.
    pub fn recorded(&self) -> impl Iterator<Item = (&String, &Running)> {
        self.record.iter().flat_map(|record| record.found.iter().chain(&record.left))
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
            let pending = self.pending();
            let is_removing = pending.is_empty() && self.record.as_ref().is_some_and(|record| record.removes);
            !is_removing && pending.into_iter().all(covers)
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
