//! The status that a reconciler reports, and the tracking of keys that do not converge.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Key, Outcome};

/// A reconciler's recent activity and pending work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The reconciler's name.
    pub name: &'static str,
    /// The number of completed rounds.
    pub rounds: u64,
    /// The total number of commands that rounds have issued.
    pub commands: u64,
    /// The number of keys that are waiting for their due time or for a free slot.
    pub queue_length: usize,
    /// The number of keys whose round is running.
    pub in_flight: usize,
    /// The time from the end of the last round until the next key is due.
    pub next_wake: Option<Duration>,
    /// The most recently completed round.
    pub last: Option<Round>,
    /// The first 20 keys that are not converging, that is, that had too many consecutive non-quiescent rounds.
    pub restless: Vec<String>,
    /// The total number of keys that are not converging.
    pub restless_count: usize,
    /// The keys whose last round panicked or hung, with a description; the first 20 of them.
    pub quarantined: BTreeMap<String, String>,
    /// The total number of quarantined keys.
    pub quarantined_count: usize,
    /// The keys whose last round returned an error, with the error; the first 20 of them.
    pub failing: BTreeMap<String, String>,
    /// The total number of failing keys.
    pub failing_count: usize,
    /// The most recent error, panic or hang, even if its key has recovered.
    pub last_failure: Option<Failure>,
}

/// A round that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The key of the failed round. Empty if listing the keys failed.
    pub key: String,
    pub message: String,
    /// When the failed round ended.
    pub at: Instant,
}

/// A summary of one completed reconciliation round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    pub key: String,
    /// A human-readable explanation of what the round did.
    pub reason: String,
    /// Whether the key needed no further work.
    pub quiescent: bool,
    pub duration: Duration,
    /// When the round ended.
    pub ended: Instant,
}

/// The maximum number of non-converging keys in a status. It is enough to show a pattern, and small because every
/// reader copies the status.
pub(super) const RESTLESS_LISTED: usize = 20;

/// Counts the consecutive non-quiescent rounds of each key. Keys with a count of zero are not stored.
#[derive(Debug)]
pub(super) struct Restless<K> {
    after: u32,
    rounds: BTreeMap<K, u32>,
}

/// How a round changed the convergence state of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rest {
    /// Nothing to report: the key is quiescent, or has had too few non-quiescent rounds to be rate-limited.
    Ordinary,
    /// With this round, the key reached the limit of consecutive non-quiescent rounds.
    Lost,
    /// The key was already over the limit, and has still not converged.
    Restless,
    /// The key was rate-limited and has now converged.
    Found,
}

// === impl Restless ===

impl<K: Key> Restless<K> {
    pub(super) fn new(after: u32) -> Self {
        Self { after, rounds: BTreeMap::new() }
    }

    pub(super) fn observe(&mut self, key: &K, outcome: &Outcome) -> Rest {
        if outcome.quiescent {
            let rounds = self.rounds.remove(key).unwrap_or(0);
            return if rounds >= self.after { Rest::Found } else { Rest::Ordinary };
        }
        let rounds = self.rounds.entry(key.clone()).or_default();
        *rounds = rounds.saturating_add(1);
        match (*rounds).cmp(&self.after) {
            std::cmp::Ordering::Less => Rest::Ordinary,
            std::cmp::Ordering::Equal => Rest::Lost,
            std::cmp::Ordering::Greater => Rest::Restless,
        }
    }

    /// Returns the keys that have reached the limit of consecutive non-quiescent rounds.
    pub(super) fn keys(&self) -> impl Iterator<Item = &K> {
        self.rounds.iter().filter(|(_, rounds)| **rounds >= self.after).map(|(key, _)| key)
    }
}
