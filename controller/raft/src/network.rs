//! openraft's network layer: sends its messages to the other controllers.
//!
//! A message is MessagePack inside an RPC of the `Peers` service, and always has a deadline. If a controller is
//! unreachable or rejects a call, retries back off, but never for so long that it would start an election against the
//! leader.

mod heartbeats;
mod pending;

use std::collections::BTreeMap;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_proto::peer::v1::RaftMessage;
use berth_types::core::messagepack::{self, Malformed};
use bytes::Bytes;
use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::commits::Commits;
use crate::peers::{PeerClient, Peers, request_for};
use crate::stream_pool::StreamPool;
use crate::{ControllerId, LogId, SnapshotMeta, TypeConfig, Vote};
use heartbeats::Heartbeats;
use pending::{Call, Entries, Pending};

/// The factory from which openraft gets a `Connection` to each other controller.
pub(super) struct Network {
    id: ControllerId,
    peers: Peers,
    entropy: Entropy,
    commits: Commits,
    stream_pools: BTreeMap<ControllerId, StreamPool<RaftMessage>>,
}

/// A connection to one controller.
pub(super) struct Connection {
    id: ControllerId,
    target: ControllerId,
    /// The target's address in the Raft membership.
    membership_address: String,
    peers: Peers,
    entropy: Entropy,
    commits: Commits,
    stream_pool: StreamPool<RaftMessage>,
    /// The commit index in the last message that was sent to the target.
    announced: Option<LogId>,
    /// Whether the last message carried entries and was accepted. Never true on a connection that only confirms
    /// leadership for reads.
    has_replicated: bool,
    /// A timed-out AppendEntries call that is still in flight. The lock exists only because openraft shares connections
    /// between threads, and is never contended.
    pending: Mutex<Option<Pending>>,
    heartbeats: Mutex<Heartbeats>,
    /// Whether nothing has been sent yet. A connection that confirms a read sends only one message.
    is_new: bool,
}

/// The wire format of a snapshot chunk. openraft's own request type would encode the bytes as a list of numbers.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    vote: Vote,
    meta: SnapshotMeta,
    offset: u64,
    data: Bytes,
    done: bool,
}

/// The result that the remote openraft node returns for a message.
type RemoteResult<T, E> = Result<T, RaftError<ControllerId, E>>;

type Failure<E> = RPCError<ControllerId, BasicNode, RaftError<ControllerId, E>>;

/// The initial and the maximum retry delay after a failure.
const BACKOFF_BASE: Duration = Duration::from_millis(50);
const BACKOFF_CAP: Duration = Duration::from_millis(400);

// === impl Network ===

impl Network {
    pub(super) fn new(id: ControllerId, peers: Peers, entropy: Entropy, commits: Commits) -> Self {
        Self { id, peers, entropy, commits, stream_pools: BTreeMap::new() }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: ControllerId, member: &BasicNode) -> Connection {
        Connection {
            id: self.id,
            target,
            membership_address: member.addr.clone(),
            peers: self.peers.clone(),
            entropy: self.entropy.clone(),
            stream_pool: self.stream_pools.entry(target).or_default().clone(),
            commits: self.commits.clone(),
            announced: None,
            has_replicated: false,
            pending: Mutex::default(),
            heartbeats: Mutex::default(),
            is_new: true,
        }
    }
}

