//! Raft consensus: how the controllers agree on one order of commands, and which data they store on disk.
//!
//! # Stored data
//!
//! The state itself lives in memory and is the result of applying the log. The durable data is therefore the log, this
//! controller's vote, and a periodic snapshot that allows the log to be compacted.
//!
//! | Data | Location | Why it must be durable | When it is flushed |
//! |---|---|---|---|
//! | **log entries** | sled, tree `log` | An entry that this controller acknowledged counts towards the quorum that committed it. Losing one can lose an acknowledged write. | before a follower acknowledges the entry, and before the leader commits it ([`overlap`]); entries that arrive during one flush share the next |
//! | **vote** | sled, tree `state` | Voting twice in one term can elect two leaders. | before the response to the vote request |
//! | **cut** (last purged entry) | sled, tree `state` | Without it, a compacted log looks like a log with a gap. | before the first entry is deleted |
//! | **committed** (a hint) | sled, tree `state` | It need not be: the leader resends it after a restart. It lets a restarted controller replay the log before it serves requests. | only along with the next flush |
//! | changes that sled has not synced yet | the file `journal`, next to sled's files | The most recently flushed changes are durable only there. | at every flush; see [`log_store`] |
//! | **snapshots** | files in `snapshots/` | The entries that a snapshot covers are deleted. | synced and renamed before openraft is notified |
//! | **controller id** | sled, tree `identity` | Other controllers attribute this controller's votes and acknowledgements to it. | before the first startup continues |
//! | the synced end of the log | the file `synced` | Corrupt bytes look like the end of the log. See [`log_store`]. | within a second |
//! | the data's owner, and the other controllers | the file `standing.json` | The startup check needs them before Raft runs, see [`startup_check`]. | when it changes |
//!
//! Everything else is derived or can be requested again: the membership is in the log and in snapshots, and the leases
//! of container instances are only in the leader's memory ("liveness never enters the log").
//!
//! # What "flushed" means
//!
//! A flush is one write to the journal and one `fdatasync` of it. Only the [log writer](log_store) flushes. It performs
//! every write and acknowledges writes in order of arrival. Each change also goes to sled, which is synced when the
//! journal is full ([`disk::Disk::sync`]). sled's own `flush()` survives a killed process but not a machine crash, so
//! an `fdatasync` of its `db` file follows. After a failed flush the contents of the device are unknown, so nothing is
//! acknowledged any more: openraft stops, and the process exits.
//!
//! Two rules keep sled within its limits. Values stay small, because sled stores a page of more than 128 KiB in a
//! separate file that it never syncs, so entries are split into [parts](log_store). And sled holds only the log, the
//! vote and the id; snapshots are files, see [`snapshot_store`].
//!
//! # Modules
//!
//! [`consensus::Consensus`] is the handle that the rest of the controller holds. All writes enter through
//! [`crate::proposer::Proposer`] and go through [`proposal_queue`], which batches concurrent commands into one log entry. The
//! [`state_machine`] applies entries, and publishes views and changes to [`crate::feed::Feed`]. [`read_index`] makes
//! reads linearizable, and [`write_condition`] does so for writes. [`membership`] adds and removes controllers. [`network`] and
//! [`service`] are the client and the server side of the RPCs between controllers.
//!
//! The index of a log entry is the **revision** of the state that results from it. An entry may hold several commands.
//! They all have its revision, and no view is published between two of them.
#![forbid(unsafe_code)]
#![allow(clippy::result_large_err, reason = "openraft's own error types are large, and rare")]

pub mod client_connection;
mod commits;
mod compaction;
mod comparison;
pub mod config;
pub mod consensus;
mod digests;
mod disk;
pub mod disk_space;
mod election;
mod feature_level;
pub mod feed;
mod forward;
mod full_disk;
mod greeting;
pub mod history;
mod identity;
pub mod keyring;
mod keys;
pub mod leadership;
pub mod limits;
mod log_store;
pub mod membership;
mod membership_file;
mod memory;
mod metrics;
mod network;
mod overlap;
pub mod peer_addresses;
mod peers;
mod progress;
mod proposal;
mod proposal_queue;
pub mod proposer;
mod read_index;
mod recovery;
mod runtime;
pub mod service;
pub mod sessions;
pub mod set_aside;
mod snapshot_store;
mod start_error;
mod startup_check;
mod state_machine;
mod storage_error;
mod stream_pool;
#[cfg(test)]
mod tests;
mod time;
pub mod unavailable;
mod vote_store;
mod write_condition;

pub use config::Config;
pub use consensus::{ClusterOptions, Consensus, Storage};
pub use disk::DiskError;
pub use identity::ControllerId;
pub use leadership::{Leader, Leadership};
pub use membership_file::stored_addresses;
pub use memory::MemoryDisk;
pub use recovery::{RecoveryError, RecoverySource};
pub use snapshot_store::{FormatError, SnapshotError};
pub use start_error::StartError;
pub use write_condition::Condition;

pub use peers::PeerClient;
pub(crate) use proposal_queue::{ProposalResult, SubmitError};

use proposal::{Proposal, Replies};
use snapshot_store::SnapshotIo;

openraft::declare_raft_types!(
    /// The types that openraft is instantiated with.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Replies,
        NodeId = ControllerId,
        Node = openraft::BasicNode,
        SnapshotData = SnapshotIo,
        AsyncRuntime = runtime::Runtime,
);

/// A Raft log entry.
type Entry = openraft::Entry<TypeConfig>;
type LogId = openraft::LogId<ControllerId>;
type Vote = openraft::Vote<ControllerId>;
type SnapshotMeta = openraft::SnapshotMeta<ControllerId, openraft::BasicNode>;
type Snapshot = openraft::Snapshot<TypeConfig>;
type StorageError = openraft::StorageError<ControllerId>;
type StoredMembership = openraft::StoredMembership<ControllerId, openraft::BasicNode>;
type OpenRaft = openraft::Raft<TypeConfig>;

/// Reads arbitrary bytes as the journal of the Raft log. A fuzz target in `tests/fuzz/` calls this.
#[cfg(fuzzing)]
pub fn fuzz(bytes: &[u8], generation: u64) {
    log_store::fuzz(bytes, generation);
}

// For `tests/harness.rs`, which the controller's tests include too.
#[cfg(test)]
extern crate self as berth_raft;
