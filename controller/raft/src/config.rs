//! Raft timeouts and snapshot thresholds.
//!
//! The defaults suit hosts whose disks sync within tens of milliseconds: a dead leader is replaced within a second and
//! a few round trips. With slower disks, raise the heartbeat and the election timeouts together.

use std::time::Duration;

use berth_process::config::NonZeroDuration;
use berth_process::entropy::Entropy;
use openraft::SnapshotPolicy;
use serde::{Deserialize, Serialize};

use crate::limits::{LOG_MIB_BEFORE_SNAPSHOT, SNAPSHOT_CHUNK_BYTES};

/// Raft timeouts and snapshot thresholds. Every field has a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The leader's heartbeat interval. It is also how long a message with log entries may take before it is resent.
    pub heartbeat: NonZeroDuration,
    /// The minimum election timeout. A leader whose host does not respond is replaced after twice this time.
    pub election_timeout_min: NonZeroDuration,
    /// The maximum election timeout. A leader that is running but stalled is replaced after twice this time.
    pub election_timeout_max: NonZeroDuration,
    /// The number of log entries between two snapshots.
    pub snapshot_every_entries: u64,
    /// The log size in MiB that triggers a snapshot, if it is reached before `snapshot_every_entries`.
    pub snapshot_every_mib: u64,
    /// The number of log entries that are retained after a snapshot covers them, for followers that are slightly
    /// behind.
    pub keep_entries: u64,
    /// The timeout for sending and installing the last chunk of a snapshot.
    pub install_snapshot_timeout: NonZeroDuration,
    /// The timeout of a proposal, after which its outcome is unknown.
    pub propose_timeout: NonZeroDuration,
    /// The timeout of a linearizable read.
    pub read_timeout: NonZeroDuration,
    /// How long a joining controller may take to catch up before it has to repeat its join request.
    pub join_timeout: NonZeroDuration,
}

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        Self {
            heartbeat: NonZeroDuration::from_millis(100),
            election_timeout_min: NonZeroDuration::from_millis(250),
            election_timeout_max: NonZeroDuration::from_millis(400),
            snapshot_every_entries: 20_000,
            snapshot_every_mib: LOG_MIB_BEFORE_SNAPSHOT,
            keep_entries: 5_000,
            install_snapshot_timeout: NonZeroDuration::from_secs(60),
            propose_timeout: NonZeroDuration::from_secs(10),
            read_timeout: NonZeroDuration::from_secs(5),
            join_timeout: NonZeroDuration::from_secs(60),
        }
    }
}

impl Config {
    /// Returns the defaults, with the heartbeat and the maximum election timeout scaled in proportion to the minimum
    /// election timeout `min`.
    pub fn with_election_timeout(min: NonZeroDuration) -> Self {
        let fifths = |count: u32| NonZeroDuration::new(min.get() * count / 5).unwrap_or(min);
        Self {
            heartbeat: fifths(2),
            election_timeout_min: min,
            election_timeout_max: fifths(8),
            ..Self::default()
        }
    }

    /// Validates the configuration, and returns a message for each invalid or contradictory value.
    pub fn validation_errors(&self) -> Vec<String> {
        let (heartbeat, min, max) = (self.heartbeat, self.election_timeout_min, self.election_timeout_max);
        let mut mistakes = Vec::new();
        let mut check = |holds: bool, error: String| {
            if !holds {
                mistakes.push(error);
            }
        };
        check(
            min.get() >= heartbeat.get() * 2,
            format!("election_timeout_min ({min}) must be at least twice the heartbeat ({heartbeat})"),
        );
        check(min < max, format!("election_timeout_min ({min}) must be below election_timeout_max ({max})"));
        check(
            max.get() < min.get() * 2,
            format!("election_timeout_max ({max}) must be below twice election_timeout_min ({min})"),
        );
        check(self.snapshot_every_entries > 0, "snapshot_every_entries must be above 0".to_owned());
        check(
            (1..=SNAPSHOT_MIB_MAX).contains(&self.snapshot_every_mib),
            format!("snapshot_every_mib must be between 1 and {SNAPSHOT_MIB_MAX}"),
        );
        check(
            self.keep_entries <= self.snapshot_every_entries,
            format!(
                "keep_entries ({}) must not be above snapshot_every_entries ({})",
                self.keep_entries, self.snapshot_every_entries
            ),
        );
        mistakes
    }

