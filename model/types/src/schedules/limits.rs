//! The limits of schedules, and what happens when each is reached.
//!
//! Manual section: Schedules.

use std::time::Duration;

/// The maximum number of schedules in a region; creating another is rejected.
pub const SCHEDULES: usize = 2_000;

/// The maximum number of schedule groups in a region; creating another is rejected. Source: EventBridge Scheduler
/// quotas.
pub const GROUPS: usize = 500;

/// The maximum size of a target's input; a longer input is rejected. Source: ECS API, the size of `overrides`.
pub const INPUT_BYTES: usize = 8_192;

/// The maximum number of finished runs in a schedule's history; older runs are deleted.
pub const ENDED_RUNS: usize = 100;

/// The maximum number of active runs of one schedule. A run that is due at this limit is recorded as `OVERLAP`.
pub const ACTIVE_RUNS: usize = 100;

/// The maximum number of reruns of a failed run; a higher setting is rejected. Source: Copilot's `retries`.
pub const RERUNS: u32 = 10;

// Not in the manual.
/// The maximum length of a run's reason, in characters; a longer reason is truncated.
pub const REASON_LENGTH: usize = 400;

/// The maximum number of histories of deleted schedules that a region retains. Histories beyond this limit are deleted
/// without a retention period.
pub const DELETED_JOBS: usize = 500;

/// How long the history of a deleted schedule is retained.
pub const DELETED_JOB_RETENTION: Duration = Duration::from_secs(24 * 3_600);

/// The delay after its fire time within which a run always starts.
///
/// This is long enough to cover a leader election.
pub const ALWAYS_RUNS_WITHIN: Duration = Duration::from_secs(60);

/// How late a schedule's most recent overdue run may still start. Earlier overdue runs are recorded as missed if they
/// are late by more than [`ALWAYS_RUNS_WITHIN`].
pub const CATCHES_UP_WITHIN: Duration = Duration::from_secs(3_600);
