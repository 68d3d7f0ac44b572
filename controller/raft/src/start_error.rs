//! The errors that prevent Raft from starting.

use std::path::PathBuf;

use crate::disk::DiskError;
use crate::recovery::RecoveryError;
use crate::snapshot_store::SnapshotError;

/// The reason why Raft failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("invalid Raft configuration: {}", .0.join("; "))]
    Config(Vec<String>),
    #[error("cannot use the log")]
    Disk(#[from] DiskError),
    #[error("cannot use the snapshots")]
    Snapshots(#[from] SnapshotError),
    /// The log starts after the end of the newest readable snapshot, so this controller has lost the entries between
    /// them.
    #[error("the log begins after entry {cut}, but the newest readable snapshot ends at {snapshot:?}")]
    MissingEntries {
        /// The index of the newest purged entry.
        cut: u64,
        /// The last index that the newest readable snapshot covers, if there is a snapshot.
        snapshot: Option<u64>,
    },
    /// The data is corrupt, and there is no other controller to replicate it from.
    #[error(
        "the data in {} is damaged; use --recover, which first says what it would drop, or \
         move its directory `raft` away and use --restore FILE to restore a backup",
        path.display()
    )]
    Corrupt {
        /// The data directory.
        path: PathBuf,
        /// The error that revealed the corruption.
        #[source]
        source: Box<Self>,
    },
    /// The data directory belongs to another cluster than the identity file.
    #[error(
        "the data in {} belongs to cluster {found}, but the identity file belongs to cluster {expected}: \
         use the matching --identity file or another --data-dir",
        path.display()
    )]
    WrongCluster {
        /// The data directory.
        path: PathBuf,
        /// The cluster id in the data directory.
        found: String,
        /// The cluster id in the identity file.
        expected: String,
    },
    #[error("cannot quarantine the data in {}", path.display())]
    Quarantine {
        /// The data directory.
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// Recovering the cluster with `--recover` or `--restore` failed.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error("this controller is stopping")]
    Stopping,
    /// openraft failed to start.
    #[error("consensus cannot start: {0}")]
    Raft(String),
}

// === impl StartError ===

impl StartError {
    /// Returns whether the error means corrupt or lost data, which other controllers may still have.
    pub(super) fn is_corruption(&self) -> bool {
        match self {
            Self::Disk(error) => error.is_corruption(),
            Self::MissingEntries { .. } => true,
            _ => false,
        }
    }
}
