//! The resolver's index of DNS names. Changes to services are applied without rebuilding the index.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use berth_proto::agent::v1 as wire;
use berth_types::servicediscovery::name_update::set_key;

use super::aliases::Aliases;
use super::hosted_zones::HostedZones;

/// The resolver's index of DNS names.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Table {
    /// The zones, by domain.
    zones: BTreeMap<String, Zone>,
    names: BTreeMap<String, Entry>,
    /// The parent domains of all names, each with the number of names below it.
    parents: BTreeMap<String, usize>,
    /// The address, port and name of each Service Connect endpoint that has instances.
    relayed: BTreeSet<((Ipv4Addr, u16), String)>,
    /// Sets of IP addresses, stored in /24 blocks. Maps each block's key to the last octets of the set's addresses in
    /// that block.
    sets: BTreeMap<String, Vec<u8>>,
    /// Network aliases, which resolve differently for each client.
    pub(super) aliases: Aliases,
    pub(super) hosted: HostedZones,
}

/// A domain for which this resolver has some or all of the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Zone {
    pub(super) ttl_s: u32,
    /// Whether upstream servers may have further names in this domain.
    pub(super) is_shared: bool,
}

/// The records and instances of one DNS name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Entry {
    pub(super) is_weighted: bool,
    ttls_s: BTreeMap<String, u32>,
    /// The address at which this host's proxy accepts traffic for the service instances behind this name.
    pub(super) endpoint: Option<Ipv4Addr>,
    /// The settings for relaying the Service Connect endpoint while the host has no proxy.
    pub(super) relay: Option<Arc<wire::NameRelay>>,
    /// Whether upstream servers may also resolve the name.
    pub(super) is_shared: bool,
    pub(super) instances: Vec<Instance>,
}

/// An instance that a DNS name resolves to.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Instance {
    pub(super) id: String,
    pub(super) v4: Option<Ipv4Addr>,
    pub(super) v6: Option<Ipv6Addr>,
    pub(super) port: u16,
    pub(super) alias: String,
    pub(super) is_unhealthy: bool,
}

/// The result of looking up a name in the table.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Lookup {
    /// The name exists and has this entry.
    Entry(Entry),
    /// The name exists as a zone or as a parent of other names, but has no records.
    Empty,
    /// The name does not exist.
    Missing,
}

// === impl Table ===

impl Table {
    pub(super) fn new(reported: &wire::Names) -> Self {
        let mut table = Self {
            aliases: Aliases::new(&reported.networks),
            hosted: HostedZones::new(reported),
            ..Self::default()
        };
        table.update(reported);
        table
    }

    /// Returns whether [`Self::update`] can apply the whole update. Changes to network aliases or hosted zones require
    /// rebuilding the table.
    pub(super) fn can_update(news: &wire::Names) -> bool {
        let has_networks = !news.networks.is_empty() || !news.gone_networks.is_empty();
        let has_hosted = news.hosted.is_some() || !news.records.is_empty() || !news.gone_records.is_empty();
        !(news.is_whole || has_networks || has_hosted)
    }

    /// Applies the zones, names and address sets of an update.
    pub(super) fn update(&mut self, news: &wire::Names) {
        let zone = |zone: &wire::NameZone| {
            (zone.domain.clone(), Zone { ttl_s: zone.ttl_s, is_shared: zone.is_shared })
        };
        self.zones = news.zones.iter().map(zone).collect();
        news.gone.iter().for_each(|name| self.remove(name));
        for name in &news.balancers {
            self.insert(&name.name, Entry { is_shared: true, ..Entry::new(name) });
        }
        news.names.iter().for_each(|name| self.insert(&name.name, Entry::new(name)));
        for key in &news.gone_sets {
            self.sets.remove(key);
        }
        self.sets.extend(news.sets.iter().map(|set| (set.key.clone(), set.hosts.clone())));
    }

    fn insert(&mut self, name: &str, entry: Entry) {
        self.remove(name);
        suffixes(name).skip(1).for_each(|suffix| *self.parents.entry(suffix.to_owned()).or_default() += 1);
        self.relayed.extend(entry.relayed().map(|endpoint| (endpoint, name.to_owned())));
        self.names.insert(name.to_owned(), entry);
    }

