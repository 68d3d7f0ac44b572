//! A bounded map whose entries expire.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::UPSTREAM_ENTRIES;

#[derive(Default)]
pub(crate) struct ExpiringMap<V>(Mutex<BTreeMap<String, (V, Instant)>>);

// === impl ExpiringMap ===

impl<V: Clone> ExpiringMap<V> {
    /// Returns a value and the time until it expires.
    pub(crate) fn get(&self, key: &str) -> Option<(V, Duration)> {
        let (value, until) = self.0.lock().get(key)?.clone();
        Some((value, until.checked_duration_since(Instant::now())?))
    }

    /// Stores a value, unless the map is full.
    pub(crate) fn insert(&self, key: &str, value: V, lifetime: Duration) {
        let (mut entries, now) = (self.0.lock(), Instant::now());
        entries.retain(|other, (_, until)| *until > now && other != key);
        if entries.len() < UPSTREAM_ENTRIES {
            entries.insert(key.to_owned(), (value, now + lifetime));
        }
    }
}
