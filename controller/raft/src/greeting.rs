//! The `Greet` RPC, with which a controller announces its address and learns what the other controllers know about it.
//! It is sent at startup, and while any member is unreachable.
//!
//! Addresses are stored in the Raft log, and changing the log needs a quorum. If all hosts restart with new addresses,
//! no quorum can form. So the address in a `Greet` request is trusted, and the RPC is also sent to the seed addresses
//! from the flags, wherever they currently point.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_proto::peer::v1::{GreetRequest, GreetResponse};
use berth_state::level;
use futures::future::join_all;
use openraft::ServerState;
use tracing::debug;

use crate::ControllerId;
use crate::consensus::Consensus;
use crate::membership::MembershipError;
use crate::peers::Peers;

/// Another controller's response to a `Greet` call.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct GreetingReply {
    /// The address that the `Greet` RPC was sent to.
    pub(super) address: String,
    pub(super) response: GreetResponse,
}

/// The cluster was recovered from another controller's data, so this controller's data is obsolete.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster was recovered from the data of the controller at {leader}; this controller rejoins when it \
     is restarted"
)]
pub(super) struct Superseded {
    leader: String,
}

/// The timeout of a `Greet` call to another controller, which takes three round trips on a new connection. An address
/// without a listener fails immediately.
pub(super) const GREET_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of the `Greet` RPC that a controller sends before it bootstraps a cluster. If the other hosts drop
/// packets, the first start of a cluster is delayed by this long.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);

/// The initial delay between attempts to find the other controllers.
const BACKOFF_BASE: Duration = Duration::from_millis(200);
const BACKOFF_CAP: Duration = Duration::from_secs(1);

/// The interval at which unresponsive Raft members are sent a `Greet` request while the cluster has a leader.
const UNREACHABLE_GREET_INTERVAL: Duration = Duration::from_secs(10);

/// Sends a `Greet` RPC to the controllers at `addresses`, and to any leader that they name. Returns the responses.
pub(super) async fn greet(
    peers: &Peers,
    request: &GreetRequest,
    addresses: BTreeSet<String>,
) -> Vec<GreetingReply> {
    greet_within(GREET_TIMEOUT, peers, request, addresses).await
}

/// Looks for other controllers like `greet`, but with a longer timeout. A bootstrapping controller creates a new
/// cluster if it finds none, so it must not mistake a slow controller for an absent one.
pub(super) async fn greet_before_bootstrap(
    peers: &Peers,
    request: &GreetRequest,
    addresses: BTreeSet<String>,
) -> Vec<GreetingReply> {
    greet_within(BOOTSTRAP_TIMEOUT, peers, request, addresses).await
}

async fn greet_within(
    timeout: Duration,
    peers: &Peers,
    request: &GreetRequest,
    addresses: BTreeSet<String>,
) -> Vec<GreetingReply> {
    let mut heard = greet_each(timeout, peers, request, &addresses).await;
    let leaders = heard.iter().map(|one| one.response.leader_address.clone());
    let unheard = leaders.filter(|leader| !leader.is_empty() && !addresses.contains(leader)).collect();
    heard.extend(greet_each(timeout, peers, request, &unheard).await);
    heard
}

async fn greet_each(
    timeout: Duration,
    peers: &Peers,
    request: &GreetRequest,
    addresses: &BTreeSet<String>,
) -> Vec<GreetingReply> {
    let greetings = addresses.iter().map(async |address| {
        let mut client = peers.client(address);
        let answered = tokio::time::timeout(timeout, client.greet(request.clone())).await;
        let response = answered.ok()?.ok()?.into_inner();
        (response.controller_id != request.controller_id)
            .then(|| GreetingReply { address: address.clone(), response })
    });
    join_all(greetings).await.into_iter().flatten().collect()
}

/// Returns the response of the leader with the highest generation (number of cluster recoveries). Leaders below
/// `generation` are ignored.
pub(super) fn newest_leader(heard: &[GreetingReply], generation: u64) -> Option<&GreetingReply> {
    let leads = |one: &&GreetingReply| {
        one.response.leader_id == one.response.controller_id && one.response.generation >= generation
    };
    heard.iter().filter(leads).max_by_key(|one| one.response.generation)
}

// === impl Consensus ===

