//! This proxy's copy of its routing table. The proxy applies a controller's updates to the copy, serves the result and
//! caches it on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::routes::{bucket, digests};
use berth_proto::rpc::Portable as _;
use berth_proto::traffic::v1 as wire;
use wire::EntryKind;

use crate::balancing::routes::Parts;
use crate::control::cache::TableCache;
use crate::traffic::Traffic;

/// A callback for every target group that a simulated proxy receives.
pub(crate) type Observer = Box<dyn Fn(&wire::TargetGroup) + Send + Sync>;

/// This proxy's copy of the routing table, with its on-disk cache.
#[derive(Default)]
pub(crate) struct Replica {
    settings: wire::Table,
    /// The routing table's entries, by key. Empty while the controller sends full tables instead of updates.
    entries: BTreeMap<u64, Entry>,
    /// The errors of entries that could not be decoded, by key. Those entries retain their previous values.
    errors: BTreeMap<u64, String>,
    cache: Option<TableCache>,
    pub(super) observer: Option<Observer>,
    /// Whether to retain only the target groups that this proxy health-checks, so that a thousand simulated proxies fit
    /// into one process.
    pub(super) is_sparse: bool,
}

#[derive(Default)]
struct Entry {
    version: u64,
    /// `None` if the entry was never decoded, or a sparse replica does not keep it.
    value: Option<Value>,
}

enum Value {
    Listener(Arc<wire::Listener>),
    Group(Arc<wire::TargetGroup>),
    Certificate(Box<wire::Certificate>),
}

// === impl Replica ===

impl Replica {
    /// Loads the cached routing table and starts serving it. Also returns whether the cache had a table.
    pub(crate) fn open(cache: TableCache, traffic: &Traffic) -> (Self, bool) {
        let mut replica = Self::default();
        let tables = cache.load();
        match tables.as_slice() {
            [] => {}
            [whole] if whole.update.is_none() => traffic.serve(whole),
            updates => {
                for table in updates {
                    replica.merge(table, traffic);
                }
                replica.serve(traffic);
            }
        }
        replica.cache = Some(cache);
        (replica, !tables.is_empty())
    }

    /// Returns the digests of the routing table's entries for `Report.digests`, one per bucket of entries. Empty if
    /// there are no entries.
    pub(super) fn digests(&self) -> Vec<u64> {
        if self.entries.is_empty() {
            return Vec::new();
        }
        digests(self.entries.iter().map(|(key, entry)| (*key, entry.version)))
    }

    /// Returns the error of an entry that could not be applied, if there is one.
    pub(super) fn error(&self) -> Option<&str> {
        self.errors.values().next().map(String::as_str)
    }

    /// Returns the heartbeat interval that the controller requested. 0 means no heartbeats.
    pub(super) const fn heartbeat_ms(&self) -> u32 {
        self.settings.beat_ms
    }

    /// Applies a full routing table, or an incremental update once all its parts have arrived.
    pub(crate) fn apply(&mut self, mut table: wire::Table, traffic: &Traffic) {
        let Some(update) = &table.update else {
            for group in &mut table.target_groups {
                if let Some(handover) = table.handovers.get(&group.arn) {
                    carry_over(group, handover, traffic);
                }
            }
            traffic.serve(&table);
            self.settings = wire::Table { beat_ms: table.beat_ms, ..wire::Table::default() };
            self.entries.clear();
            self.errors.clear();
            if let Some(cache) = &mut self.cache {
                cache.store(&table);
            }
            return;
        };

        let is_served = self.merge(&table, traffic).is_some_and(|groups| traffic.serve_targets(&groups));
        if !is_served {
            self.serve(traffic);
        }

        // After the controllers are restored from a backup, the proxy carries over the targets that it was serving (a
        // handover). Those targets are not in the update, so the whole cache must be rewritten.
        let has_handover = update.entries.iter().any(|entry| entry.handover.is_some());
        if let Some(mut cache) = self.cache.take() {
            if has_handover || !cache.append(&table) {
                cache.store(&self.snapshot());
            }
            self.cache = Some(cache);
        }
    }

