//! Lets an AppendEntries call outlive openraft's timeout.
//!
//! openraft times out a call with entries after one heartbeat interval, and then resends it from the start. Entries
//! that take longer, such as large ones over a slow link or to a slow disk, would never arrive. So a call that times
//! out is retained, and when openraft retries the same entries, it gets that call's response.

use std::time::Duration;

use berth_proto::peer::v1::RaftMessage;
use futures::future::BoxFuture;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::{ControllerId, LogId, TypeConfig, Vote};

/// An AppendEntries call that timed out but is still in flight.
pub(super) struct Pending {
    entries: Entries,
    since: Instant,
    call: Call,
}

/// The leader's vote and the range of entries in an AppendEntries request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entries {
    vote: Vote,
    before: Option<LogId>,
    last: LogId,
}

/// The future of an AppendEntries response. The call continues without being polled, because the connection drives it.
pub(super) type Call = BoxFuture<'static, Result<Response<RaftMessage>, Status>>;

/// The age after which a pending call is considered lost, and is resent.
const MAX_PENDING_AGE: Duration = Duration::from_secs(10);

// === impl Entries ===

impl Entries {
    /// Returns the vote and the entry range of a request, or `None` for a heartbeat.
    pub(super) fn of(request: &AppendEntriesRequest<TypeConfig>) -> Option<Self> {
        let last = request.entries.last()?.log_id;
        Some(Self { vote: request.vote, before: request.prev_log_id, last })
    }

    /// Converts the response to the original request into a response to the retried request, `requested`. If the retry
    /// has more entries than the original, success becomes partial success.
    pub(super) fn adapt_response(
        &self,
        answer: AppendEntriesResponse<ControllerId>,
        requested: &Self,
    ) -> AppendEntriesResponse<ControllerId> {
        match answer {
            AppendEntriesResponse::Success if self.last != requested.last => {
                AppendEntriesResponse::PartialSuccess(Some(self.last))
            }
            answer => answer,
        }
    }
}

// === impl Pending ===

impl Pending {
    pub(super) fn new(entries: Entries, call: Call) -> Self {
        Self { entries, since: Instant::now(), call }
    }

    /// Returns the range of entries that the pending call carries.
    pub(super) fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Returns whether the response to this pending call can also answer the new request, `requested`. It can if the
    /// new request comes from the same leader and has the same entries, possibly followed by more.
    pub(super) fn can_satisfy(&self, requested: &Entries) -> bool {
        let (vote, before, last) = (self.entries.vote, self.entries.before, self.entries.last);
        let begins_alike = vote == requested.vote && before == requested.before;
        begins_alike && last.index <= requested.last.index && self.since.elapsed() < MAX_PENDING_AGE
    }

    /// Waits up to `limit` for the response. Returns `None` on timeout.
    pub(super) async fn wait_for_response(
        &mut self,
        limit: Duration,
    ) -> Option<Result<Response<RaftMessage>, Status>> {
        tokio::time::timeout(limit, &mut self.call).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::*;
    use crate::Entry;

    fn log_id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, ControllerId::from(1)), index)
    }

    fn asked(term: u64, before: u64, last: u64) -> Entries {
        let entries =
            (before + 1..=last).map(|index| Entry { log_id: log_id(index), payload: EntryPayload::Blank });
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, ControllerId::from(1)),
            prev_log_id: Some(log_id(before)),
            entries: entries.collect(),
            leader_commit: None,
        };
        Entries::of(&request).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_pending_call_serves_retries_with_the_same_or_more_entries() {
        let pending = Pending::new(asked(1, 3, 5), Box::pin(std::future::pending()));
        assert!(pending.can_satisfy(&asked(1, 3, 5)) && pending.can_satisfy(&asked(1, 3, 9)));
        assert!(!pending.can_satisfy(&asked(1, 3, 4)), "entries may have been replaced");
        assert!(!pending.can_satisfy(&asked(1, 2, 5)) && !pending.can_satisfy(&asked(2, 3, 5)));
        tokio::time::advance(MAX_PENDING_AGE).await;
        assert!(!pending.can_satisfy(&asked(1, 3, 5)), "it is as good as lost");
    }

    #[test]
    fn a_response_never_acknowledges_more_than_was_sent() {
        let sent = asked(1, 3, 5);
        let response = |requested| sent.adapt_response(AppendEntriesResponse::Success, &requested);
        assert_eq!(response(asked(1, 3, 5)), AppendEntriesResponse::Success);
        assert_eq!(response(asked(1, 3, 9)), AppendEntriesResponse::PartialSuccess(Some(log_id(5))));
        let conflict = sent.adapt_response(AppendEntriesResponse::Conflict, &asked(1, 3, 9));
        assert_eq!(conflict, AppendEntriesResponse::Conflict);
    }
}
