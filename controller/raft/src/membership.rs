//! Raft membership: bootstrapping a cluster, and adding, removing and listing controllers.
//!
//! A new controller first replicates the log as a learner, and becomes a voter once it has caught up, so a slow disk or
//! a wrong address never costs the cluster its quorum. A removed controller is first demoted to a learner, while it
//! still receives the log, and only then dropped. It thus learns of its removal and does not start elections against
//! the remaining members.
//!
//! Every operation here is idempotent. The leader makes the changes, one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_proto::peer::v1 as proto;
use berth_state::level;
use openraft::error::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError};
use openraft::{BasicNode, ChangeMembers, Membership, ServerState};
use tokio::time::Instant;
use tracing::{debug, info};

use crate::consensus::Consensus;
use crate::greeting::greet;
use crate::peers::request_for;
use crate::{ControllerId, LogId};

/// A member of the Raft cluster, as seen by the controller that lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: ControllerId,
    /// The address at which other controllers and clients reach the member, as `host:port`.
    pub address: String,
    /// Whether the member counts towards the quorum. If not, it is a learner.
    pub voter: bool,
    /// Whether the member is the Raft leader.
    pub leader: bool,
    /// The index of the newest log entry known to be on the member's disk. A follower knows only its own.
    pub log_index: Option<u64>,
    /// Whether the listing controller has recently heard from the member. A follower hears only from the leader.
    pub reachable: bool,
}

/// The reason why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader can change the membership.
    #[error("this controller is not the leader")]
    NotLeader,
    #[error("there is no controller {0}")]
    Unknown(ControllerId),
    /// Too few reachable voters would remain for a quorum.
    #[error("cannot remove controller {id}: {reason}")]
    NoMajority {
        /// The controller that was to be removed.
        id: ControllerId,
        /// Why the remaining voters would have no quorum.
        reason: String,
    },
    /// Another membership change is unfinished. The request may be retried.
    #[error("another membership change is in progress")]
    InProgress,
    /// The joining controller is still replicating the log. The request may be retried.
    #[error("controller {0} has not caught up with the log yet")]
    CatchingUp(ControllerId),
    #[error("no controller accepted the join request: {0}")]
    Rejected(String),
    /// The joining controller does not support the feature level of the log.
    #[error("the cluster's controllers run a newer version: upgrade this controller, then restart it")]
    TooOld,
    #[error("this controller is stopping")]
    Stopping,
}

type WriteError = RaftError<ControllerId, ClientWriteError<ControllerId, BasicNode>>;
type Members = Membership<ControllerId, BasicNode>;

/// The number of entries that a new controller may lag by when it becomes a voter. Replicating them takes milliseconds.
const CAUGHT_UP_WITHIN: u64 = 64;

/// How long to wait for a demoted controller to learn of its demotion before it is removed anyway.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The initial delay between attempts to join the cluster.
const JOIN_BACKOFF_BASE: Duration = Duration::from_millis(200);
const JOIN_BACKOFF_CAP: Duration = Duration::from_secs(5);

// === impl Member ===

impl From<Member> for berth_proto::admin::v1::Controller {
    fn from(member: Member) -> Self {
        Self {
            controller_id: member.id.to_string(),
            address: member.address,
            voter: member.voter,
            leader: member.leader,
            log_index: member.log_index,
            reachable: member.reachable,
            ..Self::default()
        }
    }
}

// === impl Consensus ===

