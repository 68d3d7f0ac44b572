//! Computes the routing update for one proxy. The update holds the changes since an earlier version of the table, the
//! hash buckets of entries whose digests differ from the proxy's, or the whole table.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::routes::{BUCKETS, bucket, digests};
use berth_proto::traffic::v1 as wire;
use berth_types::core::diff::changes;
use imbl::OrdMap;

use super::entry::{Entry, Value};
use super::index::{Index, plain_version};
use crate::servicediscovery::view::admission::Clients;

/// One version of a region's routing table.
#[derive(Clone, Debug, Default)]
pub struct Table {
    /// By bucket and key, so that a reconnect reads only the buckets that differ.
    entries: OrdMap<(u32, u64), SharedEntry>,
    pub index: Index,
}

/// The entries that differ between two versions of a routing table, with their old and new values.
#[derive(Debug)]
pub struct Difference<'a>(Vec<[Option<&'a SharedEntry>; 2]>);

/// A proxy that receives routing updates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Subscriber {
    pub id: String,
    /// Whether the proxy may receive private keys.
    pub has_keys: bool,
    pub host: Host,
}

/// The properties of a proxy's host that its routing table depends on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Host {
    /// The host's availability zone, or empty if it is unknown.
    pub zone: String,
    /// Whether clients should be sent to other hosts.
    pub is_withdrawn: bool,
    pub clients: Arc<Clients>,
    /// Whether any agent has this host name. If none does, the host's tasks are unknown, so every task of the region is
    /// treated as local.
    pub(super) is_known: bool,
}

/// A shared routing table entry that is compared by pointer.
#[derive(Clone, Debug)]
struct SharedEntry(Arc<Entry>);

impl PartialEq for SharedEntry {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

// === impl Table ===

impl Table {
    /// Inserts or replaces an entry, and returns its key.
    pub(super) fn put(&mut self, owner: &str, entry: Entry) -> u64 {
        let key = entry.key(owner);
        if self.get(key).is_none_or(|known| *known.0 != entry) {
            self.remove(key);
            self.index.add(key, &entry);
            self.entries.insert((bucket(key), key), SharedEntry(Arc::new(entry)));
        }
        key
    }

    pub(super) fn remove(&mut self, key: u64) {
        if let Some(SharedEntry(old)) = self.entries.remove(&(bucket(key), key)) {
            self.index.remove(key, &old);
        }
    }

    fn get(&self, key: u64) -> Option<&SharedEntry> {
        self.entries.get(&(bucket(key), key))
    }

    /// Returns the entries that have changed since the version `old`.
    pub fn diff_since<'a>(&'a self, old: &'a Self) -> Difference<'a> {
        Difference(changes(&old.entries, &self.entries).map(|(_, old, new)| [old, new]).collect())
    }

    /// Returns the update for a proxy that last received the table `old`. `was` describes the proxy at that time, and
    /// `proxy` describes it now.
    pub fn update(&self, proxy: &Subscriber, old: &Self, was: &Subscriber) -> wire::Update {
        let mut keys: BTreeSet<u64> =
            changes(&old.entries, &self.entries).map(|((_, key), ..)| *key).collect();
        let (before, now) = (&was.host.clients, &proxy.host.clients);
        if before != now {
            let is_affected = |key: &u64| {
                let policy = self.get(*key).and_then(|entry| entry.0.policy.as_ref());
                policy.is_some_and(|policy| policy.distinguishes(before, now))
            };
            let [then, next] =
                [before, now].map(|clients| self.index.proxy_specific_keys(&proxy.id, clients));
            keys.extend(then.union(&next).copied().filter(is_affected));
        }
        let mut update = wire::Update::default();
        for key in keys {
            let (known, entry) = (old.get(key).and_then(|entry| was.version(entry)), self.get(key));
            if known != entry.and_then(|entry| proxy.version(entry)) {
                match entry.and_then(|entry| proxy.message(key, entry)) {
                    Some(message) => update.entries.push(message),
                    None => update.removed.push(key),
                }
            }
        }
        update
    }

