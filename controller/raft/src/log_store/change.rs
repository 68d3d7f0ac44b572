//! The changes that openraft makes to the on-disk log, and how they are applied to sled.

use serde::{Deserialize, Serialize};

use super::entry_format::{self, Encoded};
use crate::disk::DiskError;
use crate::vote_store::VoteStore;
use crate::{LogId, Vote};

/// A change to the log or the vote. Changes are idempotent, so the journal can replay them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Change {
    /// Appends entries to the log.
    Append {
        entries: Vec<Encoded>,
        /// The sequence number of this write, for [`super::tail::Tail::written`].
        #[serde(skip)]
        write: u64,
    },
    /// Deletes all entries from index `since` on.
    Truncate { since: u64 },
    /// Marks all entries up to and including `upto` as purged, so that they may be deleted.
    Purge { upto: LogId },
    /// Stores this controller's vote.
    Vote(Vote),
}

// === impl Change ===

impl Change {
    /// Returns the approximate size of the change on disk.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Append { entries, .. } => {
                let bytes: usize = entries.iter().map(|entry| entry.bytes.len()).sum();
                u64::try_from(bytes).unwrap_or(u64::MAX / 2)
            }
            Self::Truncate { .. } | Self::Purge { .. } | Self::Vote(_) => 0,
        }
    }

    /// Applies the change to sled. It is not durable there until the next sync.
    pub(super) fn apply(&self, log: &sled::Tree, votes: &VoteStore) -> Result<(), DiskError> {
        match self {
            Self::Append { entries, .. } => entries
                .iter()
                .try_for_each(|entry| entry_format::insert(log, entry).map_err(DiskError::write)),
            Self::Truncate { since } => entry_format::remove_from(log, *since),
            Self::Purge { upto } => votes.put_last_purged(upto).map_err(DiskError::write),
            Self::Vote(vote) => votes.put_vote(vote).map_err(DiskError::write),
        }
    }
}