impl Consensus {
    /// Makes this controller the first member of a new cluster. Does nothing if it is a member of one already.
    pub async fn bootstrap(&self) -> Result<(), MembershipError> {
        let initialized = self.raft().is_initialized().await.map_err(|_fatal| MembershipError::Stopping)?;
        if initialized {
            return Ok(());
        }
        let first = BTreeMap::from([(self.id(), BasicNode::new(self.address()))]);
        match self.raft().initialize(first).await {
            Ok(()) => {
                info!(controller_id = %self.id(), address = self.address(), "bootstrapped a new cluster");
                Ok(())
            }
            // The node was initialised concurrently, so a cluster exists either way.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error @ InitializeError::NotInMembers(_))) => {
                Err(MembershipError::Rejected(error.to_string()))
            }
            Err(RaftError::Fatal(_)) => Err(MembershipError::Stopping),
        }
    }

    /// Sends join requests to `seeds` until one succeeds. This controller's peer service must already be reachable.
    /// There is no timeout: the caller sets one if needed.
    pub async fn join(&self, seeds: &[String]) -> Vec<Member> {
        let mut backoff = Backoff::new(JOIN_BACKOFF_BASE, JOIN_BACKOFF_CAP, self.entropy().clone());
        loop {
            for seed in seeds {
                match self.request_join(seed).await {
                    Ok(members) => {
                        info!(controller_id = %self.id(), seed, members = members.len(), "joined the cluster");
                        return members;
                    }
                    Err(error) => info!(seed, %error, "waiting to join the cluster"),
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    pub(super) async fn request_join(&self, seed: &str) -> Result<Vec<Member>, MembershipError> {
        let (controller_id, address) = (self.id().get(), self.address().to_owned());
        let message = proto::JoinRequest {
            controller_id,
            address,
            level: level::SUPPORTED,
            former_id: self.former_id(),
        };
        // The request names no target controller id, because only the address of a seed controller is known.
        let call = self.peers().client(seed).join(message).await;
        let response = call.map_err(|status| MembershipError::Rejected(status.message().to_owned()))?;
        Ok(response.into_inner().members.into_iter().map(Member::from).collect())
    }

    /// Adds a controller to the cluster, or updates its address. Runs on the leader.
    pub(super) async fn admit(
        &self,
        (id, former_id): (ControllerId, ControllerId),
        address: &str,
        level: u32,
    ) -> Result<Vec<Member>, MembershipError> {
        let _alone = self.membership_lock().lock().await;
        if level < self.view().level() {
            return Err(MembershipError::TooOld);
        }
        if self.still_runs(former_id, id, address) {
            return Err(MembershipError::Rejected(format!(
                "its data is a copy of that of controller {former_id}, which still runs"
            )));
        }
        let place = BasicNode::new(address);
        let known = self.membership().get_node(&id).map(|known| known.addr.clone());
        match known {
            None if self.is_taken(id, address).await => {
                return Err(MembershipError::Rejected(format!("another controller runs at {address}")));
            }
            None => self.change(ChangeMembers::AddNodes(BTreeMap::from([(id, place)])), true).await?,
            Some(known) if known != address => {
                info!(controller_id = %id, from = known, to = address, "a controller's address has changed");
                self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, place)])), true).await?;
            }
            Some(_same) => {}
        }
        if !self.is_voter(id) {
            self.wait_until_caught_up(id).await?;
            let mut voters: BTreeSet<ControllerId> = self.membership().voter_ids().collect();
            let mut previous = self.previous_ids_at(id, address);
            // A snapshot that is restored as a new machine has both older data and another address.
            previous.extend(Some(former_id).filter(|former| *former != self.id()));
            let replaced: Vec<_> = previous.into_iter().filter(|one| voters.remove(one)).collect();
            voters.insert(id);
            // Add the new voter and remove the one it replaces in a single change, so that the dead controller never
            // increases the quorum size.
            self.change(ChangeMembers::ReplaceAllVoters(voters), false).await?;
            info!(controller_id = %id, address, ?replaced, "a controller was added");
            let former = self.previous_ids_at(id, address);
            if !former.is_empty() {
                self.change(ChangeMembers::RemoveNodes(former), false).await?;
            }
        }
        Ok(self.members())
    }

    /// Returns whether `id` must wait to replace `former`, whose data it had. Adding it beside that one would leave a dead
    /// voter when the original machine is turned off.
    fn still_runs(&self, former: ControllerId, id: ControllerId, address: &str) -> bool {
        let is_elsewhere = self.membership().get_node(&former).is_some_and(|place| place.addr != address);
        let responds = former == self.id() || self.is_reachable(former);
        former != id && !self.is_voter(id) && is_elsewhere && responds
    }

    /// Returns whether a member other than `id` responds at `address`, as it does if `id` runs on a copy of its machine.
    async fn is_taken(&self, id: ControllerId, address: &str) -> bool {
        if self.previous_ids_at(id, address).is_empty() {
            return false;
        }
        let heard = greet(self.peers(), &proto::GreetRequest::default(), [address.to_owned()].into()).await;
        heard.iter().any(|it| it.address == address && it.response.controller_id != id.get())
    }

    /// Forwards a join request to the leader.
    pub(super) async fn forward_join(
        &self,
        request: proto::JoinRequest,
    ) -> Result<proto::JoinResponse, tonic::Status> {
        let leader = self.leadership().borrow().leader.clone();
        let leader = leader.filter(|leader| leader.id != self.id());
        let leader = leader.ok_or_else(|| tonic::Status::unavailable("the cluster has no leader"))?;
        let call = self.peers().client(&leader.address).join(request_for(leader.id, request)).await;
        call.map(tonic::Response::into_inner)
    }

    /// Permanently removes a controller. Returns an error if the remaining voters could not form a quorum. The leader
    /// may remove itself, and another is then elected. Runs on the leader.
    pub async fn remove(&self, id: ControllerId) -> Result<(), MembershipError> {
        let _alone = self.membership_lock().lock().await;
        if !self.leadership().borrow().is_led_by(self.id()) {
            return Err(MembershipError::NotLeader);
        }
        if self.membership().get_node(&id).is_none() {
            return Err(MembershipError::Unknown(id));
        }
        let ids = BTreeSet::from([id]);
        if self.is_voter(id) {
            self.check_majority_without(id)?;
            // A leader removes itself in one step, because it could not perform a second step after losing its vote.
            let stays = id != self.id();
            self.change(ChangeMembers::RemoveVoters(ids.clone()), stays).await?;
        }
        if id != self.id() {
            self.wait_for_demotion(id).await;
            self.change(ChangeMembers::RemoveNodes(ids), false).await?;
        }
        info!(controller_id = %id, "a controller was removed");
        Ok(())
    }

    /// Returns the members of the Raft cluster.
    pub fn members(&self) -> Vec<Member> {
        self.versioned_members().1
    }

    /// Returns the members, and a version number that increases with each membership change. The number is 0 before the
    /// first membership exists.
    pub fn versioned_members(&self) -> (u64, Vec<Member>) {
        let metrics = self.raft().metrics().borrow().clone();
        let number = metrics.membership_config.log_id().map_or(0, |decided| decided.index + 1);
        let membership = metrics.membership_config.membership();
        // A joint configuration needs both quorums. A member that is not in both voter sets is leaving or still
        // joining, and is not reported as a voter.
        let majorities = membership.get_joint_config();
        let votes =
            |id: &ControllerId| !majorities.is_empty() && majorities.iter().all(|voters| voters.contains(id));
        let member = |(id, place): (&ControllerId, &BasicNode)| {
            let leader = metrics.current_leader == Some(*id) && !self.has_given_up_on(metrics.vote);
            let replicated =
                metrics.replication.as_ref().and_then(|targets| targets.get(id).copied().flatten());
            let own = (*id == self.id()).then_some(metrics.last_log_index).flatten();
            Member {
                id: *id,
                address: place.addr.clone(),
                voter: votes(id),
                leader,
                log_index: own.or_else(|| replicated.map(|log_id: LogId| log_id.index)),
                reachable: *id == self.id() || self.is_reachable(*id),
            }
        };
        (number, membership.nodes().map(member).collect())
    }

    /// Returns the members other than `id` that are registered at `address`. A controller that lost its disk rejoins
    /// with a new id. Its old id must be dead, because `id` now responds at that address.
    fn previous_ids_at(&self, id: ControllerId, address: &str) -> BTreeSet<ControllerId> {
        let membership = self.membership();
        let others = membership.nodes().filter(|(other, place)| **other != id && place.addr == address);
        others
            .filter(|(other, _place)| self.peers().address_of(**other, address) == address)
            .map(|(other, _)| *other)
            .collect()
    }

    /// Completes membership changes that a previous leader left in a joint configuration, which needs two quorums. Acts
    /// only on the leader.
    pub(super) async fn finish_changes(self) {
        let mut metrics = self.raft().server_metrics();
        let is_begun = |metrics: &crate::leadership::ServerMetrics| {
            metrics.state == ServerState::Leader
                && metrics.membership_config.membership().get_joint_config().len() > 1
        };
        // An error means that this controller is stopping.
        while metrics.wait_for(is_begun).await.is_ok() {
            // If this controller started the membership change, wait for the call that started it, which holds the lock
            // until the change is complete.
            let _alone = self.membership_lock().lock().await;
            if is_begun(&metrics.borrow()) {
                let finished = self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await;
                debug!(?finished, "finishing an interrupted membership change");
            }
            tokio::time::sleep(JOIN_BACKOFF_BASE).await;
        }
    }

    fn membership(&self) -> Members {
        self.raft().metrics().borrow().membership_config.membership().clone()
    }

    /// Returns whether a controller is a voter in the locally known membership.
    pub fn is_voter(&self, id: ControllerId) -> bool {
        self.membership().voter_ids().any(|voter| voter == id)
    }

    /// Returns an error unless a majority of the voters that remain without `id` is reachable.
    fn check_majority_without(&self, id: ControllerId) -> Result<(), MembershipError> {
        let rest: BTreeSet<ControllerId> =
            self.membership().voter_ids().filter(|voter| *voter != id).collect();
        let silent: Vec<String> = rest
            .iter()
            .filter(|voter| **voter != self.id() && !self.is_reachable(**voter))
            .map(ToString::to_string)
            .collect();
        let answering = rest.len() - silent.len();
        if rest.is_empty() {
            return Err(MembershipError::NoMajority { id, reason: "it is the only controller".to_owned() });
        }
        if answering * 2 <= rest.len() {
            let reason = format!(
                "quorum would be lost: of the {} others only {answering} are reachable; unreachable: {}",
                rest.len(),
                silent.join(", ")
            );
            return Err(MembershipError::NoMajority { id, reason });
        }
        Ok(())
    }

    async fn wait_until_caught_up(&self, id: ControllerId) -> Result<(), MembershipError> {
        let deadline = Instant::now() + self.config().join_timeout.get();
        self.wait_for_log(id, deadline, CAUGHT_UP_WITHIN).await.map_err(|()| MembershipError::CatchingUp(id))
    }

    async fn wait_for_demotion(&self, id: ControllerId) {
        let heard = self.wait_for_log(id, Instant::now() + DEMOTION_TIMEOUT, 0).await;
        debug!(controller_id = %id, heard = heard.is_ok(), "a controller is no longer a voter");
    }

    /// Waits until controller `id` has replicated the log to within `behind` entries of this controller's current last
    /// index.
    async fn wait_for_log(&self, id: ControllerId, deadline: Instant, behind: u64) -> Result<(), ()> {
        let mut metrics = self.raft().metrics();
        let target = metrics.borrow().last_log_index.unwrap_or(0).saturating_sub(behind);
        let reached = metrics.wait_for(|metrics| {
            let logs = metrics.replication.as_ref();
            // After losing leadership, this controller sees no replication progress, so stop waiting. The membership
            // change that follows returns the error.
            logs.is_none_or(|logs| logs.get(&id).copied().flatten().is_some_and(|log| log.index >= target))
        });
        let reached = tokio::time::timeout_at(deadline, reached).await;
        reached.map(|_metrics| ()).map_err(|_elapsed| ())
    }

    async fn change(
        &self,
        changes: ChangeMembers<ControllerId, BasicNode>,
        retain: bool,
    ) -> Result<(), MembershipError> {
        let changed = self.raft().change_membership(changes, retain).await;
        changed.map(|_written| ()).map_err(|error| membership_error(&error))
    }
}

fn membership_error(error: &WriteError) -> MembershipError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => MembershipError::NotLeader,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
            ChangeMembershipError::InProgress(_) => MembershipError::InProgress,
            ChangeMembershipError::EmptyMembership(_) | ChangeMembershipError::LearnerNotFound(_) => {
                MembershipError::Rejected(error.to_string())
            }
        },
        RaftError::Fatal(_) => MembershipError::Stopping,
    }
}

// === impl Member ===

impl From<proto::Member> for Member {
    fn from(member: proto::Member) -> Self {
        Self {
            id: member.controller_id.into(),
            address: member.address,
            voter: member.voter,
            leader: false,
            log_index: None,
            reachable: true,
        }
    }
}

impl From<Member> for proto::Member {
    fn from(member: Member) -> Self {
        Self { controller_id: member.id.get(), address: member.address, voter: member.voter }
    }
}
