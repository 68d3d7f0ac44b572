//! EventBridge Scheduler, and the runs of all jobs. A job is a schedule, or an EventBridge rule with a schedule expression.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use berth_proto::schedules::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::events::outbox::{Delivery, Origin};
use crate::events::target::Target;
use crate::events::{DEFAULT_BUS, RuleKey};

pub mod limits;
pub mod run;
pub mod timing;

pub use run::Attempt;
use run::{History, Run, RunPolicy};
use timing::Timing;

/// The feature level that the commands of EventBridge Scheduler require.
pub const LEVEL: u32 = 16;

/// The name of the schedule group that always exists.
pub const DEFAULT_GROUP: &str = "default";

/// The service principal that assumes the role of a schedule.
pub const PRINCIPAL: &str = "scheduler.amazonaws.com";

/// The schedule groups, schedules and job histories of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// The schedule groups, by name. The default group is stored only after it has been tagged.
    pub groups: NameMap<Arc<Group>>,
    /// The schedules, by group and name.
    pub schedules: OrdMap<(String, String), Arc<Schedule>>,
    /// The run histories, by job. Every schedule has one, as does every recently deleted job. A rule has one if it has
    /// fired or has a run policy.
    pub histories: OrdMap<JobKey, Arc<History>>,
}

/// A schedule group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// The schedule group's name, which is unique in the region.
    pub name: String,
    pub tags: BTreeMap<String, String>,
    pub created_at: Timestamp,
    /// The idempotency token of the request that created the group.
    pub client_token: String,
    /// Incremented on every change.
    pub generation: Generation,
}

/// An EventBridge Scheduler schedule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    /// The name of the schedule group.
    pub group: String,
    /// The schedule's name, unique within its schedule group.
    pub name: String,
    /// The schedule as it was requested, with defaults filled in. The client token is the one from the create request.
    pub spec: Wire<pb::CreateScheduleRequest>,
    /// When the schedule fires.
    pub timing: Timing,
    /// The target that the schedule invokes. If the target has no IAM role, Berth runs its task without assuming one,
    /// because the launch was already authorised in `PutJob`.
    pub target: Arc<Target>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// Incremented on every change.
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

/// A change to schedule groups, schedules or job histories.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates or updates a schedule group. An update must increment the generation.
    PutGroup(Group),
    /// Deletes a group with its schedules.
    DeleteGroup(String),
    /// Creates or updates a schedule. An update must increment the generation.
    PutSchedule(Schedule),
    /// Deletes a schedule, if it is still at this generation. Its run history is retained.
    DeleteSchedule { group: String, name: String, generation: Generation },
    /// Sets the run policy of a job.
    SetPolicy(JobKey, RunPolicy),
    /// Adds runs to a scheduled job's history, or updates existing runs.
    Advance(HistoryUpdate),
    /// Deletes the history of a deleted job, if the history is still at this generation.
    DeleteHistory { job: JobKey, generation: Generation },
}

/// An update of a job's run history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryUpdate {
    pub job: JobKey,
    /// The generation of the job's run history when this update was planned.
    pub generation: Generation,
    /// The latest scheduled time for which a run of the job has been recorded.
    pub fired_through: Option<Timestamp>,
    /// Whether the job has been deleted.
    pub is_deleted: bool,
    /// The job's new and changed runs.
    pub runs: Vec<Run>,
    /// The deliveries to add to the outbox.
    pub deliveries: Vec<(Origin, Delivery)>,
}

/// Returns the ARN of a schedule group.
pub fn group_arn(scope: &Scope, name: &str) -> String {
    arn(scope, &format!("schedule-group/{name}"))
}

// === impl Tables ===

impl Tables {
    /// Whether nothing is stored.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.schedules.is_empty() && self.histories.is_empty()
    }

    /// Returns the schedule group with this name. The default group is returned even if it is not stored.
    pub fn group(&self, name: &str) -> Option<Group> {
        let default = || (name == DEFAULT_GROUP).then(|| Group { name: name.to_owned(), ..Group::default() });
        self.groups.get(name).map(|group| Group::clone(group)).or_else(default)
    }

    pub fn schedule(&self, group: &str, name: &str) -> Option<&Schedule> {
        self.schedules.get(&(group.to_owned(), name.to_owned())).map(AsRef::as_ref)
    }

    /// Returns the run history of a job.
    pub fn history(&self, job: &JobKey) -> Option<&History> {
        self.histories.get(job).map(AsRef::as_ref)
    }

    /// Records the result of a delivery attempt in the job run that is waiting for it, and returns that job.
    pub fn record_attempt(
        &mut self,
        origin: &Origin,
        token: &str,
        attempt: Attempt,
        now: Timestamp,
    ) -> Option<JobKey> {
        let job = match origin {
            Origin::Schedule { group, name } => JobKey::Schedule(group.clone(), name.clone()),
            Origin::Rule { rule, .. } => JobKey::Rule(rule.name.clone()),
            Origin::Subscription(_) | Origin::Alarm { .. } => return None,
        };
        Arc::make_mut(self.histories.get_mut(&job)?).record_attempt(token, attempt, now).then_some(job)
    }
}

// === impl Schedule ===

impl Schedule {
    /// Returns the schedule's job key.
    pub fn key(&self) -> JobKey {
        JobKey::Schedule(self.group.clone(), self.name.clone())
    }

    pub fn is_enabled(&self) -> bool {
        self.spec.state() == "ENABLED"
    }

    pub fn origin(&self) -> Origin {
        Origin::Schedule { group: self.group.clone(), name: self.name.clone() }
    }

    pub fn deletes_itself(&self) -> bool {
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
    /// Formats the key as requests spell it: `NAME`, `GROUP/NAME` or `rule:NAME`.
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