    fn remove(&mut self, name: &str) {
        let Some(entry) = self.names.remove(name) else { return };
        for suffix in suffixes(name).skip(1) {
            match self.parents.get_mut(suffix) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.parents.remove(suffix)),
            }
        }
        if let Some(endpoint) = entry.relayed() {
            self.relayed.remove(&(endpoint, name.to_owned()));
        }
    }

    /// The Service Connect endpoints that can be relayed.
    pub(super) fn endpoints(&self) -> Vec<(Ipv4Addr, u16)> {
        let mut endpoints: Vec<_> = self.relayed.iter().map(|(endpoint, _)| *endpoint).collect();
        endpoints.dedup();
        endpoints
    }

    /// Returns the DNS table entry of a Service Connect endpoint that the agent relays.
    pub(super) fn entry_for_endpoint(&self, endpoint: (Ipv4Addr, u16)) -> Option<&Entry> {
        let (found, name) = self.relayed.range((endpoint, String::new())..).next()?;
        self.names.get(name).filter(|_| *found == endpoint)
    }

    /// Whether an address is in any of these address sets.
    pub(super) fn is_in_any(&self, sets: &[String], address: Ipv4Addr) -> bool {
        let pieces = sets.iter().filter_map(|id| self.sets.get(&set_key(id, address)));
        pieces.flatten().any(|host| *host == address.octets()[3])
    }

    /// Returns the domain and the zone that contain a name, or `None` for a name outside Berth's zones.
    pub(super) fn zone<'a>(&'a self, name: &str) -> Option<(&'a str, Zone)> {
        let found = suffixes(name).find_map(|suffix| self.zones.get_key_value(suffix));
        found.map(|(domain, zone)| (domain.as_str(), *zone))
    }

    /// Returns whether the table has an entry for the name, which need not be in a zone.
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    /// Looks up a name.
    pub(super) fn find(&self, name: &str) -> Lookup {
        if let Some(entry) = self.names.get(name) {
            return Lookup::Entry(entry.clone());
        }
        // Each instance also has its own name: its id followed by the service's name.
        let instance = name.split_once('.').and_then(|(id, parent)| {
            let entry = self.names.get(parent)?;
            let instance = entry.instances.iter().find(|instance| instance.id == id)?.clone();
            Some(Entry { instances: vec![Instance { is_unhealthy: false, ..instance }], ..entry.clone() })
        });
        match instance {
            Some(entry) => Lookup::Entry(entry),
            None if self.parents.contains_key(name) || self.zones.contains_key(name) => Lookup::Empty,
            None => Lookup::Missing,
        }
    }
}

/// Iterates over a name and its parent domains, longest first.
pub(super) fn suffixes(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |rest| rest.split_once('.').map(|(_, rest)| rest))
}

// === impl Instance ===

impl Instance {
    /// Creates a placeholder instance with the proxy's address. DNS responses list it instead of the service's real
    /// instances.
    pub(super) fn for_endpoint(address: Ipv4Addr) -> Self {
        Self {
            id: String::new(),
            v4: Some(address),
            // Only the names of dual-stack load balancers have AAAA records that reveal this address.
            v6: Some(berth_types::ec2::ipv6::HOSTS.first() | address.to_ipv6_compatible()),
            port: 0,
            alias: String::new(),
            is_unhealthy: false,
        }
    }
}

// === impl Entry ===

impl Entry {
    fn new(name: &wire::Name) -> Self {
        let instance = |one: &wire::NamedInstance| Instance {
            id: one.id.clone(),
            v4: one.address.parse().ok(),
            v6: one.address_v6.parse().ok(),
            port: u16::try_from(one.port).unwrap_or(0),
            alias: one.alias.clone(),
            is_unhealthy: one.is_ill,
        };
        Self {
            is_weighted: name.is_weighted,
            ttls_s: name.ttls_s.clone(),
            endpoint: name.endpoint.parse().ok(),
            relay: name.relay.clone().map(Arc::new),
            is_shared: false,
            instances: name.instances.iter().map(instance).collect(),
        }
    }

    /// Returns the entry's Service Connect endpoint, if it can be relayed.
    fn relayed(&self) -> Option<(Ipv4Addr, u16)> {
        let endpoint = self.endpoint.filter(|_| !self.instances.is_empty())?;
        Some((endpoint, u16::try_from(self.relay.as_ref()?.port).ok()?))
    }

    /// Returns the TTL in seconds of a record type, or `None` if the name has no records of that type.
    pub(super) fn ttl_s(&self, kind: &str) -> Option<u32> {
        self.ttls_s.get(kind).copied()
    }

