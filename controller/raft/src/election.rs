//! Decides when this controller stands for election (docs/design/raft-and-storage.md). openraft's own timer runs only
//! for a single voter.
//!
//! How long a silent leader is waited for depends on what its port says. Before an election, a quorum must agree that
//! the leader is silent (the pre-vote of section 9.6 of Ongaro's Raft thesis). So a controller that was paused or cut
//! off does not depose a working leader. None of this affects Raft's safety: an election is safe at any time.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_proto::peer::v1::RaftMessage;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::{BasicNode, Membership, ServerState};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Code;

use crate::network::{decode, encode};
use crate::peers::{Peers, request_for};
use crate::{Config, ControllerId, LogId, OpenRaft, Vote};

/// The task that starts this controller's elections.
pub(super) struct ElectionTimer {
    pub(super) id: ControllerId,
    pub(super) raft: OpenRaft,
    pub(super) peers: Peers,
    pub(super) config: Config,
    pub(super) entropy: Entropy,
    /// The vote of a leader that this controller has given up on. openraft follows it until the next election.
    pub(super) silent_leader: watch::Sender<Option<Vote>>,
}

/// The question whether a controller would vote for the sender.
#[derive(Serialize, Deserialize)]
pub(super) struct PreVote {
    last_log: Option<LogId>,
    /// How long the receiver must have heard from no leader or candidate.
    silence: Duration,
}

/// The vote that a controller follows, and when it last heard from that vote's leader or candidate.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Contact {
    vote: Vote,
    at: Instant,
}

type Members = Membership<ControllerId, BasicNode>;

/// Starts an election at once if this controller is the only voter.
pub(super) async fn elect_if_alone(raft: &OpenRaft) {
    let voters =
        raft.with_raft_state(|state| state.membership_state.effective().membership().voter_ids().count());
    // Both calls fail only if Raft has stopped.
    if voters.await.is_ok_and(|voters| voters == 1) {
        drop(raft.trigger().elect().await);
    }
}

// === impl ElectionTimer ===

impl ElectionTimer {
    /// Runs until it is cancelled.
    pub(super) async fn run(self) {
        let lease = self.config.leader_lease();
        loop {
            let contact = Contact::of(&self.raft).await;
            let server = self.raft.server_metrics().borrow().clone();
            let members = server.membership_config.membership();
            self.raft.runtime_config().elect(members.voter_ids().count() == 1);
            let may_stand = server.state != ServerState::Leader
                && members.voter_ids().count() > 1
                && members.voter_ids().any(|id| id == self.id);
            match contact.filter(|_| may_stand) {
                Some(contact) if contact.at.elapsed() < lease => sleep_until(contact.at + lease).await,
                Some(contact) => {
                    self.campaign(contact, members).await;
                    self.silent_leader.send_replace(None);
                }
                None => sleep(lease).await,
            }
        }
    }

    /// Stands for election once a quorum agrees. Returns early if a leader or a candidate is heard.
    async fn campaign(&self, contact: Contact, members: &Members) {
        let (lease, heartbeat) = (self.config.leader_lease(), self.config.heartbeat.get());
        // If this controller was stalled, the leader's messages may be unread. So that time does not count.
        let began = Instant::now();
        let given_up_at = began + (self.config.stalled_leader_timeout() - lease);
        let silence = self.required_silence(contact.vote, members).await;
        let agreement = async {
            sleep_until(began + (silence - lease)).await;
            self.await_quorum(contact.vote, members, silence, given_up_at).await;
        };
        let is_silent = async || Contact::of(&self.raft).await == Some(contact);
        let heard = async {
            while is_silent().await {
                self.silent_leader.send_replace((Instant::now() >= given_up_at).then_some(contact.vote));
                sleep(heartbeat / 2).await;
            }
        };
        tokio::select! {
            biased;
            // Cancel-safe: it only watches.
            () = heard => return,
            // Cancel-safe: a pre-vote changes nothing.
            () = agreement => {}
        }
        if is_silent().await {
            tracing::info!(silent_for = ?contact.at.elapsed(), "standing for election");
            // This fails only if Raft has stopped.
            drop(self.raft.trigger().elect().await);
        }
    }

