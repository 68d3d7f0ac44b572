//! The DNS names of a region as agents receive them, and the updates between two versions of that table.
//!
//! Each entry is encoded once, as a `Names` message that contains only that entry. Concatenated protobuf messages
//! decode as their union, so building an update for an agent only copies bytes. The entries are divided into 256 parts
//! with a digest each. The digests depend only on the content, so an agent that reconnects to any controller receives
//! only the parts that differ. If a part recently had the agent's digest, the agent receives only the changed entries.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::agent::v1 as wire;
use berth_proto::rpc::Portable as _;
use berth_types::core::checksum;
use berth_types::core::diff::changes;
use berth_types::ec2::network::Block;
use berth_types::servicediscovery::name_update::part;
use imbl::OrdMap;

/// The size at which an update is split into another message. Bounds how much an agent session buffers.
const CHUNK_BYTES: usize = 32 << 10;

/// How many changes each part remembers, for agents that reconnect.
const RECENT_CHANGES: usize = 8;

type Key = (u8, Kind, Arc<str>);

/// One version of a region's DNS names, encoded for agents. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Table {
    /// The DNS zones, which are included in every update.
    pub(super) zones: Arc<[wire::NameZone]>,
    /// The encoded entries, keyed by partition, kind and entry key, so that each partition is a contiguous range. The
    /// partition is a one-byte hash of the entry key.
    entries: OrdMap<Key, Entry>,
    digests: OrdMap<u8, u64>,
    /// The last changes of each part, newest first.
    recent: OrdMap<u8, Arc<[Undo]>>,
    /// The named sets of IP addresses, with the number of tasks that have each address. A set is also written to
    /// `entries` only if a Service Connect relay's access rules refer to it.
    pub(super) sets: OrdMap<Arc<str>, OrdMap<Ipv4Addr, u32>>,
}

/// The digest of a part before a change, and the entry that the change replaced.
#[derive(Clone, Debug)]
struct Undo {
    digest: Option<u64>,
    key: Key,
    entry: Option<Entry>,
}

/// An iterator over the messages that update an agent to a new version of the DNS name table.
#[derive(Debug)]
pub struct Update {
    head: Vec<u8>,
    entries: std::vec::IntoIter<Entry>,
    /// The final message of the update, without its `names` bytes. `None` once the iterator has returned it.
    last: Option<wire::NamesUpdate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// The DNS name of a service or a load balancer.
    Name,
    Network,
    HostedZones,
    Record,
    Set,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry(Arc<EncodedEntry>);

#[derive(Debug, PartialEq, Eq)]
struct EncodedEntry {
    digest: u64,
    bytes: Box<[u8]>,
    /// The ids of the address sets that the entry refers to.
    sets: Vec<Arc<str>>,
}

// === impl Table ===

/// Tables with equal names are equal, whichever changes led to them.
impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        let Self { zones, entries, digests, sets, recent: _ } = self;
        (zones, entries, digests, sets) == (&other.zones, &other.entries, &other.digests, &other.sets)
    }
}

impl Table {
    /// Returns whether both tables are the same version. Compares pointers in constant time, so it may return false for
    /// equal copies.
    pub fn is_identical(&self, other: &Self) -> bool {
        self.entries.ptr_eq(&other.entries) && Arc::ptr_eq(&self.zones, &other.zones)
    }

    /// Returns the update for an agent whose table has the digests `known`. If `known` is empty, the update contains
    /// the whole table.
    pub fn resume(&self, known: &BTreeMap<u32, u64>) -> Update {
        let mut last = wire::NamesUpdate::default();
        let (mut entries, mut theirs) = (Vec::new(), self.clone());
        for part in u8::MIN..=u8::MAX {
            let (digest, known_digest) = (self.digests.get(&part), known.get(&u32::from(part)));
            if known_digest == digest {
                continue;
            }
            last.digests.insert(part.into(), digest.copied().unwrap_or(0));
            if known.is_empty() || !theirs.roll_back(part, known_digest.copied()) {
                last.replaced_parts.extend((!known.is_empty()).then_some(u32::from(part)));
                let from = self.entries.range((part, Kind::Name, Arc::<str>::from(""))..);
                entries.extend(from.take_while(|(key, _)| key.0 == part).map(|(_, entry)| entry.clone()));
            }
        }
        let (removals, changed) = self.difference(&theirs).unwrap_or_default();
        entries.extend(changed);
        let head = wire::Names { is_whole: known.is_empty(), zones: self.zones.to_vec(), ..removals };
        Update { head: head.written(), entries: entries.into_iter(), last: Some(last) }
    }

    /// Restores the entries that a part had with `digest`. Returns false if the part does not remember that digest.
    fn roll_back(&mut self, part: u8, digest: Option<u64>) -> bool {
        let recent = self.recent.get(&part).cloned().unwrap_or_default();
        let Some(oldest) = recent.iter().position(|undo| undo.digest == digest) else { return false };
        for Undo { key, entry, .. } in &recent[..=oldest] {
            match entry {
                Some(entry) => self.entries.insert(key.clone(), entry.clone()),
                None => self.entries.remove(key),
            };
        }
        true
    }

    /// Returns the update for an agent that last received the DNS table `reported`, or `None` if nothing has changed.
    pub fn update_since(&self, reported: &Self) -> Option<Update> {
        let (head, entries) = self.difference(reported)?;
        let digests = changes(&reported.digests, &self.digests);
        let digests = digests.map(|(part, _, new)| (u32::from(*part), new.copied().unwrap_or(0))).collect();
        let last = Some(wire::NamesUpdate { digests, ..Default::default() });
        Some(Update { head: head.written(), entries: entries.into_iter(), last })
    }

