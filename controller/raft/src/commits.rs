//! Tracks the durable commit index, and decides when followers are notified of it.
//!
//! openraft counts a leader's entries before they are synced ([`crate::overlap`]), so its own commit index may briefly
//! be ahead of the disks. The index in this module covers only synced entries, and followers are never sent a higher
//! index.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::{ControllerId, LogId, TypeConfig, Vote};

/// The durable commit index, and how urgently followers need to be notified of it. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct Commits {
    committed: watch::Sender<Option<LogId>>,
    demand: watch::Sender<Demand>,
}

/// Two log indexes that the leader watches while it delays notifying a follower of a commit. The delay ends when either
/// index advances.
#[derive(Clone, Copy, Default)]
struct Demand {
    /// The newest entry that this controller appended as the leader.
    appended: u64,
    /// The index of the newest log entry whose commit a request on a follower is waiting for.
    awaited: u64,
}

/// How long the leader delays notifying a follower of a commit, so that the next log entry can carry the notice. There
/// is no delay if a request waits for the commit.
const NOTICE_DELAY: Duration = Duration::from_millis(1);

// === impl Commits ===

impl Commits {
    /// Returns the newest entry that was committed since this controller started.
    pub(super) fn committed(&self) -> Option<LogId> {
        *self.committed.borrow()
    }

    /// Records that the entry `log_id` is synced on a quorum.
    pub(super) fn commit(&self, log_id: LogId) {
        self.committed.send_replace(Some(log_id));
    }

    /// Returns the message with which `leader` announces the newest commit, if that entry is its own. Raft tolerates late
    /// and repeated messages, so it may reach a follower by any way.
    pub(super) fn notice(&self, leader: ControllerId) -> Option<AppendEntriesRequest<TypeConfig>> {
        let committed = self.committed().filter(|it| it.leader_id.node_id == leader)?;
        Some(AppendEntriesRequest {
            vote: Vote::new_committed(committed.leader_id.term, leader),
            prev_log_id: Some(committed),
            entries: Vec::new(),
            leader_commit: Some(committed),
        })
    }

    /// Records that the leader's log ends at `index`.
    pub(super) fn append(&self, index: u64) {
        self.demand.send_modify(|demand| demand.appended = index);
    }

    /// Records that a request on a follower waits for the entry at `index`, so that its commit notice is not delayed.
    pub(super) fn expedite(&self, index: u64) {
        self.demand.send_if_modified(|demand| {
            let is_newer = index > demand.awaited;
            demand.awaited = demand.awaited.max(index);
            is_newer
        });
    }

    /// Waits until the leader identified by `vote` may announce the commit of entry `commit` to a follower. An entry
    /// from an earlier leader needs no wait, because it was committed before this term.
    pub(super) async fn permit(&self, vote: &Vote, commit: Option<LogId>) {
        if commit.is_some_and(|commit| commit.leader_id == vote.leader_id) {
            // `wait_for` cannot fail while `self` holds the sender.
            let _ = self.committed.subscribe().wait_for(|committed| *committed >= commit).await;
        }
    }

    /// Returns whether a separate commit notification to a follower can be skipped, because a new entry is about to
    /// carry the commit index. The follower has the log up to `matched`, and knows that `announced` is committed.
    pub(super) async fn is_notice_redundant(&self, matched: Option<LogId>, announced: Option<LogId>) -> bool {
        let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
        let (matched, announced, mut demand) = (index(matched), index(announced), self.demand.subscribe());
        let due = demand.wait_for(|demand| demand.appended > matched || demand.awaited > announced);
        matches!(tokio::time::timeout(NOTICE_DELAY, due).await, Ok(Ok(demand)) if demand.appended > matched)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use openraft::CommittedLeaderId;

    use super::*;

    fn log_id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(CommittedLeaderId::new(term, 1.into()), index))
    }

    #[tokio::test]
    async fn a_commit_is_not_announced_before_the_leader_has_synced_it() {
        let (commits, vote) = (Commits::default(), Vote::new_committed(2, 1.into()));
        let is_permitted = |commit| commits.permit(&vote, commit).now_or_never().is_some();
        assert!(is_permitted(None) && is_permitted(log_id(1, 7)) && !is_permitted(log_id(2, 8)));
        commits.commit(log_id(2, 8).unwrap());
        assert!(is_permitted(log_id(2, 8)) && !is_permitted(log_id(2, 9)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_notice_waits_for_the_next_entry_unless_a_request_waits_for_it() {
        let commits = Commits::default();
        let notice = || commits.is_notice_redundant(log_id(1, 5), log_id(1, 4));
        commits.append(5);
        assert_eq!(notice().now_or_never(), None);
        assert!(!notice().await, "it is sent after the delay");
        commits.expedite(5);
        assert_eq!(notice().now_or_never(), Some(false));
        commits.append(6);
        assert_eq!(notice().now_or_never(), Some(true));
    }
}
