//! A test harness that runs several controllers in one process, over real connections.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::config::NonZeroDuration;
use berth_process::entropy::Entropy;
use berth_process::identity::{self, AccessKey};
use berth_process::net::{self, Connector, Listen};
use berth_process::ops::Readiness;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::OpenLogs;
use berth_raft::consensus::Setup;
use berth_raft::proposer::ProposeError;
use berth_raft::service::PeerService;
use berth_raft::sessions::{LogStream, Sessions};
use berth_raft::{ClusterOptions, Config, Consensus, ControllerId, MemoryDisk, Storage};
use berth_state::command::{Command, Outcome};
use berth_types::core::id::Revision;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::{AccessKey as StoredKey, Role};
use tempfile::TempDir;
use tonic::{Code, Status};

/// The timeout of every wait in these tests. The tests wait for conditions, so it only ends a test that hangs.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The settings that all controllers of one test share.
pub(crate) struct Cluster {
    pub(super) config: Config,
    pub(super) key: AccessKey,
    pub(super) connector: Connector,
    /// The seed addresses that new controllers are started with.
    pub(super) seeds: Vec<String>,
    /// The error with which the controllers respond to the RPCs of [`crate::stream_pool`].
    pub(super) stream_error: Option<Code>,
    pub(super) clock: Clock,
    entropy: Entropy,
}

/// A controller under test: its Raft node and the peer service that makes it reachable.
pub(crate) struct Controller {
    pub(crate) consensus: Consensus,
    pub(super) address: SocketAddr,
    dir: Arc<TempDir>,
    shutdown: Shutdown,
}

pub(super) struct NoSessions;

#[tonic::async_trait]
impl Sessions for NoSessions {
    async fn report(&self, _controller: ControllerId, _instances: Vec<String>) -> Result<(), Status> {
        Ok(())
    }

    async fn read_logs(&self, _request: OpenLogs) -> Result<LogStream, Status> {
        Err(Status::not_found("no task is here"))
    }
}

async fn fail_streams(
    axum::extract::State(code): axum::extract::State<Code>,
    request: axum::extract::Request,
    next: axum::middleware::Next,
) -> axum::response::Response {
    if request.uri().path().contains("/Exchange") {
        return Status::new(code, "the test fails all streams").into_http();
    }
    next.run(request).await
}

/// A loopback address that no other test binds or connects from, so its port stays free across a restart.
fn unique_address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(Ipv4Addr::new(127, 1, 0, 1).to_bits());
    (Ipv4Addr::from_bits(NEXT.fetch_add(1, Ordering::Relaxed)), 0).into()
}

/// Binds `address`, retrying while it is in use: a process that another test is spawning holds a copy of the previous
/// listener until it calls `exec`.
async fn bind(address: SocketAddr) -> net::TcpListen {
    loop {
        match net::bind(address) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => tokio::task::yield_now().await,
            bound => return bound.unwrap(),
        }
    }
}

// === impl Cluster ===

impl Cluster {
    pub(crate) fn new(seed: u64) -> Self {
        let entropy = Entropy::seeded(seed);
        let key = AccessKey::generate(identity::Role::Peer, &entropy);
        Self {
            config: slow_election_config(),
            key,
            connector: Connector::tcp(None),
            seeds: Vec::new(),
            stream_error: None,
            clock: Clock::system(),
            entropy,
        }
    }

    /// Starts a controller on an empty disk.
    pub(super) async fn start(&self) -> Controller {
        self.start_on(Arc::new(tempfile::tempdir().unwrap()), unique_address()).await
    }

    /// Starts a controller on an empty disk, listening on `address`.
    pub(super) async fn start_at(&self, address: SocketAddr) -> Controller {
        self.start_on(Arc::new(tempfile::tempdir().unwrap()), address).await
    }

    /// Starts a controller with `dir` as its data directory.
    async fn start_on(&self, dir: Arc<TempDir>, address: SocketAddr) -> Controller {
        let listen = within("bind", bind(address)).await;
        let address = listen.local_addr().unwrap();
        let shutdown = Shutdown::new();
        let starting = Consensus::start(self.setup(&dir, address, &shutdown));
        let consensus = within("start", starting).await.unwrap();
        let mut routes = PeerService::routes(consensus.clone(), Arc::new(NoSessions), None);
        let scope = shutdown.clone();
        if let Some(code) = self.stream_error {
            routes = routes
                .into_axum_router()
                .layer(axum::middleware::from_fn_with_state(code, fail_streams))
                .into();
        }
        shutdown.spawn(
            "server",
            OnError::Shutdown,
            async move { net::serve(routes, listen, None, &scope).await },
        );
        Controller { consensus, address, dir, shutdown }
    }

    fn setup(&self, dir: &TempDir, address: SocketAddr, shutdown: &Shutdown) -> Setup {
        Setup {
            storage: Storage::Directory(dir.path().to_owned()),
            address: address.to_string(),
            config: self.config.clone(),
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
            connector: self.connector.clone(),
            peer_key: self.key.clone(),
            cluster: ClusterOptions { seeds: self.seeds.clone(), ..ClusterOptions::default() },
            readiness: Readiness::new(),
            shutdown: shutdown.clone(),
        }
    }

