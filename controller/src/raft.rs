//! Consensus: how the controllers agree on one order of commands, and what of it is kept on disk.
//!
//! # What do we store?
//!
//! The state itself lives in memory. It is the result of applying the log, so what has to survive is the log, what
//! this controller promised about it, and now and then a snapshot that lets the log be cut short.
//!
//! | What | Where | Why it must survive | When it is flushed |
//! |---|---|---|---|
//! | **log entries** | sled, tree `log` | An entry that this controller acknowledged counts towards the majority that committed it. Losing one can lose a write that a client was told about. | before a follower acknowledges the entry, and before the leader commits it ([`overlap`]); entries that arrive during one flush share the next |
//! | **vote** | sled, tree `state` | Voting twice in one term makes two leaders. | before the vote is answered |
//! | **cut** (last purged entry) | sled, tree `state` | Without it a log that begins late looks like a log with a hole. | before the first entry is deleted |
//! | **committed** (a hint) | sled, tree `state` | It need not: after a start the leader tells it again. With it a restarted controller replays the log before it serves. | never on its own, along with the next flush |
//! | what sled may lack of all this | the file `journal` beside sled's | What was flushed last is only there. | at every flush; see [`log_store`] |
//! | **snapshots** | files in `snapshots/` | The entries that a snapshot stands for are deleted. | synced and renamed before openraft hears of it |
//! | **controller id** | sled, tree `identity` | The others know this controller's promises by it. | before the first start goes on |
//! | how far the log came | the file `synced` | Bytes that went bad look like an end. See [`log_store`]. | within a second |
//! | whose data it is, who the others are | the file `standing.json` | For the moment before consensus, see [`entrance`]. | when it changes |
//!
//! The rest is derived or can be asked for again: the membership is in the log and in snapshots, the leases of
//! instances are in the leader's memory only ("liveness never enters the log").
//!
//! # What "flushed" means
//!
//! A flush is one write to the journal and one `fdatasync` of it. It happens in one place, the [log writer](log_store),
//! which owns every write and answers in the order of arrival. sled gets each change too, and is synced when the journal is
//! full ([`disk::Disk::sync`]): its own `flush()` survives a killed process but not a lost machine, so an `fdatasync` of its
//! `db` file follows. After a failed flush nobody knows what is on the device, so nothing is ever acknowledged again:
//! openraft stops, and with it the process.
//!
//! Two habits keep sled within its bounds. Values stay small, because sled puts a page of more than 128 KiB into a
//! file of its own which it never syncs: entries are cut into [parts](log_store). And only the log, the vote and the
//! id are in sled at all; snapshots are files, see [`snapshot_store`].
//!
//! # Who does what
//!
//! [`consensus::Consensus`] is the handle that the rest of the controller holds. Writes come in through
//! [`crate::proposer::Proposer`] and nowhere else, and go through [`submit`], which puts what arrives together into
//! one log entry. Entries are applied by the [`state_machine`], which publishes views and changes to
//! [`crate::feed::Feed`]. [`read_index`] makes reads linearizable and [`basis`] writes, [`membership`] changes who takes part,
//! [`network`] and [`service`] are the two ends of the wire between controllers.
//!
//! The index of a log entry is the **revision** of the state it leads to. An entry may hold several commands: all of
//! them have its revision, and no view is ever published between two of them.

#![allow(clippy::result_large_err, reason = "openraft's own error types are large, and rare")]

mod basis;
mod commits;
mod compaction;
mod comparison;
pub mod config;
pub mod consensus;
mod digests;
pub mod directory;
mod disk;
mod entrance;
mod forward;
mod full_disk;
mod greeting;
mod identity;
mod keys;
pub mod leadership;
mod level;
mod log_store;
pub mod membership;
mod memory;
mod metrics;
mod network;
mod overlap;
mod peers;
mod progress;
mod proposal;
mod read_index;
mod salvage;
pub mod service;
pub mod sessions;
mod snapshot_store;
mod standing;
mod start_error;
mod state_machine;
mod storage_error;
mod submit;
#[cfg(test)]
pub(crate) mod tests;
mod time;
mod vote_store;

pub use basis::Condition;
pub use config::Config;
pub use consensus::{Consensus, Origin, Storage};
pub use disk::DiskError;
pub use identity::ControllerId;
pub use leadership::{Leader, Leadership};
pub use memory::MemoryDisk;
pub use salvage::{Salvage, SalvageError};
pub use snapshot_store::{FormatError, SnapshotError};
pub use start_error::StartError;

pub(crate) use peers::PeerClient;
pub(crate) use submit::{Answer, Refusal};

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
);

/// An entry of the log.
type Entry = openraft::Entry<TypeConfig>;
type LogId = openraft::LogId<ControllerId>;
type Vote = openraft::Vote<ControllerId>;
type SnapshotMeta = openraft::SnapshotMeta<ControllerId, openraft::BasicNode>;
type Snapshot = openraft::Snapshot<TypeConfig>;
type StorageError = openraft::StorageError<ControllerId>;
type StoredMembership = openraft::StoredMembership<ControllerId, openraft::BasicNode>;
type OpenRaft = openraft::Raft<TypeConfig>;

/// Any bytes as the journal of the log. Asked by a target of `fuzz/`.
#[cfg(fuzzing)]
pub fn fuzz(bytes: &[u8], generation: u64) {
    log_store::fuzz(bytes, generation);
}
