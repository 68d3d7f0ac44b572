//! The trial of a new version of a project's service (docs/design/deployments.md).
//!
//! A release gives its services a [`BakePolicy`]. From then on, each deployment of such a service is on trial, whichever API
//! began it, until its bake time has passed. The scheduler gives the verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::rollout::ServiceDeploymentStatus;
use super::{Deployment, Rollout, Service};
use crate::core::id::{DeploymentId, TaskDefinitionKey};
use crate::core::time::Timestamp;
use crate::ecs::diagnosis::{Cause, Diagnosis};
use crate::ecs::task::Task;

/// The feature level of trials.
pub const LEVEL: u32 = 33;

/// The feature level from which a trial has `served_ports`.
pub const SERVED_PORTS_LEVEL: u32 = 39;

/// A crash loop of the predecessor counts if it last crashed this recently. That covers the longest backoff.
const RECENT_CRASH: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BakePolicy {
    /// How long a version is watched after its deployment has completed.
    pub bake_time: Duration,
    /// Whether the service returns to the version that ran, if the new one fails.
    pub rolls_back: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    pub deployment: DeploymentId,
    /// The deployment that served when the trial began.
    pub predecessor: Option<DeploymentId>,
    pub was_predecessor_crashing: bool,
    /// The share of server errors among the predecessor's last responses, for a leader that has not seen them.
    pub predecessor_error_percent: u32,
    /// The container ports behind the load balancers that the last ready tasks served when the trial began.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub served_ports: BTreeSet<u16>,
    /// The name of the project and the number of the release, if a release began the deployment.
    pub release: Option<(String, i32)>,
    /// The crashes since the deployment began, or since it completed.
    pub crashes: Option<Crashes>,
    /// Whether a task has worked for a while and then exited with 0, as some workers do.
    pub has_clean_exit: bool,
    /// Why no task is ready, and since when that has been the cause.
    pub suspicion: Option<(Cause, Timestamp)>,
    /// Whether the version has failed enough requests to keep its predecessor running, if too few for a verdict.
    pub has_failed_requests: bool,
    /// Set once the proxies' counters show that the version mostly fails.
    pub server_errors: Option<Cause>,
    /// Set once the version has failed. The trial of a version that passes is removed.
    pub verdict: Option<Verdict>,
}

/// Crashes in a row. Tasks that ran side by side count once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crashes {
    pub count: u32,
    pub first_at: Timestamp,
    pub last_at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub diagnosis: Diagnosis,
    pub outcome: Outcome,
    pub at: Timestamp,
}

/// What became of a version that has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    RolledBack(TaskDefinitionKey),
    /// It has started on this volume, and may have migrated the data.
    KeptForVolume(String),
    KeptBySetting,
    KeptAsOnlyVersion,
}

/// A change to a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialStep {
    Suspect(Option<Cause>),
    NotePredecessorErrors(u32),
    NoteFailedRequests,
    NoteServerErrors(Cause),
    /// Records the verdict. A release that has succeeded with the version fails after all, with these texts.
    Fail {
        verdict: Verdict,
        reason: String,
        hint: String,
    },
    /// Puts a service deployment that has succeeded in progress again, so that it can be rolled back.
    Reopen,
    /// Removes the trial.
    End,
}

// === impl Service ===

impl Service {
    /// Returns whether the service has the defaults of projects. A tag cannot say that, because callers write tags.
    pub fn has_project_defaults(&self) -> bool {
        self.records.bake_policy.is_some()
    }

    /// Returns the trial that has no verdict yet.
    pub fn open_trial(&self) -> Option<&Trial> {
        self.records.trial.as_deref().filter(|trial| trial.verdict.is_none())
    }

    pub fn verdict(&self) -> Option<&Verdict> {
        self.records.trial.as_ref()?.verdict.as_ref()
    }

