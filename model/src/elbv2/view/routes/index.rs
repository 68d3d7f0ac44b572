//! Finds what is particular to one proxy in a routing table, so that a reconnect costs what its host has and not what the fleet has.
//!
//! The index has the digests of a *plain* proxy, which checks no group and has no task on its host. A real proxy differs from that only
//! in the entries that mention one of its [`Feature`]s.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::routes::{BUCKETS, bucket, digests};
use imbl::OrdSet;

use super::entry::{Entry, hash};
use crate::servicediscovery::view::admission::{Caller, Clients};

/// See the module. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Index {
    /// Without and with the entries that need private keys.
    digests: [Arc<Vec<u64>>; 2],
    /// The hash of a feature, and the key of an entry. A collision only adds entries to look at.
    mentions: OrdSet<(u64, u64)>,
}

#[derive(Hash)]
enum Feature<'a> {
    Checker(&'a str),
    Caller(Caller<'a>),
}

/// The version of an entry on a plain proxy, if that gets it.
pub(super) fn plain_version(entry: &Entry, has_keys: bool) -> Option<u64> {
    let clients = Clients::default();
    entry.is_for(has_keys, &clients).then(|| entry.render("", &clients).version)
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

    /// The digests of a plain proxy.
    pub(super) fn digests(&self, has_keys: bool) -> &[u64] {
        &self.digests[usize::from(has_keys)]
    }

    /// The keys of the entries that may differ from those of a plain proxy.
    pub(super) fn particular(&self, proxy: &str, clients: &Clients) -> BTreeSet<u64> {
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