    /// Starts a controller without a cluster, a disk or a socket, for tests with a paused clock.
    pub(crate) async fn in_memory(&self, shutdown: &Shutdown) -> Consensus {
        let setup = Setup {
            storage: Storage::Memory(MemoryDisk::default()),
            clock: Clock::simulated(1_800_000_000_000),
            ..self.setup(&tempfile::tempdir().unwrap(), unique_address(), shutdown)
        };
        Consensus::start(setup).await.unwrap()
    }

    /// Starts a controller that bootstraps a new Raft cluster, and waits until it is the leader.
    pub(super) async fn bootstrap(&self) -> Controller {
        let first = self.start().await;
        first.consensus.bootstrap().await.unwrap();
        first.wait_until_leader().await;
        first
    }

    /// Starts a Raft cluster of `count` controllers. The first is the leader.
    pub(crate) async fn of(&self, count: usize) -> Vec<Controller> {
        let mut controllers = vec![self.bootstrap().await];
        while controllers.len() < count {
            controllers.push(self.join(&controllers[0]).await);
        }
        controllers
    }

    /// Starts another controller, which joins the Raft cluster through `seed`.
    pub(super) async fn join(&self, seed: &Controller) -> Controller {
        let one = self.start().await;
        within("join", one.consensus.join(&[seed.address.to_string()])).await;
        one
    }

    /// Starts a stopped controller again, at its former address.
    pub(super) async fn restart(&self, stopped: (Arc<TempDir>, SocketAddr)) -> Controller {
        self.start_on(stopped.0, stopped.1).await
    }

    /// Starts a stopped controller again, at another address.
    pub(super) async fn restart_elsewhere(&self, stopped: (Arc<TempDir>, SocketAddr)) -> Controller {
        self.start_on(stopped.0, unique_address()).await
    }
}

// === impl Controller ===

impl Controller {
    /// Stops Raft and then closes the controller's connections. Returns its data directory and address, for a restart.
    pub(super) async fn stop(self) -> (Arc<TempDir>, SocketAddr) {
        self.consensus.stop().await;
        self.shutdown.drain(TEST_TIMEOUT).await.unwrap();
        assert!(!self.shutdown.failed());
        (self.dir, self.address)
    }

    pub(super) fn id(&self) -> ControllerId {
        self.consensus.id()
    }

    /// Waits until this controller is the leader.
    pub(super) async fn wait_until_leader(&self) {
        let mut leadership = self.consensus.leadership();
        within("lead", leadership.wait_for(|leadership| leadership.is_leader)).await.unwrap();
    }

    /// Waits until this controller sees a leader other than `former`, and returns that leader's id.
    pub(super) async fn wait_for_leader_other_than(&self, former: ControllerId) -> ControllerId {
        let mut leadership = self.consensus.leadership();
        let other = leadership
            .wait_for(|leadership| leadership.leader.as_ref().is_some_and(|leader| leader.id != former));
        within("another leader", other).await.unwrap().leader.as_ref().unwrap().id
    }

    pub(super) async fn put(&self, name: &str) -> Result<(Revision, Outcome), ProposeError> {
        self.consensus.proposer().propose(put(name, 10)).await
    }

    /// Returns whether this controller's local state has the access key `name`.
    pub(super) fn has(&self, name: &str) -> bool {
        self.consensus.view().access_key(name).is_some()
    }

    /// Waits until this controller's local state has the access key `name`.
    pub(super) async fn wait_for_key(&self, name: &str) {
        let mut views = self.consensus.feed().views();
        within("have", views.wait_for(|view| view.access_key(name).is_some())).await.unwrap();
    }
}

/// Returns a command that stores an access key `name` with a secret of `bytes` bytes.
pub(super) fn put(name: &str, bytes: usize) -> Command {
    Command::PutAccessKey(StoredKey {
        id: name.to_owned(),
        sealed_secret: vec![7; bytes],
        role: Role::Admin,
        created_at: Timestamp::from_unix_ms(1),
        status: berth_types::iam::access_key::KeyStatus::Active,
        last_used_at: None,
        user: None,
        expires_at: None,
        description: String::new(),
    })
}

/// Returns a configuration with long election timeouts, so that a busy machine is not mistaken for a lost leader.
fn slow_election_config() -> Config {
    Config {
        election_timeout_min: NonZeroDuration::from_millis(1_000),
        election_timeout_max: NonZeroDuration::from_millis(1_500),
        ..Config::default()
    }
}

/// Changes `config` to take a snapshot and purge the log after few entries.
pub(super) fn with_small_log(config: Config) -> Config {
    Config { snapshot_every_entries: 100, keep_entries: 10, ..config }
}

/// Changes `config` to use short timeouts for proposals and reads.
pub(super) fn with_short_timeouts(config: Config) -> Config {
    let soon = NonZeroDuration::from_millis(700);
    Config { propose_timeout: soon, read_timeout: soon, ..config }
}

pub(super) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(TEST_TIMEOUT, future).await;
    done.unwrap_or_else(|_elapsed| panic!("waited too long: {what}"))
}