    /// Returns whether the port that clients connect to differs from the port of any instance. If so, clients cannot
    /// use the instances' addresses directly.
    pub(super) fn needs_relay(&self) -> bool {
        self.relay
            .as_ref()
            .is_some_and(|relay| self.instances.iter().any(|one| u32::from(one.port) != relay.port))
    }

    /// Returns the longest TTL of all record types.
    pub(super) fn max_ttl_s(&self) -> u32 {
        self.ttls_s.values().copied().max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;
    use berth_types::servicediscovery::name_update::merge;

    use super::*;

    fn name(name: &str, ids: &[&str]) -> wire::Name {
        let instance = |id: &&str| wire::NamedInstance {
            id: (*id).to_owned(),
            address: "100.64.0.1".to_owned(),
            ..Default::default()
        };
        let ttls_s = BTreeMap::from([("A".to_owned(), 5)]);
        wire::Name {
            name: name.to_owned(),
            ttls_s,
            instances: ids.iter().map(instance).collect(),
            ..Default::default()
        }
    }

    fn told(names: Vec<wire::Name>) -> wire::Names {
        let zones = vec![wire::NameZone { domain: "prod".to_owned(), ttl_s: 5, is_shared: false }];
        let balancers = vec![name("one.elb", &[]), name("two.elb", &[])];
        wire::Names { is_whole: true, zones, names, balancers, ..Default::default() }
    }

    #[test]
    fn finds_a_name_its_parent_domains_and_its_instances() {
        let table = Table::new(&told(vec![name("api.v1.prod", &["t1", "t2"])]));
        let count = |name: &str| match table.find(name) {
            Lookup::Entry(entry) => Some(entry.instances.len()),
            Lookup::Empty => Some(0),
            Lookup::Missing => None,
        };
        let rows = [
            ("api.v1.prod", Some(2)),
            ("t2.api.v1.prod", Some(1)),
            ("v1.prod", Some(0)),
            ("prod", Some(0)),
            ("t3.api.v1.prod", None),
            ("api.prod", None),
        ];
        for (name, expected) in rows {
            assert_eq!(count(name), expected, "{name}");
        }
        assert_eq!(table.zone("x.prod").map(|(domain, _)| domain), Some("prod"));
        assert_eq!(table.zone("prod.example"), None, "it only begins so");
    }

    #[test]
    fn an_updated_table_equals_a_rebuilt_one() {
        let entropy = Entropy::seeded(44);
        let text = || format!("n{}.v{}.prod", entropy.below(3), entropy.below(3));
        let some = || {
            let relay = Some(wire::NameRelay { port: 80, ..Default::default() });
            let ids: &[&str] = if entropy.below(3) == 0 { &[] } else { &["1"] };
            wire::Name { endpoint: format!("169.254.176.{}", entropy.below(3)), relay, ..name(&text(), ids) }
        };
        let mut all = told(Vec::new());
        let mut table = Table::new(&all);
        for _ in 0..500 {
            let mut news = wire::Names {
                gone: vec![text(), text()],
                sets: vec![wire::AddressSet { key: text(), hosts: entropy.u64().to_le_bytes().into() }],
                gone_sets: vec![text()],
                ..Default::default()
            };
            let list = if entropy.below(4) == 0 { &mut news.balancers } else { &mut news.names };
            list.push(some());
            assert!(Table::can_update(&news));
            table.update(&news);
            merge(&mut all, news);
            assert_eq!(table, Table::new(&all));
        }
    }

    #[test]
    fn an_update_replaces_earlier_entries() {
        let mut all = told(vec![name("a.prod", &["1"]), name("b.prod", &["1"]), name("c.prod", &["1"])]);
        let zones = all.zones.clone();
        let news = wire::Names {
            is_whole: false,
            zones: zones.clone(),
            names: vec![name("b.prod", &["2", "3"])],
            gone: vec!["c.prod".to_owned(), "one.elb".to_owned()],
            balancers: vec![name("two.elb", &["1"])],
            ..Default::default()
        };
        merge(&mut all, news);
        let names: Vec<_> = all.names.iter().map(|name| (name.name.as_str(), name.instances.len())).collect();
        assert_eq!(names, [("a.prod", 1), ("b.prod", 2)]);
        assert_eq!(all.balancers, [name("two.elb", &["1"])]);
        merge(&mut all, told(Vec::new()));
        assert_eq!((all.names.len(), all.zones), (0, zones));
    }
}
