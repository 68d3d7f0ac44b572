//! Why consensus does not start.

use std::path::PathBuf;

use super::disk::DiskError;
use super::salvage::SalvageError;
use super::snapshot_store::SnapshotError;

/// Why consensus did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration contradicts itself.
    #[error("invalid Raft configuration: {}", .0.join("; "))]
    Config(Vec<String>),
    /// The log cannot be used.
    #[error("cannot use the log")]
    Disk(#[from] DiskError),
    /// The snapshots cannot be used.
    #[error("cannot use the snapshots")]
    Snapshots(#[from] SnapshotError),
    /// The log begins after the newest snapshot that can be read: what is between them is lost here.
    #[error("the log begins after entry {cut}, but the newest readable snapshot ends at {snapshot:?}")]
    Lost {
        /// The newest purged entry.
        cut: u64,
        /// The newest entry in a snapshot.
        snapshot: Option<u64>,
    },
    /// Bytes are not what they were, and there is nobody who has them.
    #[error(
        "the data in {} is damaged; use --recover to recover the cluster from the readable data, or \
         --restore FILE to restore a backup",
        path.display()
    )]
    Damaged {
        /// The data directory.
        path: PathBuf,
        /// What is wrong.
        #[source]
        source: Box<Self>,
    },
    /// It is the data of another cluster.
    #[error(
        "the data in {} belongs to cluster {found}, but the identity file belongs to cluster {expected}: \
         use the matching --identity file or another --data-dir",
        path.display()
    )]
    Foreign {
        /// The data directory.
        path: PathBuf,
        /// Whose data it is.
        found: String,
        /// Whose keys were given.
        expected: String,
    },
    /// Data that is not used any more cannot be moved.
    #[error("cannot quarantine the data in {}", path.display())]
    SetAside {
        /// The data directory.
        path: PathBuf,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// The cluster cannot begin again.
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    /// The process ends.
    #[error("this controller is stopping")]
    Stopping,
    /// openraft does not start.
    #[error("consensus cannot start: {0}")]
    Raft(String),
}

// === impl StartError ===

impl StartError {
    /// Whether bytes are not what they were: others may have them still.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            Self::Disk(error) => error.is_damage(),
            Self::Lost { .. } => true,
            _ => false,
        }
    }
}