impl Consensus {
    /// Builds the response to another controller's greeting, and records the sender's address if it is a member.
    pub(super) fn respond_to_greeting(&self, request: &GreetRequest, copying: Vec<String>) -> GreetResponse {
        let id = ControllerId::from(request.controller_id);
        let metrics = self.raft().metrics().borrow().clone();
        let takes_part = metrics.membership_config.membership().get_node(&id).is_some();
        if takes_part && request.generation == self.generation() {
            self.peers().record_address(id, &request.address);
        }
        let leadership = self.leadership().borrow().clone();
        // A leader without contact to a quorum may have been replaced long ago, so it does not report itself as the
        // leader.
        let leader = leadership.leader.filter(|leader| leader.id != self.id() || leadership.is_leader);
        let replicated = metrics.replication.filter(|_| metrics.state == ServerState::Leader);
        GreetResponse {
            controller_id: self.id().get(),
            generation: self.generation(),
            leader_id: leader.as_ref().map_or(0, |leader| leader.id.get()),
            leader_address: leader
                .map(|leader| self.peers().address_of(leader.id, &leader.address))
                .unwrap_or_default(),
            takes_part,
            acknowledged: replicated.and_then(|logs| logs.get(&id).copied().flatten()).map(|log| log.index),
            level: level::SUPPORTED,
            copying,
            revision: self.view().revision(),
            addresses: self.directory().borrow().to_vec(),
            has_cluster: metrics.membership_config.membership().nodes().next().is_some(),
            host_clock_ms: Some(self.bounded_clock().host().unix_ms()),
            has_clock_jumped: self.bounded_clock().jump_ms().is_some(),
            version: crate::digests::version(),
            digests: self.comparison().digests.own(),
            release: berth_process::version::NUMBER.to_owned(),
            commit: berth_process::version::commit().to_owned(),
        }
    }

    /// Builds this controller's greeting: its id, address and generation (number of cluster recoveries).
    pub(super) fn greeting(&self) -> GreetRequest {
        GreetRequest {
            controller_id: self.id().get(),
            address: self.address().to_owned(),
            generation: self.generation(),
        }
    }

    /// Maintains contact with the other controllers. It announces this controller's address if they have an outdated
    /// one, and searches for them while there is no leader. Returns an error if the cluster was recovered without this
    /// controller.
    pub(super) async fn maintain_peer_contact(self) -> Result<(), Superseded> {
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
            let is_settled = leader.is_some() && self.is_address_current();
            if let Some(leader) = leader.filter(|_| !is_settled) {
                let told: Result<(), MembershipError> = if leader.id == self.id() {
                    self.admit((self.id(), self.id()), self.address(), level::SUPPORTED).await.map(drop)
                } else {
                    let address = self.peers().address_of(leader.id, &leader.address);
                    self.request_join(&address).await.map(drop)
                };
                debug!(now = self.address(), ?told, "announcing a changed address to the other controllers");
            }
            self.greet_unreachable().await?;
            let pause = if is_settled { UNREACHABLE_GREET_INTERVAL } else { backoff.next_delay() };
            if is_settled {
                backoff.reset();
            }
            // Cancel-safe; an error means that this controller is stopping.
            if let Ok(Err(_ended)) = tokio::time::timeout(pause, leadership.changed()).await {
                return Ok(());
            }
        }
    }

    /// Returns whether the Raft membership has this controller's current address.
    fn is_address_current(&self) -> bool {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow();
        let known = metrics.membership_config.membership().get_node(&self.id());
        known.is_some_and(|known| known.addr == self.address())
    }

    /// Sends the `Greet` RPC, which announces this controller's address, to unreachable Raft members. While there is no
    /// leader, also sends it to the seed addresses.
    async fn greet_unreachable(&self) -> Result<(), Superseded> {
        let silent = self.members().into_iter().filter(|member| !member.reachable);
        let mut addresses: BTreeSet<String> = silent.map(|member| member.address).collect();
        if self.leadership().borrow().leader.is_none() {
            addresses.extend(self.seeds().iter().cloned());
        }
        addresses.remove(self.address());
        let heard = greet(self.peers(), &self.greeting(), addresses).await;
        for one in heard.iter().filter(|one| one.response.generation == self.generation()) {
            self.peers().record_address(one.response.controller_id.into(), &one.address);
        }
        match newest_leader(&heard, self.generation() + 1) {
            Some(leader) if leader.response.takes_part => self.set_generation(leader.response.generation),
            Some(leader) => return Err(Superseded { leader: leader.address.clone() }),
            None => {}
        }
        Ok(())
    }
}
