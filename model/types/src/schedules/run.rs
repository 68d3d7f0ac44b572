//! The runs of a job, which record the outcome of each fire time.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::limits::{ENDED_RUNS, REASON_LENGTH};
use crate::core::id::Generation;
use crate::core::time::Timestamp;

/// The run history of one job, and the newest time at which it has fired.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Incremented on every change.
    pub generation: Generation,
    /// The newest fire time for which a run has been recorded.
    pub fired_through: Option<Timestamp>,
    /// The overlap, timeout and rerun settings of the job.
    pub policy: RunPolicy,
    /// All active runs and the most recent finished runs, by id.
    pub runs: OrdMap<u64, Arc<Run>>,
    /// When the planner noticed that the job was deleted.
    pub deleted_at: Option<Timestamp>,
}

/// Berth's extra settings for the runs of a job, which AWS's schedules lack. The default is AWS's behaviour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunPolicy {
    /// The action to take when a run is due while another run of the job is active.
    pub overlap: Overlap,
    /// The time limit of a run, from the start of its first task and including all reruns. 0 means no limit.
    pub timeout_seconds: u32,
    /// How many times a run is restarted after its task fails.
    pub reruns: u32,
}

/// The action to take when a run is due while another run of the job is active.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overlap {
    /// The new run starts alongside the active run.
    #[default]
    Allow,
    /// The new run is skipped.
    Skip,
    /// The active run is stopped, and then the new run starts.
    Replace,
}

/// One execution of a job, for a fire time or a manual start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// The run's sequence number within its scheduled job.
    pub id: u64,
    /// The time for which the run was scheduled.
    pub scheduled_at: Timestamp,
    /// The number of fire times that this entry represents. More than one only for consecutive missed fire times.
    pub fire_times: u64,
    /// Whether a user started the run.
    pub is_manual: bool,
    pub status: Status,
    /// A human-readable explanation of the status.
    pub reason: String,
    /// When the next attempt may start.
    pub due_at: Timestamp,
    /// The number of attempts that have started, including reruns.
    pub attempts: u32,
    /// When the run's first target was invoked.
    pub started_at: Option<Timestamp>,
    /// When the run ended, or `None` while it is active.
    pub ended_at: Option<Timestamp>,
    /// The tokens of the run's deliveries that are still in the outbox.
    pub pending: Vec<String>,
    /// The ARNs of the tasks of the last attempt.
    pub tasks: Vec<String>,
    /// The exit code of the essential container that determined the outcome.
    pub exit_code: Option<i32>,
    /// The final status and reason, if they are already decided regardless of how the tasks exit: a delivery failed, or
    /// the run is being stopped.
    pub verdict: Option<(Status, String)>,
}

/// The status of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// The run is waiting for one of three things: its start time in a flexible window, the end of the run that it
    /// replaces, or a rerun.
    #[default]
    Waiting,
    /// The requests to the run's targets are queued for delivery.
    Starting,
    /// At least one of the run's tasks has not stopped.
    Running,
    /// The run's targets were invoked, and its tasks exited with 0.
    Succeeded,
    /// A task or a delivery failed.
    Failed,
    /// The run was stopped after its timeout.
    TimedOut,
    /// The run was stopped in favour of a newer run.
    Replaced,
    /// The run's task could not be placed before the retry policy was exhausted.
    NoCapacity,
    /// The job's role is not allowed to invoke the target.
    Denied,
    /// The run did not start, for example because its scheduled time was too far in the past.
    Missed,
    /// The run was skipped because another run was active.
    Overlap,
}

/// The result of one attempt to deliver to a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The target was invoked.
    Delivered {
        /// The ARNs of the tasks that the delivery started.
        task_arns: Vec<String>,
    },
    /// The attempt failed, and the delivery will be retried.
    Retrying {
        /// An AWS error code, or the reason of a `RunTask` failure.
        code: String,
        /// A human-readable error message.
        message: String,
    },
    /// The delivery failed and will not be retried.
    Failed {
        /// An AWS error code, or the reason of a `RunTask` failure.
        code: String,
        /// A human-readable error message.
        message: String,
    },
}

// === impl History ===

impl History {
    /// Returns the id for the next run.
    pub fn next_id(&self) -> u64 {
        self.runs.get_max().map_or(1, |(id, _)| id + 1)
    }

    /// Returns the runs that have not ended, oldest first.
    pub fn active(&self) -> impl Iterator<Item = &Run> {
        self.runs.values().map(AsRef::as_ref).filter(|run| run.is_active())
    }

    /// Adds or replaces a run. If there are more than `ENDED_RUNS` finished runs, removes the oldest, but never `run`
    /// itself.
    pub fn put(&mut self, run: Run) {
        let id = run.id;
        self.runs.insert(id, Arc::new(run));
        let ended: Vec<u64> = self.runs.values().filter(|run| !run.is_active()).map(|run| run.id).collect();
        for old in ended.iter().filter(|old| **old != id).take(ended.len().saturating_sub(ENDED_RUNS)) {
            self.runs.remove(old);
        }
    }

    /// Records the result of an attempt of the delivery with this token. Returns whether a run was waiting for that
    /// delivery.
    pub(crate) fn record_attempt(&mut self, token: &str, attempt: Attempt, now: Timestamp) -> bool {
        let found = self.active().find(|run| run.pending.iter().any(|pending| pending == token));
        let Some(mut run) = found.cloned() else { return false };
        match attempt {
            Attempt::Retrying { message, .. } => {
                run.reason = truncate_reason(&format!("Retrying: {message}"))
            }
            Attempt::Delivered { task_arns } => {
                run.pending.retain(|pending| pending != token);
                run.tasks.extend(task_arns);
                run.started_at.get_or_insert(now);
            }
            Attempt::Failed { code, message } => {
                run.pending.retain(|pending| pending != token);
                run.verdict.get_or_insert_with(|| (Status::of_failure(&code), truncate_reason(&message)));
            }
        }
        self.generation += 1;
        self.put(run);
        true
    }
}

// === impl Overlap ===

impl Overlap {
    /// Returns the overlap policy's name in the API.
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
    /// Creates a run that waits for its first attempt.
    pub fn new(id: u64, scheduled_at: Timestamp) -> Self {
        Self { id, scheduled_at, fire_times: 1, due_at: scheduled_at, ..Self::default() }
    }

    /// Whether the run has not ended yet.
    pub fn is_active(&self) -> bool {
        self.ended_at.is_none()
    }

    pub fn end(&mut self, status: Status, reason: &str, now: Timestamp) {
        (self.status, self.reason, self.ended_at, self.verdict) =
            (status, truncate_reason(reason), Some(now), None);
    }
}

// === impl Status ===

impl Status {
    /// Returns the status's name in the API.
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

    /// Whether the status counts as a failure. Runs that the overlap policy skipped or replaced do not.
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

    /// Maps the error code of a failed delivery to a run status. Source of the placement failures: ECS developer guide,
    /// "API failure reasons".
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

pub fn truncate_reason(reason: &str) -> String {
    reason.chars().take(REASON_LENGTH).collect()
}