    /// Returns whether a task takes over a port that the earlier version has served. That holds for the version on trial,
    /// and for the new tasks of an automatic rollback.
    pub fn inherits_port(&self, task: &Task, port: u16) -> bool {
        let Some(trial) = &self.records.trial else { return false };
        let is_successor = task.deployment() == Some(trial.deployment) || task.first_served_at.is_none();
        is_successor && trial.served_ports.contains(&port)
    }

    /// Returns when the bake time began, if the deployment on trial has completed.
    pub fn baking_since(&self) -> Option<Timestamp> {
        let trial = self.open_trial()?;
        let record = self.records.deployments.back().filter(|record| record.target == trial.deployment)?;
        record.finished_at.filter(|_| record.status == ServiceDeploymentStatus::Successful)
    }

    /// Puts the primary deployment on trial, if the service has a bake policy.
    pub fn begin_trial(&mut self, now: Timestamp) {
        let Some((primary, earlier)) = self.deployments.split_first() else { return };
        if !self.has_project_defaults() {
            return;
        }
        let completed = earlier.iter().find(|deployment| deployment.rollout == Rollout::Completed);
        let predecessor = completed.or_else(|| earlier.first());
        // The last version may never have become ready.
        let served_ports = self.records.trial.take().map(|trial| trial.served_ports).unwrap_or_default();
        self.records.trial = Some(Box::new(Trial {
            deployment: primary.id,
            predecessor: predecessor.map(|deployment| deployment.id),
            was_predecessor_crashing: predecessor.is_some_and(|deployment| is_crashing(deployment, now)),
            predecessor_error_percent: 0,
            served_ports,
            release: None,
            crashes: None,
            has_clean_exit: false,
            suspicion: None,
            has_failed_requests: false,
            server_errors: None,
            verdict: None,
        }));
    }
}

fn is_crashing(deployment: &Deployment, now: Timestamp) -> bool {
    deployment.crashes >= 2 && deployment.last_crash_at.is_some_and(|at| now.since(at) < RECENT_CRASH)
}

// === impl Trial ===

impl Trial {
    pub fn count_crash(&mut self, task_created_at: Timestamp, now: Timestamp) {
        match &mut self.crashes {
            None => self.crashes = Some(Crashes { count: 1, first_at: now, last_at: now }),
            Some(crashes) if task_created_at >= crashes.last_at => {
                crashes.count = crashes.count.saturating_add(1);
                crashes.last_at = now;
            }
            Some(_) => {}
        }
    }
}

// === impl Verdict ===

impl Verdict {
    /// Returns the cause and the outcome, without a final full stop.
    pub fn message(&self) -> String {
        let outcome = match &self.outcome {
            Outcome::RolledBack(definition) => format!("The service was rolled back to {definition}"),
            Outcome::KeptForVolume(volume) => format!(
                "It was not rolled back, because it has started on volume {volume}, and may have migrated the data"
            ),
            Outcome::KeptBySetting => "It was not rolled back, because its settings say so".to_owned(),
            Outcome::KeptAsOnlyVersion => "There is no earlier version to roll back to".to_owned(),
        };
        format!("the new version has failed: {}. {outcome}", self.diagnosis.summary())
    }

    pub fn cure(&self) -> String {
        let cure = self.diagnosis.cure();
        match self.outcome {
            Outcome::KeptForVolume(_) => {
                format!("{cure}. If the earlier version can use the data, `berth rollback` returns to it")
            }
            Outcome::RolledBack(_) | Outcome::KeptBySetting | Outcome::KeptAsOnlyVersion => cure,
        }
    }
}

// === impl Outcome ===

impl Outcome {
    /// Returns the name of the outcome in the API.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::RolledBack(_) => "ROLLED_BACK",
            Self::KeptForVolume(_) => "KEPT_FOR_VOLUME",
            Self::KeptBySetting => "KEPT_BY_SETTING",
            Self::KeptAsOnlyVersion => "KEPT_AS_ONLY_VERSION",
        }
    }
}
