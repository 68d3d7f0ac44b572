//! The status that a reconciler reports, and the tracking of resources that do not converge.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Key, Outcome};

/// A reconciler's recent activity and pending work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The reconciler's name.
    pub name: &'static str,
    /// The number of completed reconcile runs.
    pub rounds: u64,
    /// The total number of commands that reconcile runs have issued.
    pub commands: u64,
    /// The number of resources that are waiting, either for their due time or because of the concurrency limit.
    pub queue_length: usize,
    /// The number of resources being reconciled.
    pub in_flight: usize,
    /// The time from the end of the last reconcile run until the next resource is due.
    pub next_wake: Option<Duration>,
    /// The most recently completed reconcile run.
    pub last: Option<Round>,
    /// The first 20 resources that are not converging: too many consecutive reconcile runs have left work unfinished.
    pub unconverged: Vec<String>,
    /// The total number of resources that are not converging.
    pub unconverged_count: usize,
    /// The first 20 resources whose last reconcile run panicked or hung, each with a description.
    pub quarantined: BTreeMap<String, String>,
    /// The total number of quarantined resources: those whose last reconcile run panicked or hung.
    pub quarantined_count: usize,
    /// The first 20 resources whose last reconcile run returned an error, each with the error.
    pub failing: BTreeMap<String, String>,
    /// The total number of resources whose last reconcile run returned an error.
    pub failing_count: usize,
    /// The most recent error, panic or hang, even if the affected resource has recovered.
    pub last_failure: Option<Failure>,
}

/// A reconcile run that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The key of the resource whose reconcile run failed. Empty if listing the resources failed.
    pub key: String,
    pub message: String,
    /// When the failed reconcile run ended.
    pub at: Instant,
}

/// A summary of one completed reconcile run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    pub key: String,
    /// A human-readable explanation of what the reconcile run did.
    pub reason: String,
    /// Whether the resource needed no further work.
    pub quiescent: bool,
    pub duration: Duration,
    /// When the reconcile run ended.
    pub ended: Instant,
}

/// The maximum number of non-converging resources that a status lists. It is enough to show a pattern, and small
/// because every reader copies the status.
pub(super) const MAX_UNCONVERGED_LISTED: usize = 20;

/// Counts, for each resource, the consecutive reconcile runs that left work unfinished. Counts of zero are not stored.
#[derive(Debug)]
pub(super) struct ConvergenceTracker<K> {
    after: u32,
    rounds: BTreeMap<K, u32>,
}

/// How a reconcile run changed the convergence state of its resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Convergence {
    /// Nothing to report: the resource has converged, or has not yet had enough reconcile runs to be rate-limited.
    Ordinary,
    /// With this reconcile run, the resource reached the limit of consecutive runs that leave work unfinished.
    LimitReached,
    /// The resource was already rate-limited, and has still not converged.
    Unconverged,
    /// The resource was rate-limited and has now converged.
    Converged,
}

// === impl Restless ===

impl<K: Key> ConvergenceTracker<K> {
    pub(super) fn new(after: u32) -> Self {
        Self { after, rounds: BTreeMap::new() }
    }

    pub(super) fn observe(&mut self, key: &K, outcome: &Outcome) -> Convergence {
        if outcome.quiescent {
            let rounds = self.rounds.remove(key).unwrap_or(0);
            return if rounds >= self.after { Convergence::Converged } else { Convergence::Ordinary };
        }
        let rounds = self.rounds.entry(key.clone()).or_default();
        *rounds = rounds.saturating_add(1);
        match (*rounds).cmp(&self.after) {
            std::cmp::Ordering::Less => Convergence::Ordinary,
            std::cmp::Ordering::Equal => Convergence::LimitReached,
            std::cmp::Ordering::Greater => Convergence::Unconverged,
        }
    }

    /// Returns the resources that have reached the limit of consecutive reconcile runs that leave work unfinished.
    pub(super) fn keys(&self) -> impl Iterator<Item = &K> {
        self.rounds.iter().filter(|(_, rounds)| **rounds >= self.after).map(|(key, _)| key)
    }
}
