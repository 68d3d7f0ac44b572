//! Tracks the resources whose last reconcile run failed, with the error and the backoff of each.
//!
//! A failure does not end the process, because the next leader would act on the same state and fail too.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Key;
use crate::backoff::exponential;

/// Limits on how many failing resources a status lists, and on the length of each error message. The length is limited
/// because an error can quote its input.
const MAX_LISTED: usize = 20;
const MESSAGE_LENGTH: usize = 500;

/// The resources that one reconciler is failing to reconcile.
#[derive(Debug)]
pub(super) struct Failures<K> {
    keys: BTreeMap<K, Entry>,
    /// The initial and maximum retry delays.
    backoff: (Duration, Duration),
}

#[derive(Debug)]
struct Entry {
    message: String,
    /// The number of consecutive failures before the last one.
    earlier_failures: u32,
}

/// Truncates a message to `MESSAGE_LENGTH` characters.
pub(super) fn shorten(message: &str) -> String {
    message.chars().take(MESSAGE_LENGTH).collect()
}

// === impl Failures ===

impl<K: Key> Failures<K> {
    pub(super) fn new(backoff: (Duration, Duration)) -> Self {
        Self { keys: BTreeMap::new(), backoff }
    }

    /// Records a failure and returns the delay before the retry.
    pub(super) fn add(&mut self, key: &K, message: &str) -> Duration {
        let (first, longest) = self.backoff;
        let earlier_failures = self.keys.get(key).map_or(0, |entry| entry.earlier_failures.saturating_add(1));
        self.keys.insert(key.clone(), Entry { message: shorten(message), earlier_failures });
        exponential(first, longest, earlier_failures)
    }

    /// Forgets the failures of the resource `key`. Returns whether it was failing.
    pub(super) fn remove(&mut self, key: &K) -> bool {
        self.keys.remove(key).is_some()
    }

    pub(super) fn contains(&self, key: &K) -> bool {
        self.keys.contains_key(key)
    }

    /// Returns the first `MAX_LISTED` failing resources with their error messages, and the total number of failing
    /// resources.
    pub(super) fn report(&self) -> (BTreeMap<String, String>, usize) {
        let listed = self.keys.iter().take(MAX_LISTED);
        (listed.map(|(key, entry)| (key.to_string(), entry.message.clone())).collect(), self.keys.len())
    }
}
