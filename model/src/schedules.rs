//! EventBridge Scheduler, and the runs of all jobs. A job is a schedule, or an EventBridge rule with a schedule expression.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use berth_proto::schedules::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::events::outbox::{Delivery, Origin};
use crate::events::target::Target;
use crate::events::{DEFAULT_BUS, RuleKey};

pub(crate) mod apply;
pub mod limits;
pub mod plan;
pub mod run;
pub mod timing;
pub mod validate;
pub mod view;

pub use run::Attempt;
use run::{History, Run, RunPolicy};
use timing::Timing;

/// The feature level of these commands.
pub const LEVEL: u32 = 16;

/// The group that always exists.
pub const DEFAULT_GROUP: &str = "default";

/// The service principal that assumes the role of a schedule.
pub const PRINCIPAL: &str = "scheduler.amazonaws.com";

/// Everything of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// By name. The default group is stored only once it was tagged.
    pub(crate) groups: OrdMap<String, Arc<Group>>,
    /// By group and name.
    pub(crate) schedules: OrdMap<(String, String), Arc<Schedule>>,
    /// Of every schedule, of rules that have fired or have a policy, and of recently deleted jobs.
    pub(crate) histories: OrdMap<JobKey, Arc<History>>,
}

/// A schedule group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// Unique in the region.
    pub name: String,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// When it was created.
    pub created_at: Timestamp,
    /// Of the request that created it.
    pub client_token: String,
    /// Counts up with every change.
    pub generation: Generation,
}

/// A schedule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    /// The name of its group.
    pub group: String,
    /// Unique in its group.
    pub name: String,
    /// As it was given, with defaults filled in. Its client token is that of the creation.
    pub spec: Wire<pb::CreateScheduleRequest>,
    /// When it fires.
    pub timing: Timing,
    /// What it invokes. Without a role, Berth runs the task itself: PutJob has authorised that.
    pub target: Arc<Target>,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// Counts up with every change.
    pub generation: Generation,
}

/// Identifies a job in a region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum JobKey {
    /// A schedule, by group and name.
    Schedule(String, String),
    /// A rule of the default bus, by name. No other bus has scheduled rules.
    Rule(String),
}

/// A change of the tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a group, or replaces it with its next generation.
    PutGroup(Group),
    /// Deletes a group with its schedules.
    DeleteGroup(String),
    /// Creates a schedule, or replaces it with its next generation.
    PutSchedule(Schedule),
    /// Deletes this generation of a schedule. Its history stays.
    DeleteSchedule { group: String, name: String, generation: Generation },
    /// Sets the run policy of a job.
    SetPolicy(JobKey, RunPolicy),
    /// Adds or changes runs.
    Advance(Advance),
    /// Deletes this generation of the history of a deleted job.
    DeleteHistory { job: JobKey, generation: Generation },
}

/// The next state of a job's history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Advance {
    /// The job.
    pub job: JobKey,
    /// Of the history that it was decided from.
    pub generation: Generation,
    /// The newest fire time that has a run.
    pub fired_through: Option<Timestamp>,
    /// Whether the job no longer exists.
    pub is_deleted: bool,
    /// New and changed runs.
    pub runs: Vec<Run>,
    /// For the outbox.
    pub deliveries: Vec<(Origin, Delivery)>,
}

/// The ARN of a schedule group.
pub fn group_arn(scope: &Scope, name: &str) -> String {
    arn(scope, &format!("schedule-group/{name}"))
}

// === impl Tables ===

impl Tables {
    /// Whether nothing is stored.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.schedules.is_empty() && self.histories.is_empty()
    }

    /// A group.
    pub fn group(&self, name: &str) -> Option<Group> {
        let default = || (name == DEFAULT_GROUP).then(|| Group { name: name.to_owned(), ..Group::default() });
        self.groups.get(name).map(|group| Group::clone(group)).or_else(default)
    }

    /// A schedule.
    pub fn schedule(&self, group: &str, name: &str) -> Option<&Schedule> {
        self.schedules.get(&(group.to_owned(), name.to_owned())).map(AsRef::as_ref)
    }

    /// The history of a job.
    pub fn history(&self, job: &JobKey) -> Option<&History> {
        self.histories.get(job).map(AsRef::as_ref)
    }

    /// Records an attempt of a delivery on the run that waits for it, and returns that run's job.
    pub(crate) fn settle(
        &mut self,
        origin: &Origin,
        token: &str,
        attempt: Attempt,
        now: Timestamp,
    ) -> Option<JobKey> {
        let job = match origin {
            Origin::Schedule { group, name } => JobKey::Schedule(group.clone(), name.clone()),
            Origin::Rule { rule, .. } => JobKey::Rule(rule.name.clone()),
            _ => return None,
        };
        Arc::make_mut(self.histories.get_mut(&job)?).settle(token, attempt, now).then_some(job)
    }
}

// === impl Schedule ===

impl Schedule {
    /// Its key as a job.
    pub fn key(&self) -> JobKey {
        JobKey::Schedule(self.group.clone(), self.name.clone())
    }

    /// Whether it fires.
    pub fn is_enabled(&self) -> bool {
        self.spec.state() == "ENABLED"
    }

    pub(crate) fn origin(&self) -> Origin {
        Origin::Schedule { group: self.group.clone(), name: self.name.clone() }
    }

    pub(crate) fn deletes_itself(&self) -> bool {
        self.spec.action_after_completion() == "DELETE"
    }
}

// === impl JobKey ===

impl JobKey {
    /// The ARN of the schedule or rule.
    pub fn arn(&self, scope: &Scope) -> String {
        match self {
            Self::Schedule(group, name) => arn(scope, &format!("schedule/{group}/{name}")),
            Self::Rule(name) => RuleKey::new(DEFAULT_BUS, name).arn(scope),
        }
    }
}

impl fmt::Display for JobKey {
    /// As requests name it.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Schedule(group, name) if group == DEFAULT_GROUP => out.write_str(name),
            Self::Schedule(group, name) => write!(out, "{group}/{name}"),
            Self::Rule(name) => write!(out, "rule:{name}"),
        }
    }
}

fn arn(scope: &Scope, resource: &str) -> String {
    format!("arn:{}:scheduler:{}:{}:{resource}", scope.partition, scope.region, scope.account)
}
