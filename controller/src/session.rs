//! Agent sessions, which every controller serves.
//!
//! A session receives an agent's hello, sends the agent its manifest and every change to it, and proposes the agent's
//! reports to the Raft log. It makes no decisions: manifests are a function of the local replica, and stops are
//! confirmed only after a linearizable read.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::token::proof::ProvenId;
use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::agents_server::Agents;
use berth_proto::agent::v1::{agent_message, controller_message};
use berth_raft::Consensus;
use berth_raft::consensus::ReadError;
use berth_raft::feed::{Event, Feed, FeedClosed};
use berth_raft::keyring::HostCredential;
use berth_raft::proposer::{ProposeError, Proposer};
use berth_state::change::Change;
use berth_state::command::{Command, Rejection};
use berth_state::state::RegionView;
use berth_state::task_network::view::Fleet;
use berth_state::task_network::view::nat;
use berth_types::core::error::ApiError;
use berth_types::core::id::{Generation, InstanceId, Region};
use berth_types::ec2::network::AddressingFlags;
use berth_validation::ecs::container_instance::{from_hello, instance_network};
use futures::Stream;
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Response, Status, Streaming};

use crate::config::region::SelectedRegion;
use crate::limits::{
    BROADCAST_MAX_INTERVAL, BROADCAST_PER_SESSION, CONFLICT_RETRIES, NETWORK_DEBOUNCE, SESSION_QUEUE,
    SESSIONS,
};
use crate::relay::samples::Samples;
use crate::threads::pacing::TurnQueue;

mod connection;
mod credential;
mod dns;
pub mod exec_streams;
mod health;
mod identity;
pub mod leases;
pub mod liveness;
pub mod logs;
mod manifest;
mod monitoring;
mod network;
mod prefetch;
pub mod registry;
mod reports;
mod restore;
pub mod usage;
pub mod witnesses;

use connection::{AgentIdentity, Connection};
use exec_streams::ExecStreams;
use logs::Logs;
use registry::{Entry, Registry};
use usage::UsageQueries;

/// How often agents send a heartbeat. A session ends after three missed heartbeats, well before the instance would be
/// declared lost.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a new session waits for the agent's hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a new agent session waits for a Raft leader to be elected.
const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// The sessions of the agents that are connected to this controller. Cheap to clone.
#[derive(Clone)]
pub struct Sessions {
    consensus: Consensus,
    proposer: Proposer,
    registry: Registry,
    logs: Logs,
    exec_streams: ExecStreams,
    addressing: AddressingFlags,
    /// The task network of the whole fleet, computed from the local replica.
    fleet: Arc<watch::Sender<Arc<Fleet>>>,
    /// The DNS names that tasks can resolve, in each region.
    names: Arc<watch::Sender<dns::NamesByRegion>>,
    usage: UsageQueries,
    samples: Samples,
    entropy: Entropy,
    turns: TurnQueue,
    /// Whether this controller is not current; see [`liveness`]. New sessions are rejected meanwhile.
    is_outdated: Arc<AtomicBool>,
    /// Notified when the next liveness report should not wait for its turn.
    report_now: Arc<Notify>,
    shutdown: Shutdown,
}

// === impl Sessions ===

impl Sessions {
    /// Creates the session service. Its sessions read and propose through `consensus`, and end at `shutdown`.
    pub fn new(
        consensus: Consensus,
        addressing: AddressingFlags,
        turns: TurnQueue,
        entropy: Entropy,
        shutdown: Shutdown,
    ) -> Self {
        let proposer = consensus.proposer();
        let registry = Registry::default();
        let exec_streams = ExecStreams::new(registry.clone());
        let logs = Logs::new(registry.clone(), entropy.clone());
        let usage = UsageQueries::new(registry.clone(), entropy.clone());
        let fleet = Fleet::new(consensus.view().addressing(&addressing));
        let fleet = Arc::new(watch::Sender::new(Arc::new(fleet)));
        let names = Arc::default();
        let samples = Samples::default();

        Self {
            consensus,
            proposer,
            registry,
            logs,
            exec_streams,
            usage,
            samples,
            entropy,
            turns,
            addressing,
            fleet,
            names,
            is_outdated: Arc::default(),
            report_now: Arc::default(),
            shutdown,
        }
    }

    /// Returns the registry of the agents that are connected to this controller.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns the log streams of the agents that are connected to this controller.
    pub fn logs(&self) -> &Logs {
        &self.logs
    }

    /// Returns the exec streams to the agents that are connected to this controller.
    pub fn exec_streams(&self) -> &ExecStreams {
        &self.exec_streams
    }

    /// Returns the handle for querying connected agents about their tasks' resource usage.
    pub fn usage(&self) -> &UsageQueries {
        &self.usage
    }

    /// Returns the resource usage samples that agents send periodically.
    pub fn samples(&self) -> &Samples {
        &self.samples
    }

