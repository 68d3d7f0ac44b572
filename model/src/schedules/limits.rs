//! The limits of schedules, and what happens when each is reached.

use std::time::Duration;

/// The maximum number of schedules in a region; creating another is rejected.
pub const SCHEDULES: usize = 2_000;

/// The maximum number of schedule groups in a region; creating another is rejected. Source: EventBridge Scheduler
/// quotas.
pub const GROUPS: usize = 500;

/// The maximum size of a target's input; a longer input is rejected. Source: ECS API, the size of `overrides`.
pub const INPUT_BYTES: usize = 8_192;

/// The maximum number of finished runs in a job's history; older runs are deleted.
pub const ENDED_RUNS: usize = 100;

/// The maximum number of active runs of one job; a further fire time is recorded as an overlap.
pub const ACTIVE_RUNS: usize = 100;

/// The maximum number of reruns of a failed run; a higher setting is rejected. Source: Copilot's `retries`.
pub const RERUNS: u32 = 10;

/// The maximum length of a run's reason, in characters; a longer reason is truncated.
pub const REASON_LENGTH: usize = 400;

/// The maximum number of retained histories of deleted jobs in a region. Beyond it, a history is deleted without a
/// retention period.
pub const DELETED_JOBS: usize = 500;

/// How long the history of a deleted job is retained.
pub const DELETED_JOB_RETENTION: Duration = Duration::from_secs(24 * 3_600);

/// A fire time that is at most this late always starts a run. This is long enough to cover a leader election.
pub const ALWAYS_RUNS_WITHIN: Duration = Duration::from_secs(60);

/// The newest overdue fire time still starts a run if it is at most this late. Other fire times that are overdue by
/// more than [`ALWAYS_RUNS_WITHIN`] are recorded as missed.
pub const CATCHES_UP_WITHIN: Duration = Duration::from_secs(3_600);
