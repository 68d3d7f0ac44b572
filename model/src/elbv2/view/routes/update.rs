//! Computes the routing update for one proxy. The update holds the changes since an earlier version of the table, the
//! hash buckets of entries whose digests differ from the proxy's, or the whole table.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::routes::{bucket, digests};
use berth_proto::traffic::v1 as wire;
use imbl::OrdMap;

use super::entry::{Entry, RenderedEntry, Value};
use super::index::{Index, plain_version};
use crate::core::diff::changes;
use crate::servicediscovery::view::admission::Clients;

/// One version of a region's routing table.
#[derive(Clone, Debug, Default)]
pub struct Table {
    entries: OrdMap<u64, SharedEntry>,
    pub(super) index: Index,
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
    pub(super) clients: Arc<Clients>,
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
        if self.entries.get(&key).is_none_or(|known| *known.0 != entry) {
            self.remove(key);
            self.index.add(key, &entry);
            self.entries.insert(key, SharedEntry(Arc::new(entry)));
        }
        key
    }

    pub(super) fn remove(&mut self, key: u64) {
        if let Some(SharedEntry(old)) = self.entries.remove(&key) {
            self.index.remove(key, &old);
        }
    }

    /// Returns the entries that have changed since the version `old`.
    pub fn diff_since<'a>(&'a self, old: &'a Self) -> Difference<'a> {
        Difference(changes(&old.entries, &self.entries).map(|(_, old, new)| [old, new]).collect())
    }

    /// Returns the update for a proxy that last received the table `old`. `was` describes the proxy at that time, and
    /// `proxy` describes it now.
    pub fn update(&self, proxy: &Subscriber, old: &Self, was: &Subscriber) -> wire::Update {
        let mut keys: BTreeSet<u64> = changes(&old.entries, &self.entries).map(|(key, ..)| *key).collect();
        let (before, now) = (&was.host.clients, &proxy.host.clients);
        if before != now {
            let is_affected = |key: &u64| {
                let policy = self.entries.get(key).and_then(|entry| entry.0.policy.as_ref());
                policy.is_some_and(|policy| policy.distinguishes(before, now))
            };
            let [then, next] =
                [before, now].map(|clients| self.index.proxy_specific_keys(&proxy.id, clients));
            keys.extend(then.union(&next).copied().filter(is_affected));
        }
        let mut update = wire::Update::default();
        for key in keys {
            let known = was.render(old.entries.get(&key)).map(|known| known.version);
            match proxy.render(self.entries.get(&key)) {
                Some(new) if known != Some(new.version) => update.entries.push(new.message(key)),
                None if known.is_some() => update.removed.push(key),
                Some(_) | None => {}
            }
        }
        update
    }

    /// Returns the update for a reconnecting proxy whose entries have the digests `theirs`. An empty list means that it
    /// has no entries.
    pub fn resume(&self, proxy: &Subscriber, theirs: &[u64]) -> wire::Update {
        let ours = self.digests(proxy);
        let differs = |at: u32| ours[at as usize] != theirs.get(at as usize).copied().unwrap_or_default();
        let changed = self.entries.iter().filter(|(key, _)| differs(bucket(**key)));
        wire::Update {
            replaced_buckets: (0..berth_proto::routes::BUCKETS).filter(|at| differs(*at)).collect(),
            entries: changed
                .filter_map(|(key, entry)| Some(proxy.render(Some(entry))?.message(*key)))
                .collect(),
            ..wire::Update::default()
        }
    }

    /// Returns the digest that `proxy` has for each hash bucket of entries when its table is up to date.
    fn digests(&self, proxy: &Subscriber) -> Vec<u64> {
        let keys = self.index.proxy_specific_keys(&proxy.id, &proxy.host.clients);
        let entries: Vec<_> =
            keys.into_iter().filter_map(|key| Some((key, self.entries.get(&key)?))).collect();
        let own = entries.iter().filter_map(|(key, entry)| Some((*key, proxy.render(Some(entry))?.version)));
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

    fn render<'a>(&self, entry: Option<&'a SharedEntry>) -> Option<RenderedEntry<'a>> {
        entry.filter(|entry| self.needs(entry)).map(|entry| entry.0.render(&self.id, &self.host.clients))
    }
}
