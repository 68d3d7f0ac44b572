//! One target: its health, its connections, and the requests that are under way there.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use berth_process::shutdown::Shutdown;
use berth_proto::traffic::v1::{HealthCheck, TargetHealth, TargetReport};
use parking_lot::RwLock;
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::balancing::signal::Signal;
use crate::health::outlier::Judge;
use crate::http::pool::Pool;
use crate::http::upstream::Connection;
use crate::tls::tunnel::Passage;

/// See the module. As long as its table names it, or a request is under way.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) group: String,
    pub(crate) address: SocketAddr,
    pub(crate) check: HealthCheck,
    pub(crate) way: Way,
    /// What brings a client back to it.
    pub(crate) cookie: String,
    state: RwLock<State>,
    /// What its answers say, where nobody asks it how it is.
    pub(crate) judge: Option<Judge>,
    requests: AtomicUsize,
    is_leaving: AtomicBool,
    pub(crate) pool: Pool,
    /// Whether health checks start with a PROXY protocol header.
    pub(crate) expects_proxy_header: AtomicBool,
    /// Ends its health checks.
    pub(crate) scope: Shutdown,
    signal: Arc<Signal>,
}

/// How a target is reached.
#[derive(Clone, Debug)]
pub(crate) enum Way {
    /// In the clear.
    Plain,
    /// Over TLS.
    Secure,
    /// By the proxy of its host.
    ByHost(Passage, Ipv4Addr),
}

#[derive(Clone, Debug)]
struct State {
    health: TargetHealth,
    since: Instant,
    detail: String,
}

/// A request that is under way, until this is dropped.
#[derive(Debug)]
pub(crate) struct Busy(Arc<Target>);

// === impl Target ===

impl Target {
    pub(crate) fn new(
        group: &str,
        address: SocketAddr,
        (check, way): (HealthCheck, Way),
        cookie: String,
        scope: Shutdown,
        signal: Arc<Signal>,
    ) -> Self {
        let judge = (check.interval_ms == 0).then(|| Judge::new(Arc::clone(&signal)));
        let health = if judge.is_some() { TargetHealth::Healthy } else { TargetHealth::Initial };
        let state = State { health, since: Instant::now(), detail: String::new() };
        Self {
            group: group.to_owned(),
            address,
            check,
            way,
            cookie,
            state: RwLock::new(state),
            judge,
            requests: AtomicUsize::new(0),
            is_leaving: AtomicBool::new(false),
            pool: Pool::default(),
            expects_proxy_header: AtomicBool::new(false),
            scope,
            signal,
        }
    }

    pub(crate) fn is_well(&self) -> bool {
        self.healthy_since().is_some() && self.ejected_until().is_none()
    }

    /// When it became healthy, if it is.
    pub(crate) fn healthy_since(&self) -> Option<Instant> {
        let state = self.state.read();
        (state.health == TargetHealth::Healthy).then_some(state.since)
    }

    /// When its ejection ends, if it is ejected.
    pub(crate) fn ejected_until(&self) -> Option<Instant> {
        self.judge.as_ref()?.out_until()
    }

    /// Records whether it accepted a new connection.
    pub(crate) fn note_connection(&self, is_accepted: bool) {
        if let Some(judge) = self.judge.as_ref().filter(|_| !is_accepted) {
            judge.note(false);
        }
    }

    pub(crate) fn set_health(&self, health: TargetHealth, detail: String) {
        let mut state = self.state.write();
        state.detail = detail;
        if state.health != health {
            (state.health, state.since) = (health, Instant::now());
            self.signal.invalidate();
            self.signal.report();
        }
    }

    pub(crate) fn report(&self) -> TargetReport {
        let State { health, detail, .. } = self.state.read().clone();
        let health = if self.has_left() { TargetHealth::Draining } else { health };
        let (target_group, address) = (self.group.clone(), self.address.to_string());
        TargetReport { target_group, address, health: health.into(), detail }
    }

    /// No request is sent here from now on.
    pub(crate) fn leave(&self) {
        self.is_leaving.store(true, Ordering::SeqCst);
        self.scope.trigger();
    }

    pub(crate) fn has_left(&self) -> bool {
        self.is_leaving.load(Ordering::SeqCst)
    }

    /// How many requests are under way.
    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    /// Begins a request; none where it has left meanwhile. Whoever sees it idle after it has left sees no other begin.
    pub(crate) fn begin(self: &Arc<Self>) -> Option<Busy> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        let busy = Busy(Arc::clone(self));
        (!self.has_left()).then_some(busy)
    }

    /// A connection, and whether it has had a request before. For a request that must not be repeated it is looked once more whether the target
    /// has closed it: the runtime reads what has come before it goes on here.
    pub(crate) async fn connect(
        &self,
        connections: &Shutdown,
        can_repeat: bool,
        idle_timeout: Duration,
    ) -> io::Result<(Connection, bool)> {
        while let Some(mut kept) = self.pool.take() {
            if !can_repeat {
                yield_now().await;
            }
            if kept.is_ready().await {
                return Ok((kept, true));
            }
        }
        // Boxed: most requests find one that is kept, and should not carry this with them.
        let is_judged = self.judge.is_some();
        let kind = (self.check.protocol(), &self.way, is_judged);
        let made = Box::pin(Connection::open(self.address, kind, connections)).await;
        if let (Some(judge), Err(_)) = (&self.judge, &made) {
            judge.note(false);
        }
        let made = made?;
        if let Some(same) = made.shared() {
            self.keep(same, idle_timeout);
        }
        Ok((made, false))
    }

    /// Keeps a connection whose answer was read to its end.
    pub(crate) fn keep(&self, connection: Connection, idle_timeout: Duration) {
        self.pool.put(connection, idle_timeout);
        // Its scope ends when it leaves, and with the process.
        if self.scope.token().is_cancelled() {
            self.pool.clear();
        }
    }
}

// === impl Way ===

impl Way {
    /// The host whose proxy brings one there.
    pub(crate) fn host(&self) -> Option<Ipv4Addr> {
        match self {
            Self::ByHost(_, host) => Some(*host),
            Self::Plain | Self::Secure => None,
        }
    }
}

// === impl Busy ===

impl Busy {
    pub(crate) fn target(&self) -> &Target {
        &self.0
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let was_last = self.0.requests.fetch_sub(1, Ordering::SeqCst) == 1;
        if was_last && self.0.has_left() {
            self.0.signal.report();
        }
    }
}
