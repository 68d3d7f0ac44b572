//! Liveness leases: when a controller last reported a session for each instance. Every controller has leases, but only
//! the leader's are used.
//!
//! Leases are held in memory and use monotonic time: liveness never enters the Raft log. After a leader change every
//! lease restarts, because the new leader has received no reports yet.
//!
//! Time without a report (*silence*) counts against an instance only while the instance could be at fault. The lease
//! clock stops while this controller is stalled. While silent instances keep reconnecting, the leases of the others are
//! extended, because those are probably waiting for an overloaded controller.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use berth_state::state::{Installation, State};
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::witnesses::{SilenceReports, WITNESSES};
use crate::relay::peer_evidence::PeerEvidence;

/// A lease that was not renewed for this long has missed a liveness report.
pub const OVERDUE: Duration = Duration::from_millis(1_250);

/// The longest step by which the clock that times the instances' leases advances. A leader uses the leases every
/// second, so a longer gap means that this controller was stalled. The excess does not count against any instance.
const MAX_STEP: Duration = Duration::from_secs(2);

/// If this many instances that had stopped reporting reconnect within [`RECOVERY_WINDOW`], the leases of the instances
/// that are still not reporting are extended.
const RECOVERY_INSTANCES: usize = 5;
const RECOVERY_WINDOW: Duration = Duration::from_secs(5);

/// An instance's lease is no longer extended once the instance has been silent for this long, so that flapping
/// instances cannot hide a lost one.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);

/// The liveness leases of all instances. Cheap to clone; clones share the leases.
#[derive(Clone, Debug)]
pub struct Leases(Arc<Mutex<Inner>>);

/// The leases of container instances. The `Duration` fields are times on a clock that starts at zero and does not
/// advance while the controller is stalled.
#[derive(Debug)]
struct Inner {
    now: Duration,
    /// When `now`, the clock that times the leases, was last advanced.
    advanced_at: Instant,
    renewed_at: BTreeMap<InstanceId, Duration>,
    /// When `silent` last ran.
    checked_at: Duration,
    connections: BTreeMap<InstanceId, Connected>,
    /// The instances that missed their heartbeats and have not reconnected.
    suspects: BTreeSet<InstanceId>,
    /// The times of the last few reconnections by instances that had missed their heartbeats.
    reconnects: VecDeque<Duration>,
    /// The time of the last mass reconnection, in which at least [`RECOVERY_INSTANCES`] instances that had missed their
    /// heartbeats reconnected within one [`RECOVERY_WINDOW`].
    recovering_at: Option<Duration>,
    /// The silent neighbours that each instance reported with its last renewal.
    silence_reports: SilenceReports,
}

/// An instance's connection, as the state records it.
#[derive(Clone, Copy, Debug)]
struct Connected {
    /// The instance's `connected_at`.
    at: Timestamp,
    /// The last check before that value appeared. A follower reports a session up to a second after the instance has
    /// registered, so silence counts from that check at the earliest.
    since: Duration,
}

// === impl Inner ===

impl Inner {
    fn new() -> Self {
        Self {
            now: Duration::ZERO,
            advanced_at: Instant::now(),
            renewed_at: BTreeMap::new(),
            checked_at: Duration::ZERO,
            connections: BTreeMap::new(),
            suspects: BTreeSet::new(),
            reconnects: VecDeque::new(),
            recovering_at: None,
            silence_reports: SilenceReports::new(),
        }
    }

    fn advance(&mut self) -> Duration {
        let before = std::mem::replace(&mut self.advanced_at, Instant::now());
        self.now += (self.advanced_at - before).min(MAX_STEP);
        self.now
    }

