//! The limits and timeouts of consensus, each with what happens when it is reached.

use std::time::Duration;

/// The memory for caching the newest Raft log entries. Older entries are read from disk.
pub const LOG_TAIL_BYTES: usize = 16 << 20;

/// The default amount of Raft log data that triggers a snapshot, regardless of the number of entries. A restarting
/// controller replays up to this much, which takes about a second. sled needs twice this amount of disk space.
pub const LOG_MIB_BEFORE_SNAPSHOT: u64 = 128;

/// After a snapshot, part of the log is retained for lagging followers: 1/4 of the size that triggers a snapshot. Older
/// entries are purged, and a follower that needs them gets the snapshot.
pub const LOG_PART_BEHIND_SNAPSHOT: u64 = 4;

/// The number of sled keys that are deleted in one batch after Raft log entries are purged. A concurrent write waits a
/// few milliseconds for the batch.
pub const LOG_SWEEP_KEYS: usize = 512;

/// The maximum size of the log entries in one replication message, not counting the first entry. Sending this much
/// takes 40 ms at 100 Mbit/s, well within a heartbeat.
pub const APPEND_BYTES: usize = 1 << 19;

/// The size of the chunks in which a snapshot is sent to another controller.
pub const SNAPSHOT_CHUNK_BYTES: usize = 4 << 20;

/// The maximum size of a message between controllers. The largest messages are a snapshot chunk, and log entries of up
/// to [`APPEND_BYTES`] plus one entry of up to [`PROPOSAL_BYTES`].
pub const PEER_MESSAGE_BYTES: usize = 8 << 20;

/// The maximum size of an encoded command. A larger one is rejected before it is proposed. Source: swarmkit's limit on
/// a proposal, 1.5 MiB.
pub const PROPOSAL_BYTES: usize = 3 << 19;

/// The maximum total size of the commands that are batched into one log entry. A larger command gets a separate entry.
pub const ENTRY_BYTES: usize = 1 << 18;

/// The maximum number of commands that are batched into one log entry.
pub const ENTRY_COMMANDS: usize = 512;

/// The maximum number of log entries that the leader has passed to openraft but not yet applied. Only one message to a
/// follower is in flight at a time, so one entry in transit and one queued keep the follower busy. A higher limit would
/// only make the batches smaller.
pub const ENTRIES_IN_FLIGHT: usize = 2;

/// How long a follower waits for the response to a forwarded command after the leader's term has ended. Most former
/// leaders are unreachable or reply at once that nothing was proposed, and either result is definite. Without a
/// response, the outcome is unknown.
pub const FORWARD_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// The maximum number of commands that are forwarded to the leader in one call. Their replies, which may each list
/// hundreds of rejected tasks, must fit into one message.
pub const FORWARD_COMMANDS: usize = 64;

/// The maximum number of concurrent calls that forward commands to the leader. Further commands are batched for the
/// next call.
pub const FORWARDS_IN_FLIGHT: usize = 4;

/// The maximum number of pending proposals on one controller, including forwarded ones. Further proposals are rejected
/// as overloaded.
pub const PROPOSALS_IN_FLIGHT: usize = 8_192;

/// How many batches of state changes a subscriber within the controller may fall behind. Beyond that, it must re-read
/// the whole cluster state.
pub const CHANGE_RING: usize = 4_096;

/// The number of recent versions of the cluster state that are retained for building the responses to writes in flight.
/// If the version that a write produced has been evicted, its response shows a later state.
pub const RECORDED_VIEWS: usize = 32;

/// The maximum number of controller addresses with cached connections. Beyond it, the cache is cleared and connections
/// are reopened on demand.
pub const PEER_ADDRESSES: usize = 64;

/// The maximum number of linearizable reads that wait for a read index on one controller. Further reads are rejected as
/// overloaded.
pub const READS_IN_FLIGHT: usize = 16_384;
