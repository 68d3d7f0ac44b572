//! Maintains the agent's session with any reachable controller.
//!
//! After a handshake, the agent receives manifests of its desired tasks and sends reports until either side ends the
//! session. It then tries the next known controller, with jittered backoff. Nothing is lost when a session ends: the
//! manifest generation is stored on disk, and unacknowledged reports stay queued. Containers keep running while no
//! controller is reachable.

use std::mem;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::Shutdown;
use berth_process::telemetry::chain;
use berth_process::token::Signer;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::agent_message::Message as Up;
use berth_proto::agent::v1::agents_client::AgentsClient;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::autonomy::Autonomy;
use crate::channels::{Channels, Client};
use crate::controllers::Controllers;
use crate::dns::Dns;
use crate::engine::Handle;
use crate::exec_stream::ExecStreams;
use crate::health::Health;
use crate::inventory::Inventory;
use crate::lease::Lease;
use crate::ledger::{self, Ledger};
use crate::limits;
use crate::metrics::Metrics;
use crate::monitor::Monitor;
use crate::network::{Network, SimulatedNetwork};
use crate::report::Outbox;
use crate::runtime::Runtime;
use crate::session_counter::SessionCounter;
use crate::system::{self, System};
use crate::task::hooks::image::Images;
use crate::usage::Usage;
use crate::volume::registry::Registry;

mod address_book;
mod host_address;
mod identity;
mod logs;
mod prefetch;
mod resume;
mod stream;
mod usage;

pub use host_address::HostAddress;
pub use identity::Identity;

use address_book::AddressBook;
use resume::RetainedState;

/// The longest that a session waits for the disk, which may hang.
const DISK_WAIT: Duration = Duration::from_secs(1);
/// The pause between attempts while the host's known machine is challenged, and once this one is known to be a copy.
const CHALLENGE_PAUSE: Duration = Duration::from_millis(500);
const COPY_PAUSE: Duration = Duration::from_secs(5);

/// The dependencies and settings of a [`Session`].
pub struct Parts {
    /// The configured controller addresses, as `host:port`.
    pub controllers: Vec<String>,
    /// The controller addresses that the agent's previous run learned from a controller.
    pub learned_controllers: Vec<String>,
    /// The gRPC channels to the controllers.
    pub channels: Arc<Channels>,
    /// Signs requests to the controllers.
    pub signer: Signer,
    /// The container instance's cluster, resources and attributes.
    pub inventory: Inventory,
    pub disks: crate::cleanup::report::Disks,
    /// The minimum time between two batches of reports.
    pub report_delay: Duration,
    /// The agent's durable state, including the manifest.
    pub ledger: Arc<Ledger>,
    /// The handle to the engine that runs the tasks.
    pub engine: Handle,
    /// The reports that are waiting to be sent or acknowledged.
    pub outbox: Arc<Outbox>,
    /// The controllers that the agent calls on behalf of its tasks. The session records here which controller it is
    /// connected to.
    pub task_controllers: Arc<Controllers>,
    /// The task network, which gives tasks their own IP addresses. `None` if this host does not support it.
    pub network: Option<Arc<Network>>,
    /// The stand-in for the task network and the resolver on a simulated instance.
    pub simulated_network: Option<Arc<SimulatedNetwork>>,
    /// The DNS resolver for tasks. `None` if this host does not support it.
    pub names: Option<Arc<Dns>>,
    /// The address at which other hosts reach this host.
    pub address: HostAddress,
    pub identity: Identity,
    pub autonomy: Arc<Autonomy>,
    /// Whether the operator says that the host is behind NAT.
    pub behind_nat: bool,
    pub system: Arc<System>,
    /// The container runtime, from which logs are read.
    pub runtime: Arc<dyn Runtime>,
    /// The exec, copy and port forwarding streams. They outlive the session that requested them.
    pub exec_streams: ExecStreams,
    /// This host's copies of persistent volumes.
    pub volumes: Registry,
    /// The host's lease from the controllers. Tasks of `atMostOne` services need it in order to run.
    pub lease: Arc<Lease>,
    /// The host's image pulls and prefetches.
    pub images: Arc<Images>,
    /// The resource usage samples of containers.
    pub usage: Arc<Usage>,
    pub monitor: Arc<Monitor>,
    pub clock: Clock,
    /// The source of randomness for backoff jitter and for choosing the first controller.
    pub entropy: Entropy,
    pub metrics: Arc<Metrics>,
    /// Shows operators whether the agent has an open session.
    pub session_counter: Arc<SessionCounter>,
    /// The results of the host's health checks.
    pub health: Arc<Health>,
    /// The shutdown scope in which log streams are spawned.
    pub shutdown: Shutdown,
}

