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
use crate::balancing::counters::Tally;
use crate::balancing::signal::Signal;
use crate::balancing::target::Target;

/// The targets between which requests are divided.
#[derive(Debug)]
pub(crate) struct Group {
    /// What brings a client back to this group.
    pub(crate) cookie: String,
    pub(crate) stickiness: Option<wire::Stickiness>,
    pub(crate) protocol: wire::Protocol,
    /// Whether connections begin with the address of their client.
    pub(crate) tells_client: bool,
    algorithm: Algorithm,
    slow_start: Duration,
    /// With fewer healthy targets than this, and than so many of a hundred, all get requests.
    least: (usize, usize),
    turn: AtomicUsize,
    /// What became of its requests.
    pub(crate) tally: Arc<Tally>,
    /// Shared with its targets.
    pub(crate) signal: Arc<Signal>,
    candidates: RwLock<Candidates>,
    /// The message that its targets came from.
    told: Mutex<Arc<wire::TargetGroup>>,
}

/// A near target has so many more requests under way than others before those are asked.
const FULL: usize = 16;

/// Up to this many targets are all compared for the fewest requests. Of more, two are ("the power of two choices").
const COMPARED: usize = 8;

// === impl Group ===

impl Group {
    /// A group without targets. It continues the turn and the counters of `before`.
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
            tells_client: told.tells_client,
            algorithm: told.algorithm(),
            slow_start: Duration::from_secs(told.slow_start_s.into()),
            least: (count(told.least_healthy).max(1), count(told.least_healthy_percent)),
            turn: AtomicUsize::new(before.map_or(0, |before| before.turn.load(Ordering::Relaxed))),
            tally: before.map(|before| Arc::clone(&before.tally)).unwrap_or_default(),
            signal,
            candidates: RwLock::default(),
            told: Mutex::default(),
        }
    }

    pub(crate) fn targets(&self) -> Arc<[Arc<Target>]> {
        Arc::clone(&self.candidates.read().members.all)
    }

    pub(crate) fn told(&self) -> Arc<wire::TargetGroup> {
        Arc::clone(&self.told.lock())
    }

    /// Whether a message describes it as it is.
    pub(crate) fn is(&self, told: &Arc<wire::TargetGroup>) -> bool {
        let own = self.told();
        Arc::ptr_eq(&own, told) || own == *told
    }

    /// Whether a message differs at most in what [`Self::set_targets`] and the targets take from it.
    pub(crate) fn has_settings_of(&self, told: &wire::TargetGroup) -> bool {
        let own = self.told();
        let numbers = |it: &wire::TargetGroup| {
            (
                it.protocol,
                it.algorithm,
                it.tells_client,
                it.slow_start_s,
                it.least_healthy,
                it.least_healthy_percent,
            )
        };
        numbers(&own) == numbers(told) && own.stickiness == told.stickiness
    }

    /// Replaces the targets. `zone` is this proxy's.
    pub(crate) fn set_targets(&self, targets: Vec<Arc<Target>>, told: Arc<wire::TargetGroup>, zone: &str) {
        let near = told.zones.iter().filter(|(_, of)| !zone.is_empty() && *of == zone);
        let near = near.filter_map(|(address, _)| address.parse().ok()).collect();
        let members = Arc::new(Members::new(targets, near, self.stickiness.is_some()));
        let candidates = Candidates::new(members, self.signal.version(), self.slow_start);
        *self.candidates.write() = candidates;
        *self.told.lock() = told;
    }

    /// The target for the next request, other than those that were tried. If too few are healthy, all are used: one that only seems
    /// unhealthy still serves some requests.
    pub(crate) fn next(&self, but: &[SocketAddr], entropy: &Entropy) -> Option<Arc<Target>> {
        // A retry is the same request.
        if but.is_empty() {
            self.tally.asked();
        }
        let candidates = self.candidates();
        let (all, healthy) = (&candidates.members.all, &candidates.healthy);
        let (least, percent) = self.least;
        let is_enough = healthy.len() >= least && healthy.len() * 100 >= percent * all.len();
        let draw = Draw { turn: self.turn.fetch_add(1, Ordering::Relaxed), but, entropy };
        let preferred =
            || draw.nearest(&candidates).or_else(|| self.choose(healthy, &candidates.warm, &draw));
        is_enough.then(preferred).flatten().or_else(|| self.choose(all, &[], &draw)).cloned()
    }

    /// The target that a stickiness cookie stands for, if it is healthy.
    pub(crate) fn with_cookie(&self, cookie: &[u8]) -> Option<Arc<Target>> {
        self.candidates.read().members.with_cookie(cookie).filter(|target| target.is_well()).cloned()
    }

    /// The target of a client's address: the same one as long as it is registered and healthy.
    pub(crate) fn of_client(&self, client: IpAddr, but: &[SocketAddr]) -> Option<Arc<Target>> {
        self.candidates().of_client(client, but).cloned()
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
        draw: &Draw<'_>,
    ) -> Option<&'a Arc<Target>> {
        match self.algorithm {
            Algorithm::LeastOutstandingRequests => draw.least_busy(targets),
            Algorithm::Random => draw.random(targets),
            Algorithm::RoundRobin | Algorithm::Unspecified => {
                let next = draw.at(targets, draw.turn)?;
                if warm.is_empty() || self.takes(next, draw.entropy) {
                    return Some(next);
                }
                draw.random(warm).or(Some(next))
            }
        }
    }

    /// Whether a target takes its turn: a new one does so the more often the longer it has been healthy.
    fn takes(&self, target: &Target, entropy: &Entropy) -> bool {
        let healthy_for = target.healthy_since().map(|since| since.elapsed()).unwrap_or_default();
        let share = healthy_for.as_millis() * 1_000 / self.slow_start.as_millis().max(1);
        share >= 1_000 || u128::from(entropy.below(1_000)) < share
    }
}

