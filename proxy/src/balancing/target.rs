//! One target: its health, its pooled connections and its requests in flight.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use berth_process::shutdown::Shutdown;
use berth_proto::traffic::v1::{HealthCheck, TargetHealth, TargetReport};
use parking_lot::RwLock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::balancing::counters::TargetCounters;
use crate::balancing::outlier::OutlierDetector;
use crate::balancing::pool::Pool;
use crate::balancing::signal::Signal;
use crate::http::upstream::Connection;
use crate::tls::upstream::TargetTransport;

/// A target of a target group. It lives while it is in the routing table or has a request in flight.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) group: String,
    pub(crate) address: SocketAddr,
    pub(crate) check: HealthCheck,
    pub(crate) transport: TargetTransport,
    /// The value of the stickiness cookie that routes a client back to this target.
    pub(crate) cookie: String,
    state: RwLock<State>,
    /// Outlier detection based on responses. Set only for targets without active health checks.
    pub(crate) passive_health: Option<OutlierDetector>,
    /// Outlier detection based on failed connections. It applies while other proxies run the target's health checks.
    outlier: OutlierDetector,
    requests: AtomicUsize,
    is_draining: AtomicBool,
    /// Whether this proxy cannot reach the target, while no controller can take it out of the group.
    is_unreachable: AtomicBool,
    pub(crate) pool: Pool,
    /// Whether health checks start with a PROXY protocol header.
    pub(crate) expects_proxy_header: AtomicBool,
    /// The group's settings `verifies_targets` and `reports_early`. A change of these must not replace the target.
    pub(crate) is_verified: AtomicBool,
    pub(crate) reports_early: AtomicBool,
    pub(crate) counters: TargetCounters,
    /// Triggered when the target is removed, which stops its health checks.
    pub(crate) scope: Shutdown,
    signal: Arc<Signal>,
}

#[derive(Debug)]
struct State {
    /// The result of this proxy's own health checks. Once there is a result, it takes precedence over the health that
    /// the controllers report for the target.
    health: TargetHealth,
    detail: String,
    /// Whether a majority of the proxies that check the target find it healthy.
    has_healthy_verdict: bool,
    /// Whether the target must wait for the other ports of its task, whatever its own checks say.
    is_withheld: bool,
    /// Whether the target has passed a check for a held request, and the regular checks have had no result since.
    is_ready_early: bool,
    /// Whether other proxies run the target's health checks.
    is_checked_elsewhere: bool,
    /// Cancels this proxy's health checks of the target. `None` if it runs none.
    checks: Option<CancellationToken>,
    healthy_since: Option<Instant>,
    /// Whether the target has been healthy at some time, also under earlier health check settings.
    has_been_healthy: bool,
}

/// A guard that counts one request as in flight on a target until it is dropped.
#[derive(Debug)]
pub(crate) struct InFlight(Arc<Target>);

// === impl Target ===

impl Target {
    pub(crate) fn new(
        group: &str,
        address: SocketAddr,
        (check, transport): (HealthCheck, TargetTransport),
        cookie: String,
        scope: Shutdown,
        signal: Arc<Signal>,
    ) -> Self {
        let passive_health = (check.interval_ms == 0).then(|| OutlierDetector::new(Arc::clone(&signal)));
        let health = if passive_health.is_some() { TargetHealth::Healthy } else { TargetHealth::Initial };
        let state = State {
            health,
            detail: String::new(),
            has_healthy_verdict: false,
            is_withheld: false,
            is_ready_early: false,
            is_checked_elsewhere: false,
            checks: None,
            healthy_since: passive_health.is_some().then(Instant::now),
            has_been_healthy: passive_health.is_some(),
        };
        Self {
            group: group.to_owned(),
            address,
            check,
            transport,
            cookie,
            state: RwLock::new(state),
            passive_health,
            outlier: OutlierDetector::new(Arc::clone(&signal)),
            requests: AtomicUsize::new(0),
            is_draining: AtomicBool::new(false),
            is_unreachable: AtomicBool::new(false),
            pool: Pool::default(),
            expects_proxy_header: AtomicBool::new(false),
            is_verified: AtomicBool::new(false),
            reports_early: AtomicBool::new(false),
            counters: TargetCounters::default(),
            scope,
            signal,
        }
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.healthy_since().is_some() && self.ejected_until().is_none() && self.is_reachable()
    }

    pub(crate) fn is_reachable(&self) -> bool {
        !self.is_unreachable.load(Ordering::Relaxed)
    }

    pub(crate) fn set_reachable(&self, is_reachable: bool) {
        if self.is_unreachable.swap(!is_reachable, Ordering::Relaxed) == is_reachable {
            self.signal.invalidate();
        }
    }

    /// Returns when the target became healthy, or `None` if it is not healthy.
    pub(crate) fn healthy_since(&self) -> Option<Instant> {
        self.state.read().healthy_since
    }

    /// Returns whether the target's group `verifies_targets`, and the target has been healthy at some time.
    pub(crate) fn is_proven(&self) -> bool {
        self.is_verified.load(Ordering::Relaxed) && self.state.read().has_been_healthy
    }

    /// Remembers whether `replaced`, the same task under earlier settings, has been healthy. Call it before the target
    /// joins its group.
    pub(crate) fn inherit_history(&self, replaced: &Self) {
        let has_been_healthy = replaced.state.read().has_been_healthy;
        self.state.write().has_been_healthy |= has_been_healthy;
    }