    /// Returns how long the leader or candidate of `vote` must have been silent before an election.
    async fn required_silence(&self, vote: Vote, members: &Members) -> Duration {
        let (lease, id) = (self.config.leader_lease(), vote.leader_id.node_id);
        let Some(leader) = members.get_node(&id).filter(|_| vote.committed) else {
            return self.config.candidate_timeout(&self.entropy);
        };
        let unanswered = self.config.silent_leader_timeout();
        match timeout(unanswered - lease, self.peers.probe(id, &leader.addr)).await {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => lease,
            Ok(Ok(())) => self.config.stalled_leader_timeout(),
            Ok(Err(_)) | Err(_) => unanswered,
        }
    }

    /// Waits until a quorum would vote for this controller. Each voter is asked again and again, independently of the
    /// others, so that a dead one delays nothing. Only its latest response counts.
    async fn await_quorum(&self, vote: Vote, members: &Members, silence: Duration, given_up_at: Instant) {
        let ask = |id: ControllerId, delay: Duration| async move {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            // An older release cannot be asked, so its consent is assumed after the longest timeout.
            let is_granted =
                self.ask(id, members, silence).await.unwrap_or_else(|| Instant::now() >= given_up_at);
            if is_granted && vote.committed && vote.leader_id.node_id == id {
                // The leader is reachable again, so its next heartbeat is probably on the way.
                sleep(self.config.silent_leader_timeout()).await;
            }
            (id, is_granted)
        };
        let others: Vec<ControllerId> = members.voter_ids().filter(|id| *id != self.id).collect();
        let mut calls: FuturesUnordered<_> = others.into_iter().map(|id| ask(id, Duration::ZERO)).collect();
        let (mut granted, heartbeat) = (BTreeSet::from([self.id]), self.config.heartbeat.get());
        while let Some((id, is_granted)) = calls.next().await {
            granted.remove(&id);
            granted.extend(is_granted.then_some(id));
            if members.get_joint_config().iter().all(|all| all.intersection(&granted).count() * 2 > all.len())
            {
                return;
            }
            calls.push(ask(id, if Instant::now() < given_up_at { heartbeat / 10 } else { heartbeat }));
        }
    }

    /// Returns whether controller `id` would vote for this one, or `None` if it does not know the question.
    async fn ask(&self, id: ControllerId, members: &Members, silence: Duration) -> Option<bool> {
        let address = members.get_node(&id).map_or("", |member| &member.addr);
        let mut client = self.peers.client(&self.peers.address_of(id, address));
        let payload = encode(&PreVote { last_log: self.raft.data_metrics().borrow().last_log, silence });
        let call = client.pre_vote(request_for(id, RaftMessage { payload }));
        match timeout(self.config.stalled_leader_timeout(), call).await {
            Ok(Ok(response)) => {
                self.peers.record_success(id);
                return Some(decode(&response.get_ref().payload).unwrap_or(false));
            }
            Ok(Err(status)) if status.code() == Code::Unimplemented => return None,
            Ok(Err(status)) => self.peers.record_failure(id, &status),
            Err(elapsed) => self.peers.record_failure(id, &elapsed),
        }
        Some(false)
    }
}

// === impl PreVote ===

impl PreVote {
    pub(super) async fn is_granted_by(&self, raft: &OpenRaft) -> bool {
        let heard = Contact::of(raft).await.map_or(Duration::MAX, |contact| contact.at.elapsed());
        let metrics = raft.data_metrics().borrow().clone();
        // A leader hears from no other leader, so it consents only if it has lost its quorum.
        let silence = metrics.millis_since_quorum_ack.map_or(heard, Duration::from_millis);
        // openraft rejects a real vote during its lease, which a controller with other settings may not have waited for.
        let lease = Duration::from_millis(raft.config().election_timeout_max);
        silence >= self.silence && silence > lease && self.last_log >= metrics.last_log
    }
}

// === impl Contact ===

impl Contact {
    /// Returns `None` if the controller has never voted, or Raft has stopped.
    async fn of(raft: &OpenRaft) -> Option<Self> {
        let read = raft
            .with_raft_state(|state| Some(Self { vote: *state.vote_ref(), at: state.vote_last_modified()? }));
        read.await.ok().flatten()
    }
}