/// The inputs of one choice.
struct Draw<'a> {
    turn: usize,
    /// Targets that this request has tried.
    but: &'a [SocketAddr],
    entropy: &'a Entropy,
}

// === impl Draw ===

impl Draw<'_> {
    /// The first target from this position on that was not tried.
    fn at<'t>(&self, targets: &'t [Arc<Target>], position: usize) -> Option<&'t Arc<Target>> {
        let (before, after) = targets.split_at(position.checked_rem(targets.len())?);
        after.iter().chain(before).find(|target| !self.but.contains(&target.address))
    }

    fn random<'t>(&self, targets: &'t [Arc<Target>]) -> Option<&'t Arc<Target>> {
        self.at(targets, self.entropy.below(targets.len() as u64) as usize)
    }

    /// Targets with equally few requests take turns.
    fn least_busy<'t>(&self, targets: &'t [Arc<Target>]) -> Option<&'t Arc<Target>> {
        if targets.len() > COMPARED {
            let two = [self.at(targets, self.turn)?, self.random(targets)?];
            return two.into_iter().min_by_key(|target| target.requests());
        }
        let left = || targets.iter().filter(|target| !self.but.contains(&target.address));
        let fewest = left().map(|target| target.requests()).min()?;
        let alike = || left().filter(|target| target.requests() <= fewest);
        alike().nth(self.turn % alike().count().max(1)).or_else(|| self.at(targets, self.turn))
    }

    /// A target in this proxy's zone, unless it is much busier than one in any zone.
    fn nearest<'t>(&self, candidates: &'t Candidates) -> Option<&'t Arc<Target>> {
        let near = self.least_busy(&candidates.near)?;
        let is_free = |other: &Arc<Target>| near.requests() <= other.requests() + FULL;
        (near.requests() <= FULL || self.least_busy(&candidates.healthy).is_none_or(is_free)).then_some(near)
    }
}

#[cfg(test)]
mod tests;