    /// Returns when the target's outlier ejection ends, or `None` if it is not ejected.
    pub(crate) fn ejected_until(&self) -> Option<Instant> {
        self.passive_health
            .as_ref()
            .or_else(|| self.state.read().is_checked_elsewhere.then_some(&self.outlier))?
            .ejected_until()
    }

    /// Records whether the target accepted a new connection.
    pub(crate) fn record_connection(&self, is_accepted: bool) {
        match &self.passive_health {
            // Outlier detection for this target is based on its responses, so an accepted connection must not reset its
            // failure count.
            Some(_) if is_accepted => {}
            Some(judge) => judge.record_outcome(false),
            None => self.outlier.record_outcome(is_accepted),
        }
    }

    pub(crate) fn counts_responses(&self) -> bool {
        self.is_verified.load(Ordering::Relaxed)
    }

    /// Counts the end of a request, with the target's status or without a response.
    pub(crate) fn count_response(&self, status: Option<u16>) {
        if self.counts_responses() {
            self.counters.count(status);
        }
    }

    /// Records the result of this proxy's health checks.
    pub(crate) fn set_health(&self, health: TargetHealth, detail: String) {
        let mut state = self.state.write();
        let has_new_detail = std::mem::replace(&mut state.detail, detail) != state.detail;
        let was_ready_early = std::mem::take(&mut state.is_ready_early);
        if std::mem::replace(&mut state.health, health) != health || was_ready_early || has_new_detail {
            self.update_eligibility(&mut state);
            self.signal.report();
        }
    }

    /// Records whether a majority of the proxies that check the target find it healthy, and whether the controllers
    /// withhold it.
    pub(crate) fn set_verdict(&self, is_healthy: bool, is_withheld: bool) {
        let mut state = self.state.write();
        state.is_withheld = is_withheld;
        state.has_healthy_verdict = is_healthy;
        state.is_ready_early &= !is_healthy;
        self.update_eligibility(&mut state);
    }

    /// Makes the target eligible without waiting for the regular health checks, because it has just passed one.
    pub(crate) fn set_ready_early(&self) {
        let mut state = self.state.write();
        state.is_ready_early = state.healthy_since.is_none() || state.is_ready_early;
        self.update_eligibility(&mut state);
    }

    /// Records whether this proxy runs the target's health checks. If the caller now has to start the checks, returns
    /// the token that cancels them.
    pub(crate) fn set_checked(&self, is_checked: bool) -> Option<CancellationToken> {
        let mut state = self.state.write();
        if self.passive_health.is_some()
            || (state.checks.is_some(), state.is_checked_elsewhere) == (is_checked, !is_checked)
        {
            return None;
        }
        state.checks.take().inspect(CancellationToken::cancel);
        state.checks = is_checked.then(|| self.scope.token().child_token());
        (state.health, state.detail, state.is_checked_elsewhere) =
            (TargetHealth::Initial, String::new(), !is_checked);
        self.update_eligibility(&mut state);
        self.signal.invalidate();
        self.signal.report();
        state.checks.clone()
    }

    fn update_eligibility(&self, state: &mut State) {
        let follows = state.is_checked_elsewhere || state.health == TargetHealth::Initial;
        let passes = if follows { state.has_healthy_verdict } else { state.health == TargetHealth::Healthy };
        let is_healthy = !state.is_withheld && (passes || state.is_ready_early);
        if is_healthy != state.healthy_since.is_some() {
            state.healthy_since = is_healthy.then(Instant::now);
            state.has_been_healthy |= is_healthy;
            self.signal.invalidate();
        }
    }

    /// Returns whether this proxy runs the target's health checks.
    pub(crate) fn is_checked(&self) -> bool {
        self.state.read().checks.is_some()
    }

    pub(crate) fn report(&self) -> TargetReport {
        let state = self.state.read();
        let health = if self.is_draining() { TargetHealth::Draining } else { state.health };
        let (target_group, address) = (self.group.clone(), self.address.to_string());
        TargetReport { target_group, address, health: health.into(), detail: state.detail.clone() }
    }

    /// Starts draining the target: it receives no new requests.
    pub(crate) fn start_draining(&self) {
        self.is_draining.store(true, Ordering::SeqCst);
        self.scope.trigger();
        self.signal.report();
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::SeqCst)
    }

    /// Returns the number of requests in flight.
    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    /// Counts a new request as in flight, or returns `None` if the target has started draining. Once a draining target
    /// is seen with no requests, no further request can start on it.
    pub(crate) fn begin_request(self: &Arc<Self>) -> Option<InFlight> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        let busy = InFlight(Arc::clone(self));
        (!self.is_draining()).then_some(busy)
    }

    /// Returns a connection to the pool after its response has been read completely.
    pub(crate) fn return_to_pool(&self, connection: Connection, idle_timeout: Duration) {
        self.pool.put(connection, idle_timeout);
        // The shutdown scope is cancelled when the target starts draining or the proxy shuts down. The target's
        // connections must then close.
        if self.scope.token().is_cancelled() {
            self.pool.clear();
        }
    }
}

// === impl InFlight ===

impl InFlight {
    pub(crate) fn target(&self) -> &Target {
        &self.0
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let was_last = self.0.requests.fetch_sub(1, Ordering::SeqCst) == 1;
        if was_last && self.0.is_draining() {
            self.0.signal.report();
        }
    }
}
