//! The condition keys of a request. Their names are case-insensitive, and their values are not.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat};

use crate::core::time::Timestamp;

/// Condition keys and their values. A key without values is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context(BTreeMap<String, Vec<String>>);

// === impl Context ===

impl Context {
    /// Sets a key to one value.
    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        self.0.insert(key.to_lowercase(), vec![value.into()]);
    }

    /// Sets a multivalued key, such as `aws:TagKeys`.
    pub fn set_all(&mut self, key: &str, values: impl IntoIterator<Item = String>) {
        self.0.insert(key.to_lowercase(), values.into_iter().collect());
    }

    /// Adds `PREFIX/KEY` for each tag. Tags whose keys differ only in case become values of one key.
    pub fn set_tags(&mut self, prefix: &str, tags: &BTreeMap<String, String>) {
        for (key, value) in tags {
            self.0.entry(format!("{prefix}/{key}").to_lowercase()).or_default().push(value.clone());
        }
    }

    /// Sets `aws:CurrentTime` and `aws:EpochTime`.
    pub fn set_time(&mut self, now: Timestamp) {
        let time = DateTime::from_timestamp_millis(now.unix_ms()).unwrap_or_default();
        self.set("aws:CurrentTime", time.to_rfc3339_opts(SecondsFormat::Secs, true));
        self.set("aws:EpochTime", time.timestamp().to_string());
    }

    /// Returns the values of a condition key, or an empty slice if the key is absent.
    pub fn get(&self, key: &str) -> &[String] {
        self.values(&key.to_lowercase())
    }

    /// Returns the values of a condition key that is already in lower case.
    pub(super) fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }
}
