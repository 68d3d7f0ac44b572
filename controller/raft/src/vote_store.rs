//! Stores this controller's Raft vote and the position where its log begins.
//!
//! Only the log writer writes here, so that votes and entries reach the disk in the order in which openraft produced
//! them. See the [parent module](crate).

use berth_types::core::messagepack;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::disk::{Disk, DiskError};
use crate::{LogId, Vote};

/// The sled tree that holds the Raft vote, the committed and purged log ids, and the journal generation.
#[derive(Clone)]
pub(super) struct VoteStore(sled::Tree);

const TREE: &str = "state";
const VOTE: &[u8] = b"vote";
const COMMITTED: &[u8] = b"committed";
const LAST_PURGED: &[u8] = b"cut";
const GENERATION: &[u8] = b"journal";

// === impl VoteStore ===

impl VoteStore {
    pub(super) fn open(disk: &Disk) -> Result<Self, DiskError> {
        disk.tree(TREE).map(Self)
    }

    /// Returns the latest stored vote.
    pub(super) fn vote(&self) -> Result<Option<Vote>, DiskError> {
        self.get(VOTE, "vote")
    }

    /// Returns the id of the last entry known to be committed. It may lag behind the true commit index, but is never
    /// ahead.
    pub(super) fn committed(&self) -> Result<Option<LogId>, DiskError> {
        self.get(COMMITTED, "committed entry")
    }

    /// Returns the id of the last purged log entry.
    pub(super) fn last_purged(&self) -> Result<Option<LogId>, DiskError> {
        self.get(LAST_PURGED, "purged entry")
    }

    /// Replaces the stored Raft vote. As with `put_committed` and `put_last_purged`, the change is not durable until the next
    /// sync.
    pub(super) fn put_vote(&self, vote: &Vote) -> sled::Result<()> {
        self.put(VOTE, vote)
    }

    /// Replaces the id of the last committed entry.
    pub(super) fn put_committed(&self, committed: Option<&LogId>) -> sled::Result<()> {
        match committed {
            Some(committed) => self.put(COMMITTED, committed),
            None => self.0.remove(COMMITTED).map(|_before| ()),
        }
    }

    /// Replaces the id of the last purged entry.
    pub(super) fn put_last_purged(&self, cut: &LogId) -> sled::Result<()> {
        self.put(LAST_PURGED, cut)
    }

    /// Returns the current generation number of the [journal](crate::log_store), which holds the Raft log changes that
    /// sled may not have synced.
    pub(super) fn generation(&self) -> Result<u64, DiskError> {
        Ok(self.get(GENERATION, "generation of the journal")?.unwrap_or_default())
    }

    /// Increments the journal generation and returns the new number. After the next sync, sled has all changes of the
    /// previous generation.
    pub(super) fn next_generation(&self) -> Result<u64, DiskError> {
        let next = self.generation()? + 1;
        self.put(GENERATION, &next).map_err(DiskError::write)?;
        Ok(next)
    }

    fn get<T: DeserializeOwned>(&self, key: &[u8], what: &'static str) -> Result<Option<T>, DiskError> {
        let Some(bytes) = self.0.get(key).map_err(DiskError::read)? else { return Ok(None) };
        messagepack::from_slice(&bytes).map(Some).map_err(|_malformed| DiskError::Malformed { what })
    }

    fn put<T: Serialize>(&self, key: &[u8], value: &T) -> sled::Result<()> {
        let bytes = messagepack::to_vec(value);
        self.0.insert(key, bytes).map(|_before| ())
    }
}
