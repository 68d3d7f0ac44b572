//! The payload of a Raft log entry, and the replies from applying it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use berth_state::command::Reply;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The commands of one log entry, each an encoded envelope. The proposer encodes them once, and each controller decodes
/// them once to apply them. In between they are opaque bytes.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Proposal {
    envelopes: Arc<[Bytes]>,
    #[serde(skip)]
    accepted: Accepted,
}

/// A shared flag that is set when the leader appends a proposal to its log. It exists only in memory, not on disk or on
/// the wire. The proposer uses it to decide whether a failed proposal is safe to retry.
#[derive(Clone, Default)]
pub(crate) struct Accepted(Arc<AtomicBool>);

/// The results of the commands of one log entry, in order. Empty for an entry without commands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Replies(pub(crate) Vec<Reply>);

// === impl Proposal ===

impl Proposal {
    pub(crate) fn new(envelopes: impl Into<Arc<[Bytes]>>) -> Self {
        Self { envelopes: envelopes.into(), accepted: Accepted::default() }
    }

    /// Returns the encoded command envelopes.
    pub(crate) fn envelopes(&self) -> &[Bytes] {
        &self.envelopes
    }

    /// Returns the flag that shows whether this proposal has been appended to the log.
    pub(crate) fn accepted(&self) -> Accepted {
        self.accepted.clone()
    }

    /// Marks the proposal as appended to the log. From then on, only applying the log reveals its outcome.
    pub(crate) fn accept(&self) {
        self.accepted.0.store(true, Ordering::SeqCst);
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes: usize = self.envelopes.iter().map(Bytes::len).sum();
        write!(f, "Proposal({} commands, {bytes} bytes)", self.envelopes.len())
    }
}

// === impl Accepted ===

impl Accepted {
    /// Returns whether the proposal may already be in a controller's log.
    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}
