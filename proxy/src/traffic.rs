//! The proxy's serving state: the current routing table, and the removed targets that still have requests in flight.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::Shutdown;
use berth_proto::traffic::v1 as wire;
use parking_lot::{Mutex, RwLock};
use rustix::process::{Resource, getrlimit};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::balancing::routes::{ListenSocket, Routes};
use crate::balancing::signal::ChangedGroups;
use crate::balancing::target::Target;
use crate::limits;
use crate::threads::Threads;
use crate::tls::tunnel::Tunnel;
use crate::traffic::assignment::Assignment;
use crate::traffic::flows::Flows;
use crate::traffic::log_buffer::AccessLogBuffer;
use crate::transport::socket_store::Sockets;

mod activity;
mod apply;
pub(crate) mod assignment;
mod authenticator;
pub(crate) mod flows;
mod hold;
pub(crate) mod log_buffer;

/// A handle to the proxy's routes, listeners and connections. Clones are cheap and share the state.
#[derive(Clone, Debug)]
pub struct Traffic(Arc<Inner>);

/// A permit for one client connection. It counts towards the connection limit until it is dropped.
#[derive(Debug)]
pub(crate) struct ClientPermit(Traffic);

#[derive(Debug)]
struct Inner {
    clients: AtomicUsize,
    client_limit: usize,
    routes: RwLock<Arc<Routes>>,
    draining: Mutex<Vec<Arc<Target>>>,
    listeners: Mutex<BTreeMap<ListenSocket, Shutdown>>,
    flows: Flows,
    held: Mutex<hold::Held>,
    usage: Mutex<BTreeMap<String, activity::Usage>>,
    tunnel: Tunnel,
    authenticator: OnceLock<authenticator::Authenticator>,
    access_logs: AccessLogBuffer,
    /// The virtual IPs that this host should hold.
    addresses: watch::Sender<Assignment>,
    /// Whether a controller session is supplying the routing table. If false, the table may be stale.
    has_session: AtomicBool,
    /// When the proxy started. `None` once it has had a session.
    started_at: Mutex<Option<Instant>>,
    changed_groups: Arc<ChangedGroups>,
    /// Whether this is a simulated proxy for benchmarks, which opens no sockets.
    is_simulated: bool,
    has_simulated_targets: AtomicBool,
    entropy: Entropy,
    clock: Clock,
    threads: Threads,
    sockets: Sockets,
    shutdown: Shutdown,
}

// === impl Traffic ===

impl Traffic {
    /// Creates the state with an empty routing table. Serving stops when `shutdown` is cancelled.
    pub fn new(shutdown: Shutdown, threads: Threads, sockets: Sockets) -> Self {
        Self::with(shutdown, threads, sockets, false)
    }

    /// Creates a simulated proxy for control plane benchmarks: it opens no listeners, and its health checks pass
    /// without a connection.
    pub(crate) fn simulated(shutdown: Shutdown) -> Self {
        Self::with(shutdown, Threads::default(), Sockets::default(), true)
    }

    /// Makes the health checks of targets on other machines pass without a connection.
    pub(crate) fn simulate_targets(&self) {
        self.0.has_simulated_targets.store(true, Ordering::Relaxed);
    }

    fn with(shutdown: Shutdown, threads: Threads, sockets: Sockets, is_simulated: bool) -> Self {
        Self(Arc::new(Inner {
            clients: AtomicUsize::new(0),
            client_limit: limits::clients(getrlimit(Resource::Nofile).current),
            routes: RwLock::default(),
            draining: Mutex::default(),
            listeners: Mutex::default(),
            flows: Flows::default(),
            held: Mutex::default(),
            usage: Mutex::default(),
            tunnel: Tunnel::default(),
            authenticator: OnceLock::new(),
            access_logs: AccessLogBuffer::default(),
            addresses: watch::Sender::default(),
            has_session: AtomicBool::new(false),
            started_at: Mutex::new(Some(Instant::now())),
            changed_groups: Arc::default(),
            is_simulated,
            has_simulated_targets: AtomicBool::new(false),
            entropy: Entropy::system(),
            clock: Clock::system(),
            threads,
            sockets,
            shutdown,
        }))
    }

    /// Returns reports for the targets that this proxy health-checks, followed by removed targets that still have
    /// requests in flight.
    pub(crate) fn report(&self) -> Vec<wire::TargetReport> {
        self.target_reports(None)
    }

