//! Target groups, and the algorithms that choose a target. No algorithm's cost depends on the number of targets.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_proto::traffic::v1 as wire;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use wire::Algorithm;

use crate::balancing::candidates::{Candidates, Members};
use crate::balancing::counters::GroupCounters;
use crate::balancing::signal::Signal;
use crate::balancing::target::Target;

/// A target group: the targets across which requests are balanced.
#[derive(Debug)]
pub(crate) struct Group {
    /// The value of the stickiness cookie that routes a client back to this group.
    pub(crate) cookie: String,
    pub(crate) stickiness: Option<wire::Stickiness>,
    pub(crate) protocol: wire::Protocol,
    /// Whether connections to targets start with a PROXY protocol header that carries the client's address.
    pub(crate) sends_proxy_header: bool,
    /// Whether requests wait while no target is ready.
    pub(crate) holds_requests: bool,
    algorithm: Algorithm,
    slow_start: Duration,
    /// The minimum count and the minimum percentage of healthy targets. If the group falls below either, all its
    /// targets receive requests (fail open).
    min_healthy: (usize, usize),
    turn: AtomicUsize,
    /// The group's request and response counters.
    pub(crate) counters: Arc<GroupCounters>,
    /// The change notifier that the group shares with its targets.
    pub(crate) signal: Arc<Signal>,
    candidates: RwLock<Candidates>,
    /// The configuration message that the current targets were built from.
    config: Mutex<Arc<wire::TargetGroup>>,
}

/// The limit of zone preference. A target in the proxy's own zone is preferred until it has this many more requests in
/// flight than a target chosen from all zones.
const ZONE_SPILLOVER_REQUESTS: usize = 16;

/// The largest group in which the least-outstanding-requests algorithm compares all targets. In larger groups it
/// compares only two ("the power of two choices").
const FULL_SCAN_TARGETS: usize = 8;

// === impl Group ===

impl Group {
    /// Creates a group without targets. It inherits the round-robin position and the counters of `before`, the group's
    /// previous version.
    pub(crate) fn new(
        told: &wire::TargetGroup,
        cookie: String,
        signal: Arc<Signal>,
        before: Option<&Self>,
    ) -> Self {
        let count = |given: u32| usize::try_from(given).unwrap_or(usize::MAX);
        Self {
            cookie,
            stickiness: told.stickiness.clone(),
            protocol: told.protocol(),
            sends_proxy_header: told.tells_client,
            holds_requests: told.holds_requests,
            algorithm: told.algorithm(),
            slow_start: Duration::from_secs(told.slow_start_s.into()),
            min_healthy: (count(told.least_healthy).max(1), count(told.least_healthy_percent)),
            turn: AtomicUsize::new(before.map_or(0, |before| before.turn.load(Ordering::Relaxed))),
            counters: before.map(|before| Arc::clone(&before.counters)).unwrap_or_default(),
            signal,
            candidates: RwLock::default(),
            config: Mutex::default(),
        }
    }

    pub(crate) fn targets(&self) -> Arc<[Arc<Target>]> {
        Arc::clone(&self.candidates.read().members.all)
    }

    pub(crate) fn config(&self) -> Arc<wire::TargetGroup> {
        Arc::clone(&self.config.lock())
    }

    /// Returns whether `reported` equals the group's current configuration.
    pub(crate) fn has_config(&self, reported: &Arc<wire::TargetGroup>) -> bool {
        let own = self.config();
        Arc::ptr_eq(&own, reported) || own == *reported
    }

    /// Returns whether the received group `reported` has the same balancing settings as this one. If so, only the
    /// targets need updating ([`Self::set_targets`]).
    pub(crate) fn has_settings_of(&self, reported: &wire::TargetGroup) -> bool {
        let own = self.config();
        let numbers = |it: &wire::TargetGroup| {
            (
                it.protocol,
                it.algorithm,
                it.tells_client,
                it.holds_requests,
                it.slow_start_s,
                it.least_healthy,
                it.least_healthy_percent,
            )
        };
        numbers(&own) == numbers(reported) && own.stickiness == reported.stickiness
    }

    /// Replaces the targets. `zone` is this proxy's availability zone.
    pub(crate) fn set_targets(
        &self,
        targets: Vec<Arc<Target>>,
        reported: Arc<wire::TargetGroup>,
        zone: &str,
    ) {
        let near = reported.zones.iter().filter(|(_, of)| !zone.is_empty() && *of == zone);
        let near = near.filter_map(|(address, _)| address.parse().ok()).collect();
        let members = Arc::new(Members::new(targets, near, self.stickiness.is_some()));
        let candidates = Candidates::new(members, self.signal.version(), self.slow_start);
        *self.candidates.write() = candidates;
        *self.config.lock() = reported;
    }

