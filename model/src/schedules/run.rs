//! Runs: what became of each fire time of a job.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::limits::{ENDED_RUNS, REASON_LENGTH};
use crate::core::id::Generation;
use crate::core::time::Timestamp;

/// The runs of one job, and how far it has fired.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Counts up with every change.
    pub generation: Generation,
    /// The newest fire time that has a run.
    pub fired_through: Option<Timestamp>,
    /// How its runs are treated.
    pub policy: RunPolicy,
    /// By id: all active runs, and the newest that have ended.
    pub runs: OrdMap<u64, Arc<Run>>,
    /// When the planner found that the job is gone.
    pub deleted_at: Option<Timestamp>,
}

/// What Berth adds to AWS's schedules. The default is AWS's behaviour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunPolicy {
    /// What happens when a run is due while another is active.
    pub overlap: Overlap,
    /// Counts from the start of the first task, over all reruns. Zero: none.
    pub timeout_seconds: u32,
    /// How often a run whose task failed is started again.
    pub reruns: u32,
}

/// What happens when a run is due while another is active.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overlap {
    /// Both run.
    #[default]
    Allow,
    /// The new one does not run.
    Skip,
    /// The old one is stopped, and then the new one starts.
    Replace,
}

/// One fire time, or one manual start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// Counts up within the job.
    pub id: u64,
    /// The fire time.
    pub scheduled_at: Timestamp,
    /// How many fire times it stands for. More than one only if they were missed.
    pub fire_times: u64,
    /// Whether a user started it.
    pub is_manual: bool,
    /// How far it is.
    pub status: Status,
    /// Why, for people.
    pub reason: String,
    /// When the next attempt may start.
    pub due_at: Timestamp,
    /// How many attempts have started.
    pub attempts: u32,
    /// When its first target was invoked.
    pub started_at: Option<Timestamp>,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
    /// The tokens of its deliveries that are in the outbox.
    pub pending: Vec<String>,
    /// The ARNs of the tasks of the last attempt.
    pub tasks: Vec<String>,
    /// Of an essential container.
    pub exit_code: Option<i32>,
    /// How it will end whatever its tasks do, and why: a delivery failed, or it is being stopped.
    pub verdict: Option<(Status, String)>,
}

/// How far a run is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// For its time in a flexible window, for the run that it replaces, or for a rerun.
    #[default]
    Waiting,
    /// Its deliveries are in the outbox.
    Starting,
    /// Its tasks have not all stopped.
    Running,
    /// Its targets were invoked, and its tasks exited with 0.
    Succeeded,
    /// A task or a delivery failed.
    Failed,
    /// It was stopped after its timeout.
    TimedOut,
    /// It was stopped for a newer run.
    Replaced,
    /// Its task could not be placed within the retry policy.
    NoCapacity,
    /// Its role may not invoke the target.
    Denied,
    /// It was too late to start it.
    Missed,
    /// Another run was active.
    Overlap,
}

/// The result of one attempt to deliver to a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The target was invoked.
    Delivered {
        /// The tasks that it started.
        task_arns: Vec<String>,
    },
    /// It failed, and is tried again.
    Retrying {
        /// An AWS error code, or the reason of a failure of RunTask.
        code: String,
        /// For people.
        message: String,
    },
    /// It failed for good.
    Failed {
        /// An AWS error code, or the reason of a failure of RunTask.
        code: String,
        /// For people.
        message: String,
    },
}

// === impl History ===

impl History {
    /// The id of the next run.
    pub(crate) fn next_id(&self) -> u64 {
        self.runs.get_max().map_or(1, |(id, _)| id + 1)
    }

    /// The runs that have not ended, oldest first.
    pub fn active(&self) -> impl Iterator<Item = &Run> {
        self.runs.values().map(AsRef::as_ref).filter(|run| run.is_active())
    }

    /// Adds or replaces a run. The oldest ended run makes room, but not the one that just ended.
    pub(crate) fn put(&mut self, run: Run) {
        let id = run.id;
        self.runs.insert(id, Arc::new(run));
        let ended: Vec<u64> = self.runs.values().filter(|run| !run.is_active()).map(|run| run.id).collect();
        for old in ended.iter().filter(|old| **old != id).take(ended.len().saturating_sub(ENDED_RUNS)) {
            self.runs.remove(old);
        }
    }

    /// Records an attempt of the delivery with this token. Returns whether a run waits for it.
    pub(crate) fn settle(&mut self, token: &str, attempt: Attempt, now: Timestamp) -> bool {
        let found = self.active().find(|run| run.pending.iter().any(|pending| pending == token));
        let Some(mut run) = found.cloned() else { return false };
        match attempt {
            Attempt::Retrying { message, .. } => run.reason = shortened(&format!("Retrying: {message}")),
            Attempt::Delivered { task_arns } => {
                run.pending.retain(|pending| pending != token);
                run.tasks.extend(task_arns);
                run.started_at.get_or_insert(now);
            }
            Attempt::Failed { code, message } => {
                run.pending.retain(|pending| pending != token);
                run.verdict.get_or_insert_with(|| (Status::of_failure(&code), shortened(&message)));
            }
        }
        self.generation += 1;
        self.put(run);
        true
    }
}

// === impl Overlap ===

impl Overlap {
    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Skip => "skip",
            Self::Replace => "replace",
        }
    }
}

// === impl Run ===

impl Run {
    /// A run that waits for its first attempt.
    pub(crate) fn new(id: u64, scheduled_at: Timestamp) -> Self {
        Self { id, scheduled_at, fire_times: 1, due_at: scheduled_at, ..Self::default() }
    }

    /// Whether it has not ended.
    pub fn is_active(&self) -> bool {
        self.ended_at.is_none()
    }

    pub(crate) fn end(&mut self, status: Status, reason: &str, now: Timestamp) {
        (self.status, self.reason, self.ended_at, self.verdict) =
            (status, shortened(reason), Some(now), None);
    }
}

// === impl Status ===

impl Status {
    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "WAITING",
            Self::Starting => "STARTING",
            Self::Running => "RUNNING",
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::TimedOut => "TIMED_OUT",
            Self::Replaced => "REPLACED",
            Self::NoCapacity => "NO_CAPACITY",
            Self::Denied => "DENIED",
            Self::Missed => "MISSED",
            Self::Overlap => "OVERLAP",
        }
    }

    /// Whether the work was not done, and no policy asked for that.
    pub const fn is_failure(self) -> bool {
        match self {
            Self::Failed | Self::TimedOut | Self::NoCapacity | Self::Denied | Self::Missed => true,
            Self::Waiting
            | Self::Starting
            | Self::Running
            | Self::Succeeded
            | Self::Replaced
            | Self::Overlap => false,
        }
    }

    /// Source of the placement failures: ECS developer guide, "API failure reasons".
    fn of_failure(code: &str) -> Self {
        let placement = [
            "RESOURCE",
            "AGENT",
            "ATTRIBUTE",
            "INACTIVE",
            "VOLUME",
            "MemberOf",
            "DistinctInstance",
            "NO_CONTAINER_INSTANCES",
        ];
        if placement.iter().any(|reason| code.starts_with(reason)) {
            Self::NoCapacity
        } else if code.starts_with("AccessDenied") {
            Self::Denied
        } else {
            Self::Failed
        }
    }
}

pub(crate) fn shortened(reason: &str) -> String {
    reason.chars().take(REASON_LENGTH).collect()
}
