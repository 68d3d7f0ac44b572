//! Controllers that say where they are and hear what the others know of them: before one takes part again, and while it
//! cannot reach everybody.
//!
//! Addresses stand in the log, and the log needs a majority to change. When all hosts come back with other addresses nobody
//! finds one. So who greets is believed where it is, and who is named in flags is greeted at the address that it has now.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_model::level;
use berth_process::backoff::Backoff;
use berth_proto::peer::v1::{GreetRequest, GreetResponse};
use futures::future::join_all;
use openraft::ServerState;
use tracing::debug;

use super::ControllerId;
use super::consensus::Consensus;
use super::membership::MembershipError;
use super::peers::Peers;

/// What a controller that was greeted said.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Heard {
    /// Where it was greeted.
    pub(super) address: String,
    pub(super) answer: GreetResponse,
}

/// Its cluster was begun again from what another controller had, and goes on without this one's data.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster was recovered from the data of the controller at {leader}; this controller rejoins when it \
     is restarted"
)]
pub(super) struct Superseded {
    leader: String,
}

/// How long a controller may take to answer. Where nothing listens the refusal comes at once.
const PATIENCE: Duration = Duration::from_secs(1);
/// The same before a bootstrap. It delays the first start of a cluster whose other hosts drop packets.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);

/// Between two attempts to find the others.
const BACKOFF_BASE: Duration = Duration::from_millis(200);
const BACKOFF_CAP: Duration = Duration::from_secs(1);

/// How often those are greeted who do not answer, while there is a leader.
const SILENT_PERIOD: Duration = Duration::from_secs(10);

/// Greets whoever is at these addresses, and the leader that they name.
pub(super) async fn greet(peers: &Peers, request: &GreetRequest, addresses: BTreeSet<String>) -> Vec<Heard> {
    greet_within(PATIENCE, peers, request, addresses).await
}

/// The same for a controller that creates a new cluster if it finds none. It must not take a slow controller for an absent one.
pub(super) async fn greet_before_bootstrap(
    peers: &Peers,
    request: &GreetRequest,
    addresses: BTreeSet<String>,
) -> Vec<Heard> {
    greet_within(BOOTSTRAP_TIMEOUT, peers, request, addresses).await
}

async fn greet_within(
    timeout: Duration,
    peers: &Peers,
    request: &GreetRequest,
    addresses: BTreeSet<String>,
) -> Vec<Heard> {
    let mut heard = greet_each(timeout, peers, request, &addresses).await;
    let leaders = heard.iter().map(|one| one.answer.leader_address.clone());
    let unheard = leaders.filter(|leader| !leader.is_empty() && !addresses.contains(leader)).collect();
    heard.extend(greet_each(timeout, peers, request, &unheard).await);
    heard
}

async fn greet_each(
    timeout: Duration,
    peers: &Peers,
    request: &GreetRequest,
    addresses: &BTreeSet<String>,
) -> Vec<Heard> {
    let greetings = addresses.iter().map(async |address| {
        let mut client = peers.client(address);
        let answered = tokio::time::timeout(timeout, client.greet(request.clone())).await;
        let answer = answered.ok()?.ok()?.into_inner();
        (answer.controller_id != request.controller_id).then(|| Heard { address: address.clone(), answer })
    });
    join_all(greetings).await.into_iter().flatten().collect()
}

/// The leader whose word counts for a controller of this generation: that of the newest one.
pub(super) fn leading(heard: &[Heard], generation: u64) -> Option<&Heard> {
    let leads = |one: &&Heard| {
        one.answer.leader_id == one.answer.controller_id && one.answer.generation >= generation
    };
    heard.iter().filter(leads).max_by_key(|one| one.answer.generation)
}

// === impl Consensus ===