    /// Returns how long a controller may go without responding before it counts as unreachable.
    pub(super) fn unreachable_timeout(&self) -> Duration {
        self.election_timeout_max.get() * 3
    }

    /// Returns how long after its last contact with the leader a follower rejects candidates. A leader whose process
    /// has exited is replaced after this time.
    pub(super) fn leader_lease(&self) -> Duration {
        (self.election_timeout_min.get() + self.election_timeout_max.get()) / 2
    }

    /// Returns how long a leader may be silent if its host does not respond either.
    pub(super) fn silent_leader_timeout(&self) -> Duration {
        self.election_timeout_min.get() * 2
    }

    /// Returns how long a leader may be silent if its port still accepts connections.
    pub(super) fn stalled_leader_timeout(&self) -> Duration {
        self.election_timeout_max.get() * 2
    }

    /// Returns a random time after which an election without a winner is repeated.
    pub(super) fn candidate_timeout(&self, entropy: &Entropy) -> Duration {
        let spread = millis(self.election_timeout_max).saturating_sub(millis(self.election_timeout_min));
        self.leader_lease() + Duration::from_millis(entropy.below(spread))
    }

    /// Builds openraft's configuration. It uses its maximum election timeout as the lease.
    pub(super) fn to_openraft(&self) -> openraft::Config {
        let lease = u64::try_from(self.leader_lease().as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name: "berth".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            // openraft draws from a half-open range, so this leaves no random choice that a simulation cannot seed.
            election_timeout_min: lease.saturating_sub(1),
            election_timeout_max: lease,
            enable_elect: false,
            install_snapshot_timeout: millis(self.install_snapshot_timeout),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every_entries),
            max_in_snapshot_log_to_keep: self.keep_entries,
            snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES.try_into().unwrap_or(u64::MAX),
            max_payload_entries: PAYLOAD_ENTRIES,
            ..openraft::Config::default()
        }
    }
}

/// The upper limit of `snapshot_every_mib`. A larger log would take a controller minutes to replay at startup.
const SNAPSHOT_MIB_MAX: u64 = 16 << 10;

/// The maximum number of log entries in one message to a follower. The message's size in bytes is limited too.
const PAYLOAD_ENTRIES: u64 = 512;

fn millis(duration: NonZeroDuration) -> u64 {
    u64::try_from(duration.get().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_consistent_and_replace_a_leader_within_a_second() {
        let config = Config::default();
        assert_eq!(config.validation_errors(), Vec::<String>::new());
        let timeouts =
            [config.leader_lease(), config.silent_leader_timeout(), config.stalled_leader_timeout()];
        assert_eq!(timeouts.map(|it| it.as_millis()), [325, 500, 800]);
        assert_eq!(config.to_openraft().validate().unwrap().election_timeout_max, 325);
    }

    #[test]
    fn the_other_timeouts_follow_the_election_timeout() {
        let of = |ms| Config::with_election_timeout(NonZeroDuration::from_millis(ms));
        assert_eq!(of(250), Config::default());
        assert_eq!((millis(of(1_000).heartbeat), millis(of(1_000).election_timeout_max)), (400, 1_600));
        assert!((250..=1_000).all(|ms| of(ms).validation_errors().is_empty()));
    }

    #[test]
    fn every_invalid_value_is_reported() {
        let ms = NonZeroDuration::from_millis;
        let config = Config {
            heartbeat: ms(200),
            election_timeout_min: ms(300),
            election_timeout_max: ms(600),
            snapshot_every_entries: 10,
            snapshot_every_mib: 0,
            keep_entries: 11,
            ..Config::default()
        };
        assert_eq!(
            config.validation_errors(),
            [
                "election_timeout_min (300ms) must be at least twice the heartbeat (200ms)",
                "election_timeout_max (600ms) must be below twice election_timeout_min (300ms)",
                "snapshot_every_mib must be between 1 and 16384",
                "keep_entries (11) must not be above snapshot_every_entries (10)",
            ]
        );
    }
}