/// The agent's controller session, which reconnects whenever it ends.
pub struct Session {
    parts: Parts,
    address_book: AddressBook,
    backoff: Backoff,
    retained: RetainedState,
    /// The controller that has just refused this machine, and its challenge. After any other failure the challenge begins
    /// again, because the known machine may have been unable to answer.
    refused: Option<(String, u64)>,
    /// The copies of volumes when their record was last read.
    volumes: Option<Vec<wire::PersistentVolume>>,
}

/// The reason why a session ended or could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The agent's on-disk task store cannot be written. This is fatal, because the agent must not act on anything it
    /// cannot store.
    #[error(transparent)]
    Ledger(#[from] ledger::Error),
    /// The controller rejected the call, or the connection broke.
    #[error("{}", describe(.0))]
    Status(#[from] tonic::Status),
    #[error("the session handshake timed out after {} s", limits::WELCOME_TIMEOUT.as_secs())]
    NoWelcome,
    #[error("the controller does not serve, but another one does")]
    Hung,
    /// The controller's first message was not a welcome.
    #[error("the controller did not complete the session handshake")]
    NotWelcome,
    #[error("the controller ended the session")]
    Ended,
    #[error("no heartbeat from the controller for {silent_ms} ms")]
    HeartbeatTimeout { silent_ms: u128 },
    /// An update of DNS names cannot be decoded, or is too large.
    #[error("the controller sent an invalid update of DNS names")]
    InvalidNames,
    /// The outbound channel to the controller is full.
    #[error("the controller is not reading messages")]
    OutboundFull,
    #[error("the disk was too slow to store every manifest")]
    SlowDisk,
    #[error("the disk takes no writes, so this host leaves its atMostOne tasks to other hosts")]
    BrokenDisk,
    /// Only a new session registers the host's attributes again.
    #[error("the container runtime has another version or other settings")]
    RuntimeChanged,
    #[error("this host has a new address, with which it registers again")]
    AddressChosen,
    #[error("the controllers are checking whether another machine runs as this host")]
    Challenged,
    #[error("this machine is a copy of another host; `berth status` has the cure")]
    Copy,
}

// === impl Session ===

impl Session {
    /// Creates a session without connecting yet.
    #[must_use]
    pub fn new(mut parts: Parts) -> Self {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5), parts.entropy.clone());
        let configured = mem::take(&mut parts.controllers);
        let learned = mem::take(&mut parts.learned_controllers);
        let address_book = AddressBook::new(configured, learned, parts.entropy.u64());
        parts.task_controllers.set_addresses(address_book.all());

        Self {
            parts,
            address_book,
            backoff,
            retained: RetainedState::default(),
            refused: None,
            volumes: None,
        }
    }

    /// Keeps a session open until shutdown, reconnecting as needed.
    pub async fn run(mut self) -> Result<(), Error> {
        let token = self.parts.shutdown.token().clone();
        while !token.is_cancelled() {
            self.parts.follow_address(&self.address_book);
            self.address_book.add_moved(|controller| self.parts.address.translate(controller));
            let (controller, challenge) = match self.refused.take() {
                Some(refused) => refused,
                None => match self.address_book.rotation.advance() {
                    Some(controller) => (controller, 0),
                    None => return Ok(()),
                },
            };

            let error = match self.run_once(&controller, challenge, &token).await {
                Ok(()) => return Ok(()),
                Err(error @ Error::Ledger(_)) => return Err(error),
                Err(error) => error,
            };

            self.record_failure(&controller, &error);
            if self.is_refusal(&controller, &error).await {
                self.parts.autonomy.refused();
                self.parts.session_counter.refused(&error.to_string());
            }

            let delay = match error {
                Error::Copy if challenge == 0 => COPY_PAUSE,
                Error::Copy | Error::Challenged => CHALLENGE_PAUSE,
                _ => self.backoff.next_delay(),
            };
            // Both branches are cancel-safe.
            tokio::select! {
                () = token.cancelled() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
        Ok(())
    }

    /// Returns whether the controllers do not want this machine to run tasks, as after the removal of its host.
    async fn is_refusal(&self, controller: &str, error: &Error) -> bool {
        use tonic::Code::{FailedPrecondition, PermissionDenied, Unauthenticated};
        match error {
            Error::Challenged | Error::Copy => true,
            Error::Status(status)
                if matches!(status.code(), FailedPrecondition | PermissionDenied | Unauthenticated) =>
            {
                // A controller without a quorum can have an old state, which lacks this host.
                berth_process::net::serves(self.parts.channels.get(controller), limits::WELCOME_TIMEOUT).await
            }
            _ => false,
        }
    }

    fn record_failure(&self, controller: &str, error: &Error) {
        self.parts.metrics.session_failed();
        if matches!(error, Error::Status(status) if status.code() == tonic::Code::Unauthenticated) {
            self.parts.signer.request_refresh(controller);
        }

        let cluster = &self.parts.inventory.cluster;
        let is_unknown_cluster =
            matches!(error, Error::Status(status) if status.code() == tonic::Code::NotFound);
        if is_unknown_cluster {
            tracing::warn!(cluster, controller, error = %error, "the cluster does not exist yet; retrying");
        } else {
            tracing::info!(
                controller,
                error = %chain(error),
                "no controller session; containers keep running"
            );
        }
    }

    /// Runs one session with a controller, from the hello to its end. Returns `Ok` only on shutdown.
    async fn run_once(
        &mut self,
        controller: &str,
        challenge: u64,
        token: &CancellationToken,
    ) -> Result<(), Error> {
        self.parts.metrics.session_attempted();
        self.parts.health.note_progress();
        stream::disk::require_lease_file(&self.parts)?;

        let client = self.client(controller);
        let (sender, receiver) = mpsc::channel::<Box<wire::AgentMessage>>(limits::OUTBOUND);
        let outbound = ReceiverStream::new(receiver).map(|message| *message);
        self.parts.outbox.begin_session();
        if let Some(host) = self.parts.runtime.observed_host() {
            self.parts.inventory.refresh(host);
        }

        let address = self.parts.address.propose(controller, &self.address_book.all()).await;
        self.read_volumes().await;
        let mut hello = self.hello(controller, address).await;
        let actual_address = self.parts.address.actual(address, controller).await;
        hello.identity = self.parts.identity.claim(challenge, actual_address);
        if let Some(network) = &self.parts.simulated_network {
            network.complete(&mut hello);
        }
        if sender.try_send(Box::new(wire::AgentMessage { message: Some(Up::Hello(hello)) })).is_err() {
            return Err(Error::OutboundFull);
        }

        let opening = async {
            let mut inbound = client.clone().session(outbound).await?.into_inner();
            let first = inbound.message().await?;
            Ok::<_, Error>((inbound, first))
        };
        let channels = &self.parts.channels;
        let channel = |address: &str| channels.get(address);
        // Cancel-safe: dropping the handshake only means that the session is never opened, and probes change nothing.
        let opened = tokio::select! {
            () = token.cancelled() => return Ok(()),
            () = Box::pin(self.address_book.rotation.until_hung(controller, &channel)) => return Err(Error::Hung),
            opened = tokio::time::timeout(limits::WELCOME_TIMEOUT, opening) => opened,
        };

        let (inbound, first) = opened.map_err(|_| Error::NoWelcome)??;
        let welcome = match first.and_then(|first| first.message) {
            Some(wire::controller_message::Message::Welcome(welcome)) => welcome,
            Some(wire::controller_message::Message::Identity(check)) => {
                self.refused = Some((controller.to_owned(), check.challenge));
                if !check.is_copy {
                    return Err(Error::Challenged);
                }
                self.parts.identity.mark_as_copy();
                self.parts.engine.stop_all().await;
                return Err(Error::Copy);
            }
            Some(_) => return Err(Error::NotWelcome),
            None => return Err(Error::Ended),
        };

        self.backoff.reset();
        self.parts.autonomy.session_opened(actual_address);
        if let Some(address) = address {
            self.parts.address.confirm(address).await;
        }
        self.parts.signer.request_refresh(controller);
        self.parts.engine.supersede(welcome.stale_reports.clone()).await;
        tracing::info!(
            controller,
            controller_id = welcome.controller_id,
            container_instance = welcome.container_instance_arn,
            "session opened"
        );

        let _open = self.parts.session_counter.open(controller);
        let channel = self.parts.channels.get(controller);
        let _connected = self.parts.task_controllers.connect(channel, self.parts.signer.clone());
        self.parts.metrics.session_opened();

        let stream = stream::Stream::new(
            &self.parts,
            &mut self.address_book,
            &mut self.retained,
            controller,
            client,
            sender,
            &welcome,
        );
        let result = stream.run(inbound, token).await;

        self.parts.metrics.session_closed();
        self.parts.autonomy.session_closed();
        self.parts.system.set_orders(None);
        result
    }

    fn client(&self, controller: &str) -> Client {
        let channel = self.parts.channels.get(controller);
        AgentsClient::with_interceptor(channel, self.parts.signer.clone())
            .max_decoding_message_size(limits::MESSAGE_BYTES)
            .max_encoding_message_size(limits::MESSAGE_BYTES)
    }

    /// Returns the IPv4 addresses of the controllers and of the host's DNS servers. Only `controller` is looked up in
    /// DNS. Other controllers are included only if they are known by IP address.
    async fn servers(&self, controller: &str) -> Vec<Ipv4Addr> {
        let resolved =
            tokio::time::timeout(limits::SERVER_LOOKUP_TIMEOUT, tokio::net::lookup_host(controller)).await;
        let resolved = resolved.into_iter().flatten().flatten();
        let known = self.address_book.all().into_iter().filter_map(|address| address.parse().ok());
        let addresses = resolved.chain(known).filter_map(|address| match address {
            SocketAddr::V4(address) => Some(*address.ip()),
            SocketAddr::V6(_) => None,
        });
        addresses.chain(crate::dns::host_resolvers()).collect()
    }

    /// Reads the record of volumes, or keeps its earlier content if a write that hangs holds the lock. The first
    /// session has no earlier content, and waits longer.
    async fn read_volumes(&mut self) {
        let wait = if self.volumes.is_some() { DISK_WAIT } else { limits::WELCOME_TIMEOUT };
        match tokio::time::timeout(wait, self.parts.volumes.copies()).await {
            Ok(Ok(copies)) => self.volumes = Some(copies),
            Ok(Err(error)) => tracing::error!(%error, "cannot read the record of persistent volumes"),
            Err(_) => {
                tracing::info!("the record of persistent volumes is busy; reporting its earlier content")
            }
        }
    }

    async fn hello(&self, controller: &str, address: Option<Ipv4Addr>) -> wire::Hello {
        let inventory = &self.parts.inventory;
        let public_key = self.parts.network.as_ref().and_then(|network| network.public_key());
        let mut attributes = inventory.attributes.clone();
        if !self.parts.runtime.is_simulated() {
            // First, so that `--attribute` overrides it.
            attributes.splice(..0, system::addresses::public());
        }
        if let Some(network) = &self.parts.network {
            attributes.push(network.host_networks(self.servers(controller).await));
        }

        wire::Hello {
            container_instance_id: self.parts.ledger.instance_id().to_owned(),
            cluster: inventory.cluster.clone(),
            total_resources: inventory.resources(),
            attributes,
            version_info: Some(inventory.version_info.clone()),
            manifest_generation: self.parts.ledger.manifest().generation,
            tasks: self.parts.engine.snapshot().await,
            host_name: inventory.host_name.clone(),
            volumes: self.volumes.clone().unwrap_or_default(),
            identity: None,
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            public_key: public_key.map(|key| key.to_string()).unwrap_or_default(),
            behind_nat: self.parts.behind_nat,
            takes_network_deltas: true,
            takes_names: self.parts.names.is_some(),
            ignores_network: self.parts.network.is_none(),
            resume: Some(self.retained.digests.clone()),
        }
    }
}

// === impl Parts ===

impl Parts {
    /// Returns whether the host has got a new address.
    fn follow_address(&self, controllers: &AddressBook) -> bool {
        let has_moved = self.address.follow(&controllers.all(), &self.health, &self.inventory.host_name);
        if has_moved {
            self.channels.reset();
        }
        has_moved
    }

    /// Stores the controllers' addresses. They only help the next process to find one, so a failure does not end the
    /// session.
    async fn store_controllers(&self, addresses: Vec<String>) {
        let stored = tokio::time::timeout(DISK_WAIT, self.ledger.record_controllers(addresses)).await;
        if !matches!(stored, Ok(Ok(()))) {
            tracing::info!("cannot store the addresses of the controllers now");
        }
    }
}

fn describe(status: &tonic::Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