    fn record_reconnect(&mut self) {
        self.reconnects.push_back(self.now);
        if self.reconnects.len() == RECOVERY_INSTANCES
            && self.reconnects.pop_front().is_some_and(|first| self.now - first <= RECOVERY_WINDOW)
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
    /// Restarts the liveness lease of every instance.
    pub fn reset(&self) {
        *self.0.lock() = Inner::new();
    }

    /// Renews the leases of these instances, whose agents are connected to some controller right now.
    pub fn renew(&self, instances: impl IntoIterator<Item = InstanceId>) {
        let mut leases = self.0.lock();
        let now = leases.advance();
        for id in instances {
            leases.renewed_at.insert(id, now);
            leases.silence_reports.remove(&id);
            if leases.suspects.remove(&id) {
                leases.record_reconnect();
            }
        }
    }

    /// Returns each connected instance whose lease was not renewed within `window`, with how long it has been silent.
    ///
    /// Recently renewed instances must be left out: the planner treats every listed instance as silent, and declares
    /// none lost if all are silent.
    pub fn silent(&self, state: &State, window: Duration) -> BTreeMap<InstanceId, Duration> {
        let mut leases = self.0.lock();
        let now = leases.advance();
        let extended = leases.recovering_at.map_or(Duration::MAX, |at| window + (now - at));
        let last_check = std::mem::replace(&mut leases.checked_at, now);

        let mut silent = BTreeMap::new();
        for instance in state.instances().filter(|instance| instance.connected) {
            let current = Connected { at: instance.connected_at, since: last_check };
            let known = leases.connections.entry(instance.id).or_insert(current);
            if known.at != current.at {
                *known = current;
            }
            let since = known.since;

            let renewed_at = leases.renewed_at.get(&instance.id).copied().unwrap_or(Duration::ZERO);
            let silence = now - renewed_at.max(since);
            if silence > window {
                leases.suspects.insert(instance.id);
                let counted = if silence < RECOVERY_LIMIT { silence.min(extended) } else { silence };
                silent.insert(instance.id, counted);
            }
        }
        silent
    }

    /// Records which neighbours these instances cannot reach. A report holds until its instance's lease is renewed
    /// again or is overdue.
    pub fn record_silence(&self, reports: SilenceReports) {
        self.0.lock().silence_reports.extend(reports);
    }

    /// Compares the agents' reports about their neighbours with the leases. Call it after [`Self::silent`].
    pub fn peer_evidence(&self, state: &State) -> PeerEvidence {
        let mut leases = self.0.lock();
        let now = leases.advance();
        let Inner { renewed_at, connections, silence_reports, .. } = &mut *leases;
        let is_overdue = |id: &InstanceId| {
            let connected_at = connections.get(id).map_or(now, |connected| connected.since);
            now - renewed_at.get(id).copied().unwrap_or(Duration::ZERO).max(connected_at) > OVERDUE
        };

        silence_reports.retain(|id, _| renewed_at.contains_key(id) && !is_overdue(id));
        if silence_reports.is_empty() {
            return PeerEvidence::None;
        }

        let mut overdue = state.instances().filter(|instance| instance.connected && is_overdue(&instance.id));
        // Several silent hosts suggest a fault of the network, which the timeout's rules for zones handle.
        let (Some(instance), None) = (overdue.next(), overdue.next()) else {
            return PeerEvidence::Incomplete;
        };

        let is_witness =
            |blocks: &&Vec<_>| instance.network.is_some_and(|network| blocks.contains(&network.block));
        if silence_reports.values().filter(is_witness).count() >= WITNESSES {
            PeerEvidence::Unreachable(instance.id)
        } else {
            PeerEvidence::Incomplete
        }
    }

    /// Drops the leases of instances that no longer exist in any region.
    pub fn forget_unknown(&self, state: &Installation) {
        let mut leases = self.0.lock();
        leases.renewed_at.retain(|id, _| state.region_of_instance(*id).is_some());
        leases.connections.retain(|id, _| state.region_of_instance(*id).is_some());
        leases.suspects.retain(|id| state.region_of_instance(*id).is_some());
    }

    /// Returns the instances that have come back: the state records them as lost or without an agent, but their lease
    /// was renewed within `window`.
    pub fn reconnected(&self, state: &State, window: Duration) -> Vec<InstanceId> {
        let mut leases = self.0.lock();
        let now = leases.advance();
        let lost = state.instances().filter(|instance| !instance.has_agent());
        let vouched = |id: &InstanceId| leases.renewed_at.get(id).is_some_and(|heard| now - *heard <= window);
        lost.map(|instance| instance.id).filter(vouched).collect()
    }
}

#[cfg(test)]
mod tests;
