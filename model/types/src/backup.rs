//! Scheduled backups: their settings, and the status of each subject. The backups themselves are listed only in their
//! store, which must be enough to rebuild the installation. See docs/design/volumes-and-backups.md.

use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::history::{History, Split};
use crate::core::id::{ClusterName, InstanceId, Region};
use crate::core::time::Timestamp;

pub mod history;
pub mod location;
pub mod register;

pub const LEVEL: u32 = 20;
/// How the error of a backup names a service's dump command, before it quotes the command's output.
pub const DUMP_COMMAND: &str = "the dump command";

/// The feature level from which events do not quote a dump command.
pub const QUIET_DUMP_LEVEL: u32 = 27;

/// Returns the error of a backup for readers outside the volume's cluster. What a dump command prints may hold a password.
pub fn public_error(error: &str) -> &str {
    if error.contains(DUMP_COMMAND) {
        "the dump command did not succeed, and `berth backup list` shows why"
    } else {
        error
    }
}

/// The feature level of drills, of a plan's ancestors, and of restores of several volumes or with a fallback.
pub const HISTORY_LEVEL: u32 = 24;
/// The associated data of [`Plan::sealed`].
pub const SEAL_CONTEXT: &str = "backup plan";
/// The [`Point::method`] of a dump.
pub const DUMP: &str = "dump";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    pub plan: Option<Arc<Plan>>,
    pub statuses: OrdMap<Subject, Arc<Status>>,
    /// `None` while the plan says all about it. It is not part of the plan, because that is replaced as a whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<Arc<History>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<Split>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub url: String,
    /// The store's credentials, the passphrase and the key of the repositories.
    pub sealed: Vec<u8>,
    /// A random number with which the installation has claimed the store. [`Tables::history`] continues it.
    pub owner: u64,
    /// `None` while backups are disabled.
    pub enabled_at: Option<Timestamp>,
    pub interval_seconds: u32,
    pub verify_interval_seconds: u32,
    pub keep_daily: u16,
    pub keep_weekly: u16,
    pub keep_monthly: u16,
    /// The installations from which this one was rebuilt before [`history::LEVEL`], oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<Ancestor>,
    /// Whether the installation is a rehearsal, and its original may still run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drill: bool,
}

/// An earlier [`Plan::owner`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    pub owner: u64,
    /// The time as of which it was restored. The present data does not descend from its later backups.
    pub until: Timestamp,
}

/// What is backed up. Each subject has a repository of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// The state, keys, images, objects and audit trail.
    Installation,
    Volume(Option<Region>, ClusterName, String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The newest complete backup.
    pub latest: Option<Point>,
    pub backup: Attempts,
    pub verify: Attempts,
    /// When a verification last succeeded, and the ID of the backup that was the newest then.
    pub verified: Option<(Timestamp, String)>,
    pub first_backup_at: Option<Timestamp>,
    /// Whether the requested verification is to repair damage.
    pub repairs: bool,
    pub is_reported_overdue: bool,
    /// Whether a failed recovery was announced, so that the retries are not.
    pub has_failed_recovery: bool,
    /// The volume's host before the installation was rebuilt. While it is still bound there, it awaits its restore.
    pub former_host: Option<InstanceId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// The number of requests, and the number that had been made when the last attempt began.
    pub requested: u64,
    pub served: u64,
    pub ended_at: Option<Timestamp>,
    /// The number of attempts that have failed in a row, and why the last one did.
    pub failures: u32,
    pub error: String,
}

/// One backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub id: String,
    /// The instant whose data it has.
    pub at: Timestamp,
    /// How it was made consistent.
    pub method: String,
    pub size_bytes: u64,
    pub added_bytes: u64,
    pub pause_ms: u64,
    /// Whether the volume is a socket or a device, which needs no restore.
    pub is_special: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Work {
    Backup,
    Verify,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    PutPlan(Plan),
    /// Like `PutPlan`, for an installation whose hosts are all gone. Every volume then awaits its restore.
    Rebuild(Plan),
    Request {
        subjects: Vec<Subject>,
        work: Work,
        repairs: bool,
    },
    /// Records the end of an attempt.
    Report {
        subject: Subject,
        work: Work,
        /// The store that was used. A report about an earlier store is ignored.
        url: String,
        /// [`Attempts::requested`] when the attempt began.
        served: u64,
        /// The backup that was made, or the newest one that was verified.
        point: Option<Point>,
        /// Empty after a success.
        error: String,
    },
    MarkOverdue(Subject),
    /// Announces the end of a recovery, with its message.
    Recovered {
        subject: Subject,
        has_succeeded: bool,
        message: String,
    },
    /// Removes the status of a volume that was deleted. Its backups stay in the store.
    Forget(Subject),
    /// Enters a backup in the history, before the store hears of it.
    Extend {
        owner: u64,
        until: Timestamp,
    },
    /// Records that the installation has taken the store over with this number.
    Claim(u64),
    /// Sets the history of a rebuilt installation.
    Inherit(History),
    /// Records what the store says about other copies. It is ignored if the store or the claim has changed meanwhile.
    Compare {
        url: String,
        claim: u64,
        split: Option<Split>,
    },
}

// === impl Tables ===

impl Tables {
    pub fn is_empty(&self) -> bool {
        self.plan.is_none()
    }
}

// === impl Command ===

impl Command {
    pub const fn needs_witness(&self) -> bool {
        matches!(self, Self::Extend { .. } | Self::Claim(_) | Self::Inherit(_) | Self::Compare { .. })
    }

    pub const fn has_history(&self) -> bool {
        matches!(self, Self::PutPlan(plan) | Self::Rebuild(plan) if plan.is_drill || !plan.ancestors.is_empty())
    }
}

// === impl Status ===

impl Status {
    pub const fn attempts(&self, work: Work) -> &Attempts {
        match work {
            Work::Backup => &self.backup,
            Work::Verify => &self.verify,
        }
    }
}

// === impl Attempts ===

impl Attempts {
    pub const fn is_pending(&self) -> bool {
        self.served < self.requested
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Installation => formatter.write_str("the installation"),
            Self::Volume(None, cluster, name) => write!(formatter, "volume {name} in cluster {cluster}"),
            Self::Volume(Some(region), cluster, name) => {
                write!(formatter, "volume {name} in cluster {cluster} of {region}")
            }
        }
    }
}
