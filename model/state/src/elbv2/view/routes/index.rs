//! Finds the routing table entries that are specific to one proxy, so that the cost of a reconnect depends on the
//! proxy's host and not on the size of the fleet.
//!
//! The index stores the table digests of a *plain* proxy, which checks no target group and has no task on its host. A
//! real proxy's table differs from a plain proxy's only in the entries that mention the proxy as a health checker, or
//! one of its tasks as a caller (see [`Feature`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::routes::{BUCKETS, bucket, digests};
use imbl::OrdSet;

use super::entry::{Entry, hash};
use crate::servicediscovery::view::admission::{Caller, Clients};

/// An index of the routing table entries that are specific to individual proxies. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Index {
    /// The digest of each hash bucket of entries, for a proxy with no health checks and no local tasks. The first list
    /// leaves out the entries that need private keys, and the second includes them.
    digests: [Arc<Vec<u64>>; 2],
    /// Pairs of the hash of a [`Feature`] (a health checker or a caller) and the key of an entry that mentions it. A
    /// hash collision only causes extra entries to be inspected.
    mentions: OrdSet<(u64, u64)>,
}

#[derive(Hash)]
enum Feature<'a> {
    Checker(&'a str),
    Caller(Caller<'a>),
}

/// Returns the version of a routing table entry for a proxy that runs no health checks and has no local tasks, or
/// `None` if such a proxy does not receive the entry.
pub(super) fn plain_version(entry: &Entry, has_keys: bool) -> Option<u64> {
    let clients = Clients::default();
    entry.is_for(has_keys, &clients).then(|| entry.version("", &clients))
}

fn features(entry: &Entry) -> impl Iterator<Item = u64> {
    let checkers = entry.checkers.iter().flatten().map(|id| Feature::Checker(id));
    let callers = entry.policy.iter().flat_map(|policy| policy.callers()).map(Feature::Caller);
    checkers.chain(callers).map(|feature| hash(&feature))
}

// === impl Index ===

impl Default for Index {
    fn default() -> Self {
        let empty = Arc::new(vec![0; BUCKETS as usize]);
        Self { digests: [Arc::clone(&empty), empty], mentions: OrdSet::new() }
    }
}

impl Index {
    pub(super) fn add(&mut self, key: u64, entry: &Entry) {
        self.mentions.extend(features(entry).map(|feature| (feature, key)));
        self.count(key, entry, u64::wrapping_add);
    }

    pub(super) fn remove(&mut self, key: u64, entry: &Entry) {
        for feature in features(entry) {
            self.mentions.remove(&(feature, key));
        }
        self.count(key, entry, u64::wrapping_sub);
    }

    /// Returns the digest of each hash bucket of routing table entries, for a plain proxy (one with no health checks
    /// and no local tasks).
    pub(super) fn digests(&self, has_keys: bool) -> &[u64] {
        &self.digests[usize::from(has_keys)]
    }

    /// Returns the keys of the routing table entries that may be specific to `proxy`, because of the health checks that
    /// it runs or the client tasks on its host.
    pub fn proxy_specific_keys(&self, proxy: &str, clients: &Clients) -> BTreeSet<u64> {
        let features = clients.callers().map(Feature::Caller).chain([Feature::Checker(proxy)]);
        let mentions = |feature: u64| self.mentions.range((feature, 0)..=(feature, u64::MAX));
        features.flat_map(|feature| mentions(hash(&feature))).map(|(_, key)| *key).collect()
    }

    fn count(&mut self, key: u64, entry: &Entry, combine: fn(u64, u64) -> u64) {
        let at = bucket(key) as usize;
        for (sums, has_keys) in self.digests.iter_mut().zip([false, true]) {
            if let Some(version) = plain_version(entry, has_keys) {
                let sum = &mut Arc::make_mut(sums)[at];
                *sum = combine(*sum, digests([(key, version)].into_iter())[at]);
            }
        }
    }
}