    /// Like [`Self::report`], but only for the target group `arn`.
    pub(crate) fn report_group(&self, arn: &str) -> Vec<wire::TargetReport> {
        self.target_reports(Some(arn))
    }

    fn target_reports(&self, arn: Option<&str>) -> Vec<wire::TargetReport> {
        let mut leaving = self.0.draining.lock();
        let routes = self.routes();
        let groups: Vec<_> = match arn {
            Some(arn) => routes.groups.get(arn).map(|group| group.targets()).into_iter().collect(),
            None => routes.groups.values().map(|group| group.targets()).collect(),
        };
        let checked = groups.iter().flat_map(|targets| targets.iter()).filter(|target| target.is_checked());
        leaving.retain(|target| target.requests() > 0);
        let draining = leaving.iter().filter(|target| arn.is_none_or(|arn| target.group == arn));
        checked.chain(draining).map(|target| target.report()).collect()
    }

    /// Returns the request statistics of each target group.
    pub(crate) fn report_groups(&self) -> Vec<wire::TargetGroupReport> {
        self.routes().groups.iter().map(|(arn, group)| group.counters.report(arn)).collect()
    }

    /// Returns, for each load balancer, the counts of responses that the proxy generated itself.
    pub(crate) fn report_balancers(&self) -> Vec<wire::LoadBalancerReport> {
        self.routes().error_counters.iter().map(|(arn, faults)| faults.report(arn)).collect()
    }

    /// Takes a permit for one more client connection. Returns `None` at the connection limit.
    pub(crate) fn acquire_permit(&self) -> Option<ClientPermit> {
        let seated = self.0.clients.fetch_add(1, Ordering::Relaxed);
        let seat = ClientPermit(self.clone());
        (seated < self.client_limit()).then_some(seat)
    }

    pub(crate) fn clients(&self) -> usize {
        self.0.clients.load(Ordering::Relaxed)
    }

    pub(crate) fn client_limit(&self) -> usize {
        self.0.client_limit
    }

    pub(crate) fn changed_groups(&self) -> &ChangedGroups {
        &self.0.changed_groups
    }

    /// Whether no client is connected.
    pub(crate) fn has_no_clients(&self) -> bool {
        self.0.clients.load(Ordering::Relaxed) == 0
    }

    /// Records whether a controller session is supplying the routing table.
    pub(crate) fn set_has_session(&self, is_told: bool) {
        self.0.has_session.store(is_told, Ordering::Relaxed);
        self.0.started_at.lock().take_if(|_| is_told);
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.0.started_at.lock().is_some_and(|at| at.elapsed() < limits::STALE_START)
    }

    pub(crate) fn has_session(&self) -> bool {
        self.0.has_session.load(Ordering::Relaxed)
    }

    /// Subscribes to the virtual IPs that this host should hold.
    pub(crate) fn addresses(&self) -> watch::Receiver<Assignment> {
        self.0.addresses.subscribe()
    }

    pub(crate) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.0.routes.read())
    }

    /// Returns the shutdown scope that owns the client connections and the target connections.
    pub(crate) fn scope(&self) -> &Shutdown {
        &self.0.shutdown
    }

    pub(crate) fn entropy(&self) -> &Entropy {
        &self.0.entropy
    }

    pub(crate) fn tunnel(&self) -> &Tunnel {
        &self.0.tunnel
    }

    pub(crate) fn flows(&self) -> &Flows {
        &self.0.flows
    }

    pub(crate) fn access_logs(&self) -> &AccessLogBuffer {
        &self.0.access_logs
    }

    pub(crate) fn sockets(&self) -> &Sockets {
        &self.0.sockets
    }

    pub(crate) fn threads(&self) -> &Threads {
        &self.0.threads
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Returns the shutdown scope of each open listener, by its address.
    pub(crate) fn listeners(&self) -> &Mutex<BTreeMap<ListenSocket, Shutdown>> {
        &self.0.listeners
    }

    pub(crate) fn is_simulated(&self) -> bool {
        self.0.is_simulated
    }
}

// === impl ClientPermit ===

impl Drop for ClientPermit {
    fn drop(&mut self) {
        self.0.0.clients.fetch_sub(1, Ordering::Relaxed);
    }
}
