//! The limits of schedules, and what happens when each is reached.

use std::time::Duration;

/// Schedules in a region; one more is rejected.
pub const SCHEDULES: usize = 2_000;

/// Schedule groups in a region; one more is rejected. Source: EventBridge Scheduler quotas.
pub const GROUPS: usize = 500;

/// Bytes of a target's input; a longer one is rejected. Source: ECS API, the size of `overrides`.
pub const INPUT_BYTES: usize = 8_192;

/// Ended runs in the history of one job; older ones are deleted.
pub const ENDED_RUNS: usize = 100;

/// Active runs of one job; a further fire time is recorded as an overlap.
pub const ACTIVE_RUNS: usize = 100;

/// Reruns of one run; a higher setting is rejected. Source: Copilot's `retries`.
pub const RERUNS: u32 = 10;

/// Characters of the reason of a run; the rest is cut off.
pub const REASON_LENGTH: usize = 400;

/// Histories of deleted jobs in a region; beyond it a history is deleted with its job.
pub const DELETED_JOBS: usize = 500;

/// How long the history of a deleted job is retained.
pub const DELETED_JOB_RETENTION: Duration = Duration::from_secs(24 * 3_600);

/// Every fire time that is at most this late runs. It covers an election.
pub const ALWAYS_RUNS_WITHIN: Duration = Duration::from_secs(60);

/// Of the later fire times the newest runs if it is at most this late. The others are recorded as missed.
pub const CATCHES_UP_WITHIN: Duration = Duration::from_secs(3_600);
