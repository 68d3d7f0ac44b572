//! Validates writes on the local view, without a quorum round trip (docs/design/raft-and-storage.md).
//!
//! `apply` does not repeat all validation, so the view that a write is validated on must contain every write that was
//! acknowledged before it began. The local view is used optimistically, and the command carries a [`Condition`] that
//! the leader checks. If the command is then committed, the view was current. An error or a no-op puts nothing into the
//! log and so proves nothing. In that case the caller validates again on a linearizable view.

use std::sync::Arc;
use std::time::Duration;

use berth_state::state::View;
use berth_types::core::id::Revision;
use openraft::ServerState;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::commits::Commits;
use crate::leadership::Metrics;
use crate::{ControllerId, OpenRaft};

/// The precondition under which a leader may accept a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Accept the command only in this Raft term. The command was validated against a state that included everything
    /// this term had committed when the write began.
    Term(u64),
    /// Accept the command only if this revision, on which it was validated, is still the newest committed one.
    Revision(Revision),
}

/// This controller's view of its own leadership. Clones share the state.
#[derive(Clone)]
pub(super) struct LeaderStatus {
    pub(super) id: ControllerId,
    pub(super) metrics: watch::Receiver<Metrics>,
    pub(super) commits: Commits,
    /// The leader accepts a write only if a quorum has acknowledged its leadership within this time. Without a quorum,
    /// the client would never learn the outcome of the write.
    pub(super) max_quorum_ack_age: Duration,
}

/// Guesses whether a follower's copy of the replicated state is up to date. A wrong guess costs a round trip. Clones
/// share their data.
#[derive(Clone)]
pub(super) struct FreshnessHeuristic {
    raft: OpenRaft,
    heartbeat: Duration,
    /// When the leader last rejected a command for having been validated against stale state.
    rejected: Arc<Mutex<Option<Instant>>>,
    /// When the leader was last known to have been heard from. Asking openraft costs two switches between threads.
    heard: Arc<Mutex<Option<Instant>>>,
}

/// A flag bit in the term field of a forwarded proposal. If it is set, the field holds a state revision instead of a
/// term. An older Berth release reads the value as a wrong term, and rejects the command.
const REVISION: u64 = 1 << 63;

// === impl Condition ===

impl Condition {
    pub(super) fn to_wire(self) -> u64 {
        match self {
            Self::Term(term) => term,
            Self::Revision(revision) => revision | REVISION,
        }
    }

    pub(super) fn from_wire(number: u64) -> Self {
        if number & REVISION == 0 { Self::Term(number) } else { Self::Revision(number & !REVISION) }
    }
}

// === impl LeaderStatus ===

impl LeaderStatus {
    /// Returns the current term if this controller is the leader.
    fn term(&self) -> Option<u64> {
        let metrics = self.metrics.borrow();
        (metrics.state == ServerState::Leader).then_some(metrics.current_term)
    }

    /// Returns the newest committed revision and the term. Returns `None` unless this controller is the leader, has
    /// committed an entry in its own term, and is in contact with a quorum.
    pub(super) fn committed(&self) -> Option<(Revision, u64)> {
        let silence = self.metrics.borrow().millis_since_quorum_ack;
        if silence.is_some_and(|silence| Duration::from_millis(silence) > self.max_quorum_ack_age) {
            return None;
        }
        let (term, committed) = (self.term()?, self.commits.committed()?);
        let is_own = committed.leader_id.term == term && committed.leader_id.node_id == self.id;
        is_own.then_some((committed.index, term))
    }

    /// Returns whether this controller, as the leader, may append a command with this condition now.
    pub(super) fn accepts(&self, condition: Condition) -> bool {
        match condition {
            Condition::Term(term) => self.term() == Some(term),
            Condition::Revision(seen) => self.committed().is_some_and(|(committed, _)| committed <= seen),
        }
    }
}

// === impl FreshnessHeuristic ===

impl FreshnessHeuristic {
    pub(super) fn new(raft: OpenRaft, heartbeat: Duration) -> Self {
        Self { raft, heartbeat, rejected: Arc::default(), heard: Arc::default() }
    }

    /// Returns whether the local state `view` is probably current: this follower has applied its whole log and has
    /// recently heard from the leader. Recent contact matters because a proposal to a failed leader has an unknown
    /// outcome, whereas a query can be retried.
    pub(super) async fn is_likely_current(&self, view: &View) -> bool {
        if self.rejected.lock().is_some_and(|at| at.elapsed() < self.heartbeat) {
            return false;
        }
        let is_quiet = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            let follows = metrics.state != ServerState::Leader && metrics.current_leader.is_some();
            follows && metrics.last_log_index <= Some(view.revision())
        };
        if !is_quiet {
            return false;
        }
        // openraft sends a heartbeat every 1.5 times the configured heartbeat interval.
        let recent = self.heartbeat * 2;
        let is_recent = || self.heard.lock().is_some_and(|at| at.elapsed() < recent);
        if !is_recent() {
            let asked = self.raft.with_raft_state(|state| state.vote_last_modified());
            if let Ok(Ok(heard)) = tokio::time::timeout(recent, asked).await {
                *self.heard.lock() = heard;
            }
        }
        is_recent()
    }

    /// Records that the leader rejected a command because it was validated against stale state. This means that other
    /// clients are writing, so the next writes validated against the local replica would fail too.
    pub(super) fn note_rejection(&self) {
        *self.rejected.lock() = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_round_trip_and_terms_are_encoded_unchanged() {
        for condition in [Condition::Term(7), Condition::Revision(0), Condition::Revision(7)] {
            assert_eq!(Condition::from_wire(condition.to_wire()), condition);
        }
        assert_eq!(Condition::Term(7).to_wire(), 7);
        assert_eq!(Condition::Revision(7).to_wire(), (1 << 63) + 7);
    }
}