    /// Applies an update to the routing table's entries. If only target groups changed, returns those groups. Otherwise
    /// returns `None`.
    fn merge(&mut self, table: &wire::Table, traffic: &Traffic) -> Option<Vec<Arc<wire::TargetGroup>>> {
        let update = table.update.as_ref()?;
        let mut groups = Vec::new();
        let mut has_other_changes = update.has_settings;
        if update.has_settings {
            self.settings = wire::Table { update: None, ..table.clone() };
        }

        let mut removed = update.removed.clone();
        if !update.replaced_buckets.is_empty() {
            let buckets: BTreeSet<u32> = update.replaced_buckets.iter().copied().collect();
            let sent: BTreeSet<u64> = update.entries.iter().map(|entry| entry.key).collect();
            removed.extend(
                self.entries.keys().filter(|key| buckets.contains(&bucket(**key)) && !sent.contains(*key)),
            );
        }
        for key in removed {
            has_other_changes |= self.entries.remove(&key).is_some_and(|entry| entry.value.is_some());
            self.errors.remove(&key);
        }

        for entry in &update.entries {
            let read = self.read(entry, traffic);
            let known = self.entries.entry(entry.key).or_default();
            match read {
                Ok(value) => {
                    match &value {
                        Some(Value::Group(group)) => groups.push(Arc::clone(group)),
                        other => has_other_changes |= other.is_some() || known.value.is_some(),
                    }
                    *known = Entry { version: entry.version, value };
                    self.errors.remove(&entry.key);
                }
                Err(error) => {
                    // Record version 0 for the rejected entry. The digest of its hash bucket then differs from the
                    // controller's, so the controller resends the entry in the next session.
                    known.version = 0;
                    self.errors.insert(entry.key, error);
                }
            }
        }
        (!has_other_changes).then_some(groups)
    }

    fn read(&self, entry: &wire::Entry, traffic: &Traffic) -> Result<Option<Value>, String> {
        let kind = entry.kind();
        let invalid = |error| format!("cannot decode a routing table entry of kind {kind:?}: {error}");
        Ok(match kind {
            EntryKind::Unspecified => {
                return Err(format!("unknown routing table entry of kind {}", entry.kind));
            }
            EntryKind::TargetGroup => {
                let mut group = wire::TargetGroup::read(&entry.body).map_err(invalid)?;
                if let Some(observe) = &self.observer {
                    observe(&group);
                }
                if let Some(handover) = &entry.handover {
                    carry_over(&mut group, handover, traffic);
                }
                let is_dropped = self.is_sparse && (group.is_checked_elsewhere || group.is_judged_by_answers);
                (!is_dropped).then(|| Value::Group(Arc::new(group)))
            }
            _ if self.is_sparse => None,
            EntryKind::Listener => {
                Some(Value::Listener(Arc::new(wire::Listener::read(&entry.body).map_err(invalid)?)))
            }
            EntryKind::Certificate => {
                Some(Value::Certificate(Box::new(wire::Certificate::read(&entry.body).map_err(invalid)?)))
            }
        })
    }

    fn serve(&self, traffic: &Traffic) {
        let mut parts = Parts {
            settings: &self.settings,
            listeners: Vec::new(),
            groups: Vec::new(),
            certificates: Vec::new(),
        };
        for value in self.entries.values().filter_map(|entry| entry.value.as_ref()) {
            match value {
                Value::Listener(listener) => parts.listeners.push(Arc::clone(listener)),
                Value::Group(group) => parts.groups.push(Arc::clone(group)),
                Value::Certificate(certificate) => parts.certificates.push((**certificate).clone()),
            }
        }
        traffic.serve_parts(&parts);
    }

    /// Returns the whole table as a single update.
    fn snapshot(&self) -> wire::Table {
        let entry = |(key, entry): (&u64, &Entry)| {
            let (kind, body) = match entry.value.as_ref()? {
                Value::Listener(listener) => (EntryKind::Listener, listener.written()),
                Value::Group(group) => (EntryKind::TargetGroup, group.written()),
                Value::Certificate(certificate) => (EntryKind::Certificate, certificate.written()),
            };
            Some(wire::Entry { key: *key, version: entry.version, kind: kind.into(), body, handover: None })
        };
        let entries = self.entries.iter().filter_map(entry).collect();
        let update = wire::Update { entries, has_settings: true, ..wire::Update::default() };
        wire::Table { update: Some(update), ..self.settings.clone() }
    }
}

/// After the controllers were restored from a backup, adds the targets that this proxy already serves to a received
/// target group.
fn carry_over(group: &mut wire::TargetGroup, handover: &wire::Handover, traffic: &Traffic) {
    let served = traffic.routes().groups.get(&group.arn).map(|served| served.config());
    let Some(old) = served.filter(|old| old.is_secure == group.is_secure && !old.targets.is_empty()) else {
        return;
    };

    group.targets.retain(|target| !handover.restored.contains(target) && !old.targets.contains(target));
    group.targets.extend(old.targets.iter().filter(|target| !handover.stopping.contains(target)).cloned());
    group.zones.extend(old.zones.clone());
    group.hosts.extend(old.hosts.clone());
    if old.has_verdicts {
        let others = old.not_healthy.iter().filter(|target| !group.not_healthy.contains(target));
        let others: Vec<String> = others.cloned().collect();
        group.not_healthy.extend(others);
    } else {
        group.has_verdicts = false;
    }
}

#[cfg(test)]
mod tests;