impl Consensus {
    /// What this controller says to one that greets it.
    pub(super) fn greeted(&self, request: &GreetRequest) -> GreetResponse {
        let id = ControllerId::from(request.controller_id);
        let metrics = self.raft().metrics().borrow().clone();
        let takes_part = metrics.membership_config.membership().get_node(&id).is_some();
        if takes_part && request.generation == self.generation() {
            self.peers().found(id, &request.address);
        }
        let leadership = self.leadership().borrow().clone();
        // One that a majority does not hear may have been succeeded long ago.
        let leader = leadership.leader.filter(|leader| leader.id != self.id() || leadership.is_leader);
        let replicated = metrics.replication.filter(|_| metrics.state == ServerState::Leader);
        GreetResponse {
            controller_id: self.id().get(),
            generation: self.generation(),
            leader_id: leader.as_ref().map_or(0, |leader| leader.id.get()),
            leader_address: leader
                .map(|leader| self.peers().place(leader.id, &leader.address))
                .unwrap_or_default(),
            takes_part,
            acknowledged: replicated.and_then(|logs| logs.get(&id).copied().flatten()).map(|log| log.index),
            level: level::KNOWN,
            has_cluster: metrics.membership_config.membership().nodes().next().is_some(),
            host_clock_ms: Some(self.bounded().host().unix_ms()),
            has_clock_jumped: self.bounded().jump_ms().is_some(),
            version: super::digests::version(),
            digests: self.findings().digests.own(),
        }
    }

    /// What this controller says of itself.
    pub(super) fn greeting(&self) -> GreetRequest {
        GreetRequest {
            controller_id: self.id().get(),
            address: self.address().to_owned(),
            generation: self.generation(),
        }
    }

    /// Stays in touch with the others: tells them where this controller is when they know another address, looks for them
    /// while nobody leads, and finds out when the cluster went on without it.
    pub(super) async fn keep_in_touch(self) -> Result<(), Superseded> {
        let mut backoff = Backoff::new(BACKOFF_BASE, BACKOFF_CAP, self.entropy().clone());
        let mut metrics = self.raft().metrics();
        let mut leadership = self.leadership();
        loop {
            // An error means that this controller is stopping.
            let takes_part =
                metrics.wait_for(|now| now.membership_config.membership().get_node(&self.id()).is_some());
            if takes_part.await.is_err() {
                return Ok(());
            }
            let leader = leadership.borrow_and_update().leader.clone();
            let is_settled = leader.is_some() && self.is_known_here();
            if let Some(leader) = leader.filter(|_| !is_settled) {
                let told: Result<(), MembershipError> = if leader.id == self.id() {
                    self.admit(self.id(), self.address(), level::KNOWN).await.map(drop)
                } else {
                    let address = self.peers().place(leader.id, &leader.address);
                    self.ask_to_join(&address).await.map(drop)
                };
                debug!(now = self.address(), ?told, "announcing a changed address to the other controllers");
            }
            self.look_for_silent().await?;
            let pause = if is_settled { SILENT_PERIOD } else { backoff.next_delay() };
            if is_settled {
                backoff.reset();
            }
            // Cancel-safe; an error means that this controller is stopping.
            if let Ok(Err(_ended)) = tokio::time::timeout(pause, leadership.changed()).await {
                return Ok(());
            }
        }
    }

    /// Whether the others know where this controller is.
    fn is_known_here(&self) -> bool {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow();
        let known = metrics.membership_config.membership().get_node(&self.id());
        known.is_some_and(|known| known.addr == self.address())
    }

    /// Greets the members that do not answer, and who was named in flags while nobody leads.
    async fn look_for_silent(&self) -> Result<(), Superseded> {
        let silent = self.members().into_iter().filter(|member| !member.reachable);
        let mut addresses: BTreeSet<String> = silent.map(|member| member.address).collect();
        if self.leadership().borrow().leader.is_none() {
            addresses.extend(self.seeds().iter().cloned());
        }
        addresses.remove(self.address());
        let heard = greet(self.peers(), &self.greeting(), addresses).await;
        for one in heard.iter().filter(|one| one.answer.generation == self.generation()) {
            self.peers().found(one.answer.controller_id.into(), &one.address);
        }
        match leading(&heard, self.generation() + 1) {
            Some(leader) if leader.answer.takes_part => self.set_generation(leader.answer.generation),
            Some(leader) => return Err(Superseded { leader: leader.address.clone() }),
            None => {}
        }
        Ok(())
    }
}
