//! Forwards proposals from a follower to the leader.
//!
//! An RPC costs more than the command in it, so proposals that arrive while calls are in flight are batched into the
//! next call, just as the leader batches them into one log entry.

use std::time::Duration;

use berth_proto::peer::v1::ProposeRequest;
use futures::FutureExt as _;
use tokio::sync::watch;
use tonic::{Code, Status};
use tracing::{debug, warn};

use crate::leadership::{Leader, Leadership};
use crate::limits::{FORWARD_COMMANDS, FORWARD_GRACE_PERIOD, FORWARDS_IN_FLIGHT};
use crate::network::{decode, encode};
use crate::peers::{Peers, had_no_effect};
use crate::proposal_queue::{
    BatchLimits, ProposalResult, Submission, Submissions, SubmitError, complete_each, envelopes, reject_all,
    run_batcher, terms,
};
use crate::stream_pool::LeaderStreams;
use crate::time::ClusterTime;
use crate::{ControllerId, OpenRaft};

/// Sends batches of proposals from this follower to the leader.
pub(super) struct Forwarder {
    pub(super) id: ControllerId,
    pub(super) raft: OpenRaft,
    pub(super) peers: Peers,
    pub(super) streams: LeaderStreams<ProposeRequest>,
    pub(super) leadership: watch::Receiver<Leadership>,
    /// The timeout of a call to the leader, after which the outcome of its commands is unknown.
    pub(super) timeout: Duration,
}

const CALLS: BatchLimits = BatchLimits { in_flight: FORWARDS_IN_FLIGHT, commands: FORWARD_COMMANDS };

// === impl Forwarder ===

impl Forwarder {
    /// Forwards submitted proposals until the last submitter is dropped.
    pub(super) async fn run(self, time: ClusterTime, submissions: Submissions) {
        run_batcher(submissions, CALLS, &time, |batch| self.forward(batch)).await;
    }

    async fn forward(&self, batch: Vec<Submission>) {
        let (leader, term) = {
            let leadership = self.leadership.borrow();
            (leadership.leader.clone(), leadership.term)
        };
        let Some(leader) = leader.filter(|leader| leader.id != self.id) else {
            return reject_all(batch, SubmitError::NotProposed);
        };
        let request = ProposeRequest { envelope: encode(&envelopes(&batch)), terms: terms(&batch) };
        match self.call_leader(&leader, term, request).await {
            Ok(responses) => complete_each(batch, responses),
            Err(rejection) => reject_all(batch, rejection),
        }
    }

    /// Sends proposals to the leader and waits for its response. Shortly after the leader is replaced or falls silent,
    /// it gives up with an unknown outcome.
    async fn call_leader(
        &self,
        leader: &Leader,
        term: u64,
        request: ProposeRequest,
    ) -> Result<Vec<ProposalResult>, SubmitError> {
        let call = self.streams.send(&self.peers, leader, request);
        let mut leadership = self.leadership.clone();
        let is_over = async {
            // An error means that this controller is stopping.
            let _ = leadership
                .wait_for(|leadership| leadership.term > term || !leadership.is_led_by(leader.id))
                .await;
            tokio::time::sleep(FORWARD_GRACE_PERIOD).await;
        };
        let response = tokio::select! {
            biased;
            // Not cancel-safe, which is fine: if the call is cancelled, its outcome is reported as unknown.
            response = tokio::time::timeout(self.timeout, call) => response,
            // Cancel-safe: this branch only waits for the term to end.
            () = is_over => return Err(SubmitError::Unknown),
        };
        let response = response
            .map_err(|_elapsed| SubmitError::Unknown)?
            .map_err(|status| submit_error(leader, &status))?;
        if let Ok(notice) = decode(&response.get_ref().commit_notice) {
            // One poll hands the notice to openraft. If it is rejected, the leader's next message has the same news.
            drop(self.raft.append_entries(notice).now_or_never());
        }
        decode(&response.get_ref().reply).map_err(|error| {
            warn!(leader = %leader.id, %error, "cannot decode the leader's response to proposals");
            SubmitError::Unknown
        })
    }
}

fn submit_error(leader: &Leader, status: &Status) -> SubmitError {
    debug!(leader = %leader.id, %status, "the leader did not accept proposals");
    match status.code() {
        _ if !had_no_effect(status) => SubmitError::Unknown,
        Code::ResourceExhausted => SubmitError::Overloaded,
        _ => SubmitError::NotProposed,
    }
}
