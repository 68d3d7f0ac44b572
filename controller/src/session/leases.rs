//! Which instances somebody vouched for lately. Held by every controller, believed only on the leader.
//!
//! In memory and in monotonic time: liveness never enters the log. After a change of leader every lease starts anew,
//! because the new leader has heard of nobody yet.
//!
//! Silence counts only while it can be the instance's fault. The clock stops while this controller is stalled, and leases are
//! extended while silent instances keep returning: then the rest are probably waiting for an overloaded controller.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use berth_model::core::id::InstanceId;
use berth_model::state::{Installation, State};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A leader uses the leases every second. Of a longer pause than this, the rest does not count as silence.
const LONGEST_STEP: Duration = Duration::from_secs(2);

/// This many silent instances that return within [`RECOVERY_WINDOW`] extend the leases of the others.
const RECOVERY_INSTANCES: usize = 5;
const RECOVERY_WINDOW: Duration = Duration::from_secs(5);

/// No lease is extended beyond this silence, so that instances that come and go cannot hide a lost one.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);

/// Cheap to clone; all clones share the leases.
#[derive(Clone, Debug)]
pub struct Leases(Arc<Mutex<Inner>>);

/// Times are on a clock that starts with the leases and does not count stalls.
#[derive(Debug)]
struct Inner {
    now: Duration,
    /// When that clock was last advanced.
    advanced_at: Instant,
    heard: BTreeMap<InstanceId, Duration>,
    /// The instances that were found silent and have not returned.
    suspects: BTreeSet<InstanceId>,
    /// When the last few of them returned.
    returns: VecDeque<Duration>,
    /// When many were last returning.
    recovering_at: Option<Duration>,
}

// === impl Inner ===

impl Inner {
    fn new() -> Self {
        Self {
            now: Duration::ZERO,
            advanced_at: Instant::now(),
            heard: BTreeMap::new(),
            suspects: BTreeSet::new(),
            returns: VecDeque::new(),
            recovering_at: None,
        }
    }

    fn advance(&mut self) -> Duration {
        let before = std::mem::replace(&mut self.advanced_at, Instant::now());
        self.now += (self.advanced_at - before).min(LONGEST_STEP);
        self.now
    }

    fn note_return(&mut self) {
        self.returns.push_back(self.now);
        if self.returns.len() == RECOVERY_INSTANCES
            && self.returns.pop_front().is_some_and(|first| self.now - first <= RECOVERY_WINDOW)
        {
            self.recovering_at = Some(self.now);
        }
    }
}

// === impl Leases ===

impl Default for Leases {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Inner::new())))
    }
}

impl Leases {
    /// Starts every lease anew.
    pub fn reset(&self) {
        *self.0.lock() = Inner::new();
    }

    /// Some controller holds the sessions of these instances at this moment.
    pub fn vouch(&self, instances: impl IntoIterator<Item = InstanceId>) {
        let mut leases = self.0.lock();
        let now = leases.advance();
        for id in instances {
            leases.heard.insert(id, now);
            if leases.suspects.remove(&id) {
                leases.note_return();
            }
        }
    }

    /// For each instance that counts as connected and that nobody vouched for within `window`: for how long nobody has.
    ///
    /// One that was vouched for a moment ago is not silent: a planner that took it for that would see every instance
    /// silent all the time, and never declare one lost.
    pub fn silent(&self, state: &State, window: Duration) -> BTreeMap<InstanceId, Duration> {
        let mut leases = self.0.lock();
        let now = leases.advance();
        let extended = leases.recovering_at.map_or(Duration::MAX, |at| window + (now - at));
        let mut silent = BTreeMap::new();
        for instance in state.instances().filter(|instance| instance.connected) {
            let silence = now - leases.heard.get(&instance.id).copied().unwrap_or_default();
            if silence > window {
                leases.suspects.insert(instance.id);
                silent.insert(
                    instance.id,
                    if silence < RECOVERY_LIMIT { silence.min(extended) } else { silence },
                );
            }
        }
        silent
    }

    /// Keeps nothing of instances that no region has.
    pub fn forget_unknown(&self, state: &Installation) {
        let mut leases = self.0.lock();
        leases.heard.retain(|id, _| state.region_of_instance(*id).is_some());
        leases.suspects.retain(|id| state.region_of_instance(*id).is_some());
    }

    /// Instances that count as lost, or without an agent, and that somebody vouched for within `window`.
    pub fn returned(&self, state: &State, window: Duration) -> Vec<InstanceId> {
        let mut leases = self.0.lock();
        let now = leases.advance();
        let lost = state.instances().filter(|instance| !instance.has_agent());
        let vouched = |id: &InstanceId| leases.heard.get(id).is_some_and(|heard| now - *heard <= window);
        lost.map(|instance| instance.id).filter(vouched).collect()
    }
}

#[cfg(test)]
mod tests;