// === impl Connection ===

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<ControllerId>, Failure<openraft::error::Infallible>> {
        // Replication keeps the short timeout, because openraft waits for its calls when the membership changes. So does
        // a dead follower, for which a call from every read would pile up.
        let confirms_read = std::mem::take(&mut self.is_new) && request.entries.is_empty();
        let is_patient = confirms_read && self.peers.is_reachable(self.target);
        let timeout = if is_patient { self.peers.unreachable_timeout() } else { option.hard_ttl() };
        let began = Instant::now();
        let is_notice = request.entries.is_empty() && request.leader_commit > self.announced;
        if std::mem::take(&mut self.has_replicated)
            && is_notice
            && self.commits.is_notice_redundant(request.prev_log_id, self.announced).await
        {
            // Skip this commit notice and report success. The follower has just acknowledged the same log position, and
            // a new entry is about to carry the notice.
            return Ok(AppendEntriesResponse::Success);
        }
        let permit = self.commits.permit(&request.vote, request.leader_commit);
        if tokio::time::timeout_at(began + timeout, permit).await.is_err() {
            // The timeout came from waiting for this controller's own disk, so do not mark the follower as unreachable.
            let action = RPCTypes::AppendEntries;
            return Err(RPCError::Timeout(Timeout { action, id: self.id, target: self.target, timeout }));
        }
        self.announced = request.leader_commit;
        let limit = timeout.saturating_sub(began.elapsed());
        let Some(requested) = Entries::of(&request) else {
            let call = self.call(&request);
            let answered =
                self.heartbeats.get_mut().send((request.vote, request.prev_log_id), call, limit).await;
            return self.read(RPCTypes::AppendEntries, limit, answered);
        };
        let pending = self.pending.get_mut().take().filter(|pending| pending.can_satisfy(&requested));
        let mut pending = match pending {
            Some(pending) => pending,
            None => Pending::new(requested.clone(), self.call(&request)),
        };
        let answered = pending.wait_for_response(limit).await;
        let sent = pending.entries().clone();
        if answered.is_none() {
            *self.pending.get_mut() = Some(pending);
            // Without a heartbeat, the follower would hear nothing for a whole round trip.
            let vote = request.vote;
            let call = self.call(&AppendEntriesRequest {
                vote,
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            });
            self.heartbeats.get_mut().send((vote, None), call, Duration::ZERO).await;
        }
        let response = self.read(RPCTypes::AppendEntries, limit, answered)?;
        let response = sent.adapt_response(response, &requested);
        self.has_replicated = response == AppendEntriesResponse::Success;
        *self.heartbeats.get_mut() = Heartbeats::default();
        Ok(response)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<ControllerId>,
        _: RPCOption,
    ) -> Result<VoteResponse<ControllerId>, Failure<openraft::error::Infallible>> {
        let message = self.message(&request);
        let mut client = self.client();
        let call = client.vote(message);
        let limit = self.peers.unreachable_timeout();
        let answered = tokio::time::timeout(limit, call).await.ok();
        self.read(RPCTypes::Vote, limit, answered)
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<ControllerId>, Failure<InstallSnapshotError>> {
        let message = self.message(&SnapshotChunk::from(request));
        let mut client = self.client();
        let call = client.install_snapshot(message);
        let limit = call_timeout(option.hard_ttl());
        let answered = tokio::time::timeout(limit, call).await.ok();
        self.read(RPCTypes::InstallSnapshot, limit, answered)
    }

    fn backoff(&self) -> openraft::network::Backoff {
        let mut backoff = Backoff::new(BACKOFF_BASE, BACKOFF_CAP, self.entropy.clone());
        openraft::network::Backoff::new(std::iter::repeat_with(move || backoff.next_delay()))
    }
}

impl Connection {
    fn client(&self) -> PeerClient {
        self.peers.client(&self.peers.address_of(self.target, &self.membership_address))
    }

    fn call(&self, request: &AppendEntriesRequest<TypeConfig>) -> Call {
        self.stream_pool.send(self.client(), self.target, RaftMessage { payload: encode(request) })
    }

    fn message(&self, payload: &impl Serialize) -> Request<RaftMessage> {
        request_for(self.target, RaftMessage { payload: encode(payload) })
    }

    /// Decodes a peer's response, or maps the failure to the error that tells openraft how to retry. Also records
    /// whether the peer is reachable.
    fn read<T: DeserializeOwned, E: DeserializeOwned + std::error::Error>(
        &self,
        action: RPCTypes,
        timeout: Duration,
        answered: Option<Result<Response<RaftMessage>, Status>>,
    ) -> Result<T, Failure<E>> {
        let Some(answered) = answered else {
            let late = Timeout { action, id: self.id, target: self.target, timeout };
            self.peers.record_failure(self.target, &late);
            return Err(RPCError::Timeout(late));
        };
        let message = answered.map_err(|status| {
            self.peers.record_failure(self.target, &status);
            unreachable(&AnyError::error(format!("{}: {}", status.code(), status.message())))
        })?;
        let response: RemoteResult<T, E> =
            decode(&message.get_ref().payload).map_err(|malformed| unreachable(&malformed))?;
        if let Err(RaftError::Fatal(stopped)) = response {
            self.peers.record_failure(self.target, &stopped);
            return Err(unreachable(&stopped));
        }
        self.peers.record_success(self.target);
        response.map_err(|refused| RPCError::RemoteError(RemoteError::new(self.target, refused)))
    }
}

/// Returns a timeout slightly shorter than openraft's `limit`, so that this module handles the timeout before openraft
/// drops the call.
fn call_timeout(limit: Duration) -> Duration {
    limit.mul_f64(0.95)
}

/// Wraps an error as `Unreachable`, the only failure after which openraft backs off. After any other failure, openraft
/// retries immediately, and would spin on a peer that rejects calls quickly.
fn unreachable<E: std::error::Error>(error: &(impl std::error::Error + 'static)) -> Failure<E> {
    RPCError::Unreachable(Unreachable::new(error))
}

/// Encodes an openraft message as MessagePack.
pub(super) fn encode(payload: &impl Serialize) -> Vec<u8> {
    messagepack::to_vec(payload)
}

/// Decodes a message that [`encode`] produced.
pub(super) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Malformed> {
    messagepack::from_slice(payload)
}

// === impl SnapshotChunk ===

impl From<InstallSnapshotRequest<TypeConfig>> for SnapshotChunk {
    fn from(request: InstallSnapshotRequest<TypeConfig>) -> Self {
        let InstallSnapshotRequest { vote, meta, offset, data, done } = request;
        Self { vote, meta, offset, data: data.into(), done }
    }
}

impl From<SnapshotChunk> for InstallSnapshotRequest<TypeConfig> {
    fn from(chunk: SnapshotChunk) -> Self {
        let SnapshotChunk { vote, meta, offset, data, done } = chunk;
        Self { vote, meta, offset, data: data.into(), done }
    }
}
