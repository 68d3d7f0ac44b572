//! Keys whose round panicked, and when each is retried.
//!
//! Ending the process would not help: the next leader would plan from the same state and panic too.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Key, Status};

/// The delay before the first retry; it doubles with every panic.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// The longest delay, and so the longest wait after an operator has removed the cause.
const LAST_RETRY: Duration = Duration::from_secs(60);
/// Keys in a status, and characters of each message: a panic can quote its input.
const LISTED: usize = 20;
const MESSAGE_LENGTH: usize = 500;

/// The quarantined keys of one reconciler.
#[derive(Debug)]
pub(super) struct Quarantine<K>(BTreeMap<K, Entry>);

#[derive(Debug)]
struct Entry {
    message: String,
    delay: Duration,
    retry_at: Instant,
}

// === impl Quarantine ===

impl<K: Key> Quarantine<K> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Records a panic and returns the delay before the retry.
    pub(super) fn add(&mut self, key: &K, message: &str, now: Instant) -> Duration {
        let delay = self.0.get(key).map_or(FIRST_RETRY, |entry| (entry.delay * 2).min(LAST_RETRY));
        let message = message.chars().take(MESSAGE_LENGTH).collect();
        self.0.insert(key.clone(), Entry { message, delay, retry_at: now + delay });
        delay
    }

    /// Returns whether the key was quarantined.
    pub(super) fn release(&mut self, key: &K) -> bool {
        self.0.remove(key).is_some()
    }

    /// When the key may run again, if it is quarantined.
    pub(super) fn retry_at(&self, key: &K) -> Option<Instant> {
        self.0.get(key).map(|entry| entry.retry_at)
    }

    pub(super) fn report(&self, status: &mut Status) {
        let listed = self.0.iter().take(LISTED);
        status.quarantined = listed.map(|(key, entry)| (key.to_string(), entry.message.clone())).collect();
        status.quarantined_count = self.0.len();
    }
}
