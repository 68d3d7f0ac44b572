//! Forwards proposals from a follower to the leader.
//!
//! An RPC costs more than the command in it, so proposals that arrive while calls are in flight are batched into the
//! next call, just as the leader batches them into one log entry.

use std::time::Duration;

use berth_proto::peer::v1::ProposeRequest;
use tokio::sync::watch;
use tonic::{Code, Status};
use tracing::{debug, warn};

use super::ControllerId;
use super::leadership::{Leader, Leadership};
use super::network::{decode, encode};
use super::peers::{Peers, is_certainly_undone, request_for};
use super::submit::{
    Answer, Bounds, Refusal, Submission, Submissions, answer_each, envelopes, pump, refuse_all, terms,
};
use super::time::ClusterTime;
use crate::limits::{FORWARD_COMMANDS, FORWARDS_IN_FLIGHT, LAST_WORD};

/// Sends batches of proposals from this follower to the leader.
pub(super) struct Forwarder {
    pub(super) id: ControllerId,
    pub(super) peers: Peers,
    pub(super) leadership: watch::Receiver<Leadership>,
    /// The timeout of a call to the leader, after which the outcome of its commands is unknown.
    pub(super) timeout: Duration,
}

const CALLS: Bounds = Bounds { in_flight: FORWARDS_IN_FLIGHT, commands: FORWARD_COMMANDS };

// === impl Forwarder ===

impl Forwarder {
    /// Forwards submitted proposals until the last submitter is dropped.
    pub(super) async fn run(self, time: ClusterTime, submissions: Submissions) {
        pump(submissions, CALLS, &time, |batch| self.forward(batch)).await;
    }

    async fn forward(&self, batch: Vec<Submission>) {
        let (leader, term) = {
            let leadership = self.leadership.borrow();
            (leadership.leader.clone(), leadership.term)
        };
        let Some(leader) = leader.filter(|leader| leader.id != self.id) else {
            return refuse_all(batch, Refusal::NotProposed);
        };
        let request = ProposeRequest { envelope: encode(&envelopes(&batch)), terms: terms(&batch) };
        match self.ask(&leader, term, request).await {
            Ok(answers) => answer_each(batch, answers),
            Err(refusal) => refuse_all(batch, refusal),
        }
    }

    /// Sends proposals to the leader and waits for its response. Shortly after the leader's term ends, it gives up with
    /// an unknown outcome.
    async fn ask(&self, leader: &Leader, term: u64, request: ProposeRequest) -> Result<Vec<Answer>, Refusal> {
        let mut client = self.peers.client(&leader.address);
        let request = request_for(leader.id, request);
        let mut leadership = self.leadership.clone();
        let is_over = async {
            // An error means that this controller is stopping.
            let _ = leadership.wait_for(|leadership| leadership.term > term).await;
            tokio::time::sleep(LAST_WORD).await;
        };
        let answer = tokio::select! {
            biased;
            // Not cancel-safe, which is fine: if the call is cancelled, its outcome is reported as unknown.
            answer = tokio::time::timeout(self.timeout, client.propose(request)) => answer,
            // Cancel-safe: this branch only waits for the term to end.
            () = is_over => return Err(Refusal::Unknown),
        };
        let answer =
            answer.map_err(|_elapsed| Refusal::Unknown)?.map_err(|status| refusal(leader, &status))?;
        decode(&answer.get_ref().reply).map_err(|error| {
            warn!(leader = %leader.id, %error, "cannot decode the leader's response to proposals");
            Refusal::Unknown
        })
    }
}

fn refusal(leader: &Leader, status: &Status) -> Refusal {
    debug!(leader = %leader.id, %status, "the leader did not accept proposals");
    match status.code() {
        _ if !is_certainly_undone(status) => Refusal::Unknown,
        Code::ResourceExhausted => Refusal::Overloaded,
        _ => Refusal::NotProposed,
    }
}