    /// Chooses the target for the next request, excluding the addresses in `but`. If too few targets are healthy, it
    /// chooses among all of them, because a target that only appears unhealthy can still serve some requests.
    ///
    /// A project's group then tries the targets that have ever been healthy first. A wrong health check fails the old
    /// and the new version alike, but only the old one is known to work.
    pub(crate) fn next(&self, tried: &[SocketAddr], entropy: &Entropy) -> Option<Arc<Target>> {
        // A retry does not count as a new request.
        if tried.is_empty() {
            self.counters.count_request();
        }
        let candidates = self.candidates();
        let (all, healthy) = (&candidates.members.all, &candidates.healthy);
        let (least, percent) = self.min_healthy;
        let is_enough = healthy.len() >= least && healthy.len() * 100 >= percent * all.len();
        let draw = Selection { turn: self.turn.fetch_add(1, Ordering::Relaxed), tried, entropy };
        let preferred =
            || draw.prefer_same_zone(&candidates).or_else(|| self.choose(healthy, &candidates.warm, &draw));
        let fail_open = || {
            let lists = [&candidates.proven[..], &candidates.reachable[..], &all[..]];
            lists.into_iter().find_map(|targets| self.choose(targets, &[], &draw))
        };
        is_enough.then(preferred).flatten().or_else(fail_open).cloned()
    }

    /// Returns whether a request has to wait for a target. An ejected target is tried instead, as in any other group.
    pub(crate) fn must_hold(&self) -> bool {
        self.holds_requests && {
            let candidates = self.candidates();
            candidates.healthy.is_empty()
                && candidates.members.all.iter().all(|it| it.healthy_since().is_none())
        }
    }

    /// Returns the target that a stickiness cookie identifies, if that target is healthy.
    pub(crate) fn with_cookie(&self, cookie: &[u8]) -> Option<Arc<Target>> {
        self.candidates.read().members.with_cookie(cookie).filter(|target| target.is_healthy()).cloned()
    }

    /// Returns the target for a client address. The choice stays the same while that target is registered and healthy.
    pub(crate) fn for_client(&self, client: IpAddr, but: &[SocketAddr]) -> Option<Arc<Target>> {
        self.candidates().for_client(client, but).cloned()
    }

    fn candidates(&self) -> RwLockReadGuard<'_, Candidates> {
        let known = self.candidates.read();
        if known.is_current(self.signal.version()) {
            return known;
        }
        drop(known);
        let mut known = self.candidates.write();
        let version = self.signal.version();
        if !known.is_current(version) {
            *known = Candidates::new(Arc::clone(&known.members), version, self.slow_start);
        }
        RwLockWriteGuard::downgrade(known)
    }

    fn choose<'a>(
        &self,
        targets: &'a [Arc<Target>],
        warm: &'a [Arc<Target>],
        selection: &Selection<'_>,
    ) -> Option<&'a Arc<Target>> {
        match self.algorithm {
            Algorithm::LeastOutstandingRequests => selection.least_outstanding(targets),
            Algorithm::Random => selection.random(targets),
            Algorithm::RoundRobin | Algorithm::Unspecified => {
                let next = selection.at(targets, selection.turn)?;
                if warm.is_empty() || self.accepts_turn(next, selection.entropy) {
                    return Some(next);
                }
                selection.random(warm).or(Some(next))
            }
        }
    }

    /// Decides whether a target accepts its round-robin turn. During slow start, the probability grows with the time
    /// that the target has been healthy.
    fn accepts_turn(&self, target: &Target, entropy: &Entropy) -> bool {
        let healthy_for = target.healthy_since().map(|since| since.elapsed()).unwrap_or_default();
        let share = healthy_for.as_millis() * 1_000 / self.slow_start.as_millis().max(1);
        share >= 1_000 || u128::from(entropy.below(1_000)) < share
    }
}

/// The inputs for choosing one target.
struct Selection<'a> {
    turn: usize,
    /// The targets that this request has already tried.
    tried: &'a [SocketAddr],
    entropy: &'a Entropy,
}

// === impl Selection ===

impl Selection<'_> {
    /// Returns the first untried target at or after `position`, wrapping around.
    fn at<'t>(&self, targets: &'t [Arc<Target>], position: usize) -> Option<&'t Arc<Target>> {
        let (before, after) = targets.split_at(position.checked_rem(targets.len())?);
        after.iter().chain(before).find(|target| !self.tried.contains(&target.address))
    }

    fn random<'t>(&self, targets: &'t [Arc<Target>]) -> Option<&'t Arc<Target>> {
        self.at(targets, self.entropy.below(targets.len() as u64) as usize)
    }

    /// Returns a target with the fewest requests in flight. Ties are broken round-robin.
    fn least_outstanding<'t>(&self, targets: &'t [Arc<Target>]) -> Option<&'t Arc<Target>> {
        if targets.len() > FULL_SCAN_TARGETS {
            let two = [self.at(targets, self.turn)?, self.random(targets)?];
            return two.into_iter().min_by_key(|target| target.requests());
        }
        let left = || targets.iter().filter(|target| !self.tried.contains(&target.address));
        let fewest = left().map(|target| target.requests()).min()?;
        let alike = || left().filter(|target| target.requests() <= fewest);
        alike().nth(self.turn % alike().count().max(1)).or_else(|| self.at(targets, self.turn))
    }

    /// Returns a target in this proxy's zone, unless it is much busier than the least busy target of any zone.
    fn prefer_same_zone<'t>(&self, candidates: &'t Candidates) -> Option<&'t Arc<Target>> {
        let near = self.least_outstanding(&candidates.same_zone)?;
        let is_free = |other: &Arc<Target>| near.requests() <= other.requests() + ZONE_SPILLOVER_REQUESTS;
        (near.requests() <= ZONE_SPILLOVER_REQUESTS
            || self.least_outstanding(&candidates.healthy).is_none_or(is_free))
        .then_some(near)
    }
}

#[cfg(test)]
mod tests;