    /// Follows the change feed until it ends. Wakes the sessions whose manifest has changed, and sends image prefetch
    /// hints.
    pub async fn follow(self, feed: Feed) {
        let (_view, mut changes) = feed.subscribe();
        let mut hints = prefetch::Hints::default();

        loop {
            let event = tokio::select! {
                // Cancel-safe: an event that was not returned stays in the subscription.
                event = changes.next() => event,
                // Cancel-safe: an image prefetch hint stays queued until it is returned.
                (region, service) = hints.next() => {
                    prefetch::send_hints(&self.view(region.as_ref()), &service, &self.registry);
                    continue;
                }
            };
            match event {
                Ok(Event::Changed(changes)) => {
                    for change in changes.changes.iter() {
                        match change {
                            Change::Manifest(instance) => self.registry.wake(*instance),
                            Change::Service(service) => {
                                hints.schedule(&self.view(changes.region.as_ref()), service);
                            }
                            _ => {}
                        }
                    }
                }
                // Some state changes were missed, so every agent session must check whether its list of tasks has
                // changed.
                Ok(Event::Missed { .. }) => self.registry.wake_all(),
                Err(FeedClosed) => return,
            }
        }
    }

    /// Returns the minimum time between two updates that go to every session. The time grows with the number of
    /// sessions, so that even continuous changes use a bounded share of the CPU.
    fn broadcast_interval(&self) -> Duration {
        let sessions = u32::try_from(self.registry.len()).unwrap_or(u32::MAX);
        BROADCAST_PER_SESSION.saturating_mul(sessions).clamp(NETWORK_DEBOUNCE, BROADCAST_MAX_INTERVAL)
    }

    /// Returns this controller's latest copy of a region's state.
    fn view(&self, region: Option<&Region>) -> RegionView {
        self.consensus.view().in_region(region)
    }

    /// Returns the region's state, once it has caught up with the `generation` of the agent's task manifest. A
    /// controller that has just started may lag behind what another controller sent to the agent, and the agent rejects
    /// older manifests.
    async fn view_with_generation(
        &self,
        region: Option<&Region>,
        instance: InstanceId,
        generation: Generation,
    ) -> Result<RegionView, ReadError> {
        let view = self.view(region);
        if manifest::generation(&view, instance) >= generation {
            return Ok(view);
        }
        Ok(self.consensus.linearize().await?.in_region(region))
    }

    /// Registers the container instance that an agent's `Hello` message describes, unless the state already has the
    /// same registration.
    async fn register(&self, region: Option<&Region>, hello: &pb::Hello) -> Result<InstanceId, Status> {
        let mut races = 0;
        loop {
            let whole = self.consensus.view();
            let view = whole.in_region(region);
            let now = self.proposer.now();
            let refuse = |error: ApiError| Status::failed_precondition(error.message);
            let addressing = whole.addressing(&self.addressing);
            let place = instance_network(hello, &whole, &addressing).map_err(refuse)?;
            let (id, command) = from_hello(hello, place, &addressing, &view, now).map_err(refuse)?;

            let command = command.at_level(whole.level());
            if is_already_registered(&view, &command) {
                return Ok(id);
            }
            match self.proposer.propose(view.addressed(command)).await {
                Ok(_) => return Ok(id),
                // Another instance took the same addresses first. Retry with different ones.
                Err(ProposeError::Rejected(Rejection::AddressesTaken { .. })) if races < CONFLICT_RETRIES => {
                    races += 1;
                }
                Err(error) => return Err(proposal_status(error)),
            }
        }
    }

    /// Binds a volume to this host if the host has a newer copy than the one recorded in the replicated state. Runs
    /// before the agent is sent its list of tasks.
    async fn adopt_volumes(
        &self,
        region: Option<&Region>,
        id: InstanceId,
        copies: &[pb::PersistentVolume],
    ) -> Result<(), Status> {
        let whole =
            self.consensus.linearize().await.map_err(|error| Status::unavailable(error.to_string()))?;

        let view = whole.in_region(region);
        let copies = credential::credible_copies(id, copies, &view, &whole);
        for command in berth_validation::volume::adoptions(id, &copies, &view) {
            self.proposer.propose(view.addressed(command)).await.map_err(proposal_status)?;
        }
        Ok(())
    }

    /// Waits briefly for a leader, and returns whether there is one. Rejecting the agent at once would not help,
    /// because no controller accepts sessions during an election.
    async fn await_leader(&self) -> bool {
        let mut leadership = self.consensus.leadership();
        let elected = tokio::time::timeout(
            ELECTION_WAIT,
            leadership.wait_for(|leadership| leadership.leader.is_some()),
        );
        matches!(elected.await, Ok(Ok(_)))
    }