    /// Returns the update for a reconnecting proxy whose entries have the digests `theirs`. An empty list means that it
    /// has no entries.
    pub fn resume(&self, proxy: &Subscriber, theirs: &[u64]) -> wire::Update {
        let ours = self.digests(proxy);
        let differs = |at: u32| ours[at as usize] != theirs.get(at as usize).copied().unwrap_or_default();
        let replaced_buckets: Vec<u32> = (0..BUCKETS).filter(|at| differs(*at)).collect();
        let changed = replaced_buckets.iter().flat_map(|at| self.entries.range((*at, 0)..=(*at, u64::MAX)));
        let entries = changed.filter_map(|((_, key), entry)| proxy.message(*key, entry)).collect();
        wire::Update { replaced_buckets, entries, ..wire::Update::default() }
    }

    /// Returns the digest that `proxy` has for each hash bucket of entries when its table is up to date.
    fn digests(&self, proxy: &Subscriber) -> Vec<u64> {
        let keys = self.index.proxy_specific_keys(&proxy.id, &proxy.host.clients);
        let entries: Vec<_> = keys.into_iter().filter_map(|key| Some((key, self.get(key)?))).collect();
        let own = entries.iter().filter_map(|(key, entry)| Some((*key, proxy.version(entry)?)));
        let plain =
            entries.iter().filter_map(|(key, it)| Some((*key, plain_version(&it.0, proxy.has_keys)?)));
        let corrections =
            digests(own).into_iter().zip(digests(plain)).map(|(own, plain)| own.wrapping_sub(plain));
        corrections.zip(self.index.digests(proxy.has_keys)).map(|(one, all)| all.wrapping_add(one)).collect()
    }

    /// Adds all entries to `table`, for an older proxy that receives whole tables and checks every target.
    pub fn fill(&self, proxy: &Subscriber, table: &mut wire::Table) {
        for SharedEntry(entry) in self.entries.values().filter(|entry| proxy.needs(entry)) {
            match &entry.value {
                Value::Listener(listener) => {
                    let mut listener = (**listener).clone();
                    if let Some(more) = entry.policy.as_ref().and_then(|it| it.additions(&proxy.host.clients))
                    {
                        listener.sources.extend(more.sources);
                        listener.barred.extend(more.barred);
                    }
                    table.listeners.push(listener);
                }
                Value::Group(group) => {
                    table.handovers.extend(entry.handover.clone().map(|it| (group.arn.clone(), it)));
                    table.target_groups.push((**group).clone());
                }
                Value::Certificate(certificate) => table.certificates.push(certificate.clone()),
            }
        }
    }
}

// === impl Difference ===

impl Difference<'_> {
    /// Returns whether the two versions of the routing table are identical.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether these routing table changes may require sending an update to `proxy`.
    pub fn affects(&self, proxy: &Subscriber) -> bool {
        self.0.iter().any(|pair| match pair {
            // Often a target group differs only in which proxies run its health checks. That affects only the proxies
            // that start or stop checking it.
            [Some(SharedEntry(old)), Some(SharedEntry(new))]
                if old.checkers != new.checkers && old.hash == new.hash =>
            {
                old.handover != new.handover
                    || old.is_checked_elsewhere(&proxy.id) != new.is_checked_elsewhere(&proxy.id)
            }
            _ => pair.iter().flatten().any(|entry| proxy.needs(entry)),
        })
    }
}

// === impl Subscriber ===

impl Subscriber {
    fn needs(&self, entry: &SharedEntry) -> bool {
        entry.0.is_for(self.has_keys, &self.host.clients)
    }

    /// Returns `None` for an entry that this proxy does not receive, as does [`Self::message`].
    fn version(&self, entry: &SharedEntry) -> Option<u64> {
        self.needs(entry).then(|| entry.0.version(&self.id, &self.host.clients))
    }

    fn message(&self, key: u64, entry: &SharedEntry) -> Option<wire::Entry> {
        self.needs(entry).then(|| entry.0.message(key, &self.id, &self.host.clients))
    }
}
