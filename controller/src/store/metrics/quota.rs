//! Quotas on the number of stored metrics, by publisher. Custom metrics never use the quota of built-in metrics.

use std::collections::BTreeMap;

use super::key::Key;
use crate::limits::{CUSTOM_METRICS, METRIC_KEY_BYTES, METRICS, METRICS_PER_NAMESPACE};

/// The current usage of each metric quota.
#[derive(Default)]
pub(super) struct Quotas {
    built_in: usize,
    custom: usize,
    by_namespace: BTreeMap<String, usize>,
}

// === impl Quotas ===

impl Quotas {
    pub(super) fn of<'a>(keys: impl Iterator<Item = &'a Key>) -> Self {
        let mut quotas = Self::default();
        keys.for_each(|key| quotas.add(key));
        quotas
    }

    pub(super) fn add(&mut self, key: &Key) {
        if key.is_built_in() {
            self.built_in += weight(key);
        } else {
            self.custom += weight(key);
            *self.by_namespace.entry(key.metric.namespace.clone()).or_default() += weight(key);
        }
    }

    /// Returns by how much a new metric would exceed its quota, or 0 if it fits. Per-task metrics may use only half of
    /// the quota for built-in metrics, or half of a namespace's quota.
    pub(super) fn excess(&self, key: &Key) -> usize {
        let over = |used: usize, limit: usize| (used + weight(key)).saturating_sub(limit);
        let share = if key.is_per_task() { 2 } else { 1 };
        if key.is_built_in() {
            return over(self.built_in, METRICS / share);
        }
        let in_namespace = self.by_namespace.get(&key.metric.namespace).copied().unwrap_or(0);
        over(in_namespace, METRICS_PER_NAMESPACE / share).max(over(self.custom, CUSTOM_METRICS))
    }
}

fn weight(key: &Key) -> usize {
    let dimensions: usize = key.metric.dimensions.iter().map(|(name, value)| name.len() + value.len()).sum();
    1 + (key.metric.name.len() + dimensions) / METRIC_KEY_BYTES
}