    async fn open(
        &self,
        region: Option<Region>,
        proven: ProvenId,
        credential: HostCredential,
        seen: Option<IpAddr>,
        mut inbound: Streaming<pb::AgentMessage>,
    ) -> Result<Outbound, Status> {
        if self.registry.len() >= SESSIONS {
            return Err(Status::resource_exhausted(format!(
                "this controller has reached its limit of {SESSIONS} sessions; try another"
            )));
        }
        if self.is_outdated.load(Ordering::Relaxed) || !self.await_leader().await {
            return Err(Status::unavailable("this controller has no leader; try another"));
        }

        let mut hello = first_message(&mut inbound).await?;
        proven.check(&hello.container_instance_id)?;
        self.admit(&credential, &mut hello).await?;
        if let Some(refusal) = self.identify(region.as_ref(), &hello).await? {
            let message = Some(controller_message::Message::Identity(refusal));
            return Ok(Box::pin(tokio_stream::once(Ok(pb::ControllerMessage { message }))));
        }

        let tracked = credential.track("agent", &hello.host_name);
        hello.behind_nat |= nat::is_detected(&hello, seen, &self.consensus.view());
        let id = self.register(region.as_ref(), &hello).await?;
        if !hello.volumes.is_empty() {
            self.adopt_volumes(region.as_ref(), id, &hello.volumes).await?;
        }

        let (outbound, queue) = mpsc::channel(SESSION_QUEUE);
        let end = self.shutdown.token().child_token();
        let manifest_changed = Arc::new(Notify::new());
        let entry = Entry {
            silent_peers: Vec::new(),
            end: end.clone(),
            manifest_changed: Arc::clone(&manifest_changed),
            outbound: outbound.clone(),
        };
        self.registry.insert(id, entry);

        let agent = AgentIdentity { region, instance: id, credential };
        let connection = Connection::new(self.clone(), agent, end.clone(), manifest_changed, outbound);
        let sessions = self.clone();
        self.shutdown.spawn("agent session", OnError::Log, async move {
            let reason = connection.run(inbound, hello).await;
            end.cancel();
            drop(tracked);
            tracing::info!(container_instance = %id, reason, "an agent's session ended");
            sessions.registry.remove(id, &end);
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(Box::pin(futures::StreamExt::map(ReceiverStream::new(queue), Ok)))
    }
}

type Outbound = Pin<Box<dyn Stream<Item = Result<pb::ControllerMessage, Status>> + Send>>;

impl Agents for Sessions {
    type SessionStream = Outbound;
    type PushConduitStream = Pin<Box<dyn Stream<Item = Result<pb::ConduitInput, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<pb::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        let proven = ProvenId::of(request.metadata());
        let credential = HostCredential::of(request.extensions())?;
        let peer = request.extensions().get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
        let seen = peer.map(|address| address.ip());
        self.open(region, proven, credential, seen, request.into_inner()).await.map(Response::new)
    }

    async fn push_logs(
        &self,
        request: Request<Streaming<pb::LogChunk>>,
    ) -> Result<Response<pb::PushLogsResponse>, Status> {
        self.logs.receive(request.into_inner()).await?;
        Ok(Response::new(pb::PushLogsResponse {}))
    }

    async fn push_conduit(
        &self,
        request: Request<Streaming<pb::ConduitOutput>>,
    ) -> Result<Response<Self::PushConduitStream>, Status> {
        let (input, pass_on) =
            self.exec_streams.attach(ProvenId::of(request.metadata()), request.into_inner()).await?;
        let token = self.shutdown.token().clone();
        self.shutdown.spawn("conduit", OnError::Log, async move {
            token.run_until_cancelled(pass_on).await;
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(Response::new(Box::pin(futures::StreamExt::map(ReceiverStream::new(input), Ok))))
    }
}

async fn first_message(inbound: &mut Streaming<pb::AgentMessage>) -> Result<pb::Hello, Status> {
    let first = tokio::time::timeout(HELLO_TIMEOUT, inbound.message())
        .await
        .map_err(|_| Status::deadline_exceeded("the session handshake timed out: no hello was received"))??;
    match first.and_then(|message| message.message) {
        Some(agent_message::Message::Hello(hello)) => Ok(hello),
        _ => Err(Status::invalid_argument("the first message of a session must be a hello")),
    }
}

/// Returns whether the registration `command` would change nothing.
fn is_already_registered(view: &RegionView, command: &Command) -> bool {
    let Command::RegisterInstance(offer) = command else { return false };
    view.instance(offer.id).is_some_and(|known| {
        known.has_agent()
            && known.cluster == offer.cluster
            && known.status != berth_types::ecs::container_instance::InstanceStatus::Inactive
            && known.capacity == offer.capacity
            && known.attributes == offer.attributes
            && known.spec == offer.spec
            && known.network == offer.network
            && (offer.address.is_none() || known.address == offer.address)
    })
}

/// Converts a failed proposal to the status that rejects the session. The agent retries, with this or another
/// controller.
fn proposal_status(error: ProposeError) -> Status {
    match error {
        ProposeError::Rejected(rejection) => Status::failed_precondition(rejection.to_string()),
        ProposeError::Unknown
        | ProposeError::NoLeader
        | ProposeError::Overloaded
        | ProposeError::TooNew
        | ProposeError::ClockSetBack
        | ProposeError::DiskFull(_)
        | ProposeError::TooLarge { .. } => Status::unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests;