    /// Like [`Self::update_since`], but for an agent too old to understand address sets: each DNS name lists the addresses
    /// inline. Returns the whole table if `reported` is `None`.
    pub fn expanded_update_since(&self, reported: Option<&Self>) -> Option<wire::Names> {
        let (mut names, entries) = match reported {
            Some(reported) => {
                let (head, mut entries) = self.difference(reported)?;
                let changed: BTreeSet<_> = changes(&reported.sets, &self.sets).map(|(id, ..)| id).collect();
                let referring = self.entries.iter().filter(|(key, entry)| {
                    entry.sets().iter().any(|id| changed.contains(id))
                        && reported.entries.get(*key) == Some(*entry)
                });
                entries.extend(referring.map(|(_, entry)| entry.clone()));
                (head, entries)
            }
            None => {
                let head = wire::Names { is_whole: true, zones: self.zones.to_vec(), ..Default::default() };
                (head, self.entries.values().cloned().collect())
            }
        };
        for entry in entries {
            prost::Message::merge(&mut names, &*entry.0.bytes).ok()?;
        }
        (names.sets, names.gone_sets) = Default::default();
        names.names.iter_mut().filter_map(|name| name.relay.as_mut()).for_each(|relay| self.expand(relay));
        Some(names)
    }

    fn expand(&self, relay: &mut wire::NameRelay) {
        let addresses = |ids: Vec<String>| -> BTreeSet<Ipv4Addr> {
            ids.iter().filter_map(|id| self.sets.get(id.as_str())).flat_map(OrdMap::keys).copied().collect()
        };
        let written = |address: &Ipv4Addr| Block::containing(*address, 32).to_string();
        let blocks: Vec<Block> = relay.sources.iter().filter_map(|block| block.parse().ok()).collect();
        let mut sources = addresses(std::mem::take(&mut relay.source_sets));
        sources.retain(|address| !blocks.iter().any(|block| block.contains(*address)));
        relay.sources.extend(sources.iter().map(written));
        let exempt = addresses(std::mem::take(&mut relay.exempt_sets));
        relay
            .barred
            .extend(addresses(std::mem::take(&mut relay.barred_sets)).difference(&exempt).map(written));
    }

    /// Compares the DNS table with its older version `reported`. Returns a message with the zones and the deleted keys, and
    /// a list of the new or changed entries.
    fn difference(&self, reported: &Self) -> Option<(wire::Names, Vec<Entry>)> {
        let (mut head, mut entries) = (wire::Names::default(), Vec::new());
        let mut differs = !Arc::ptr_eq(&self.zones, &reported.zones) && self.zones != reported.zones;
        for ((_, kind, key), old, new) in changes(&reported.entries, &self.entries) {
            differs = true;
            match (new, kind) {
                (Some(entry), _) => entries.push(entry.clone()),
                (None, Kind::Name) => head.gone.push(key.to_string()),
                (None, Kind::Network) => head.gone_networks.push(key.to_string()),
                (None, Kind::Set) => head.gone_sets.push(key.to_string()),
                (None, Kind::Record) => {
                    let old = old.and_then(|entry| wire::Names::read(&entry.0.bytes).ok());
                    head.gone_records.extend(old.into_iter().flat_map(|old| old.records));
                }
                // The table's entry for hosted zones is never removed.
                (None, Kind::HostedZones) => {}
            }
        }
        differs.then(|| (wire::Names { zones: self.zones.to_vec(), ..head }, entries))
    }

    /// Stores an entry, or removes it if `entry` is `None`. If an equal entry already exists, it is left in place, so
    /// that successive versions of the table keep sharing its memory.
    pub(super) fn put(&mut self, kind: Kind, key: &str, entry: Option<Entry>) {
        let part = part(key);
        let key = (part, kind, Arc::from(key));
        if self.entries.get(&key) == entry.as_ref() {
            return;
        }
        let undo = Undo {
            digest: self.digests.get(&part).copied(),
            key: key.clone(),
            entry: self.entries.get(&key).cloned(),
        };
        let recent = self.recent.entry(part).or_default();
        *recent = std::iter::once(undo).chain(recent.iter().cloned()).take(RECENT_CHANGES).collect();
        let old = match entry {
            Some(entry) => {
                checksum::update(&mut self.digests, part, entry.0.digest, true);
                self.entries.insert(key, entry)
            }
            None => self.entries.remove(&key),
        };
        if let Some(old) = old {
            checksum::update(&mut self.digests, part, old.0.digest, false);
        }
    }
}

// === impl Entry ===

impl Entry {
    /// Encodes a table entry. `message` must contain that one entry and nothing else.
    pub(super) fn new(message: &wire::Names) -> Self {
        let relays = message.names.iter().filter_map(|name| name.relay.as_ref());
        let sets =
            relays.flat_map(|one| one.source_sets.iter().chain(&one.barred_sets).chain(&one.exempt_sets));
        let sets = sets.map(|id| Arc::from(id.as_str())).collect();
        let bytes = message.written().into_boxed_slice();
        Self(Arc::new(EncodedEntry { digest: checksum::hash(&bytes), bytes, sets }))
    }

    pub(super) fn sets(&self) -> &[Arc<str>] {
        &self.0.sets
    }
}

// === impl Update ===

impl Iterator for Update {
    type Item = wire::NamesUpdate;

    fn next(&mut self) -> Option<wire::NamesUpdate> {
        let mut names = std::mem::take(&mut self.head);
        while names.len() < CHUNK_BYTES {
            let Some(entry) = self.entries.next() else {
                return self.last.take().map(|last| wire::NamesUpdate { names, ..last });
            };
            names.extend_from_slice(&entry.0.bytes);
        }
        Some(wire::NamesUpdate { names, has_more: true, ..Default::default() })
    }
}
