//! What is known of names, read once.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use berth_proto::agent::v1 as wire;

use super::aliases::Aliases;
use super::hosted::{self, Hosted};

/// See the module.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Table {
    /// By the domain that names end with.
    zones: BTreeMap<String, Zone>,
    names: BTreeMap<String, Entry>,
    /// Names that others end with, and that are none themselves.
    above: BTreeSet<String>,
    /// A name for each Service Connect endpoint that has instances, by address and port.
    relayed: BTreeMap<(Ipv4Addr, u16), String>,
    /// Names whose meaning depends on the client.
    pub(super) aliases: Aliases,
    pub(super) hosted: Hosted,
}

/// A domain of which all names are known here, or some.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Zone {
    pub(super) ttl_s: u32,
    /// Others may know more of its names.
    pub(super) is_shared: bool,
}

/// A name and who is found there.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Entry {
    pub(super) is_weighted: bool,
    ttls_s: BTreeMap<String, u32>,
    /// Where the proxy of this host takes what is meant for them.
    pub(super) endpoint: Option<Ipv4Addr>,
    /// How the endpoint is served without a proxy.
    pub(super) relay: Option<Arc<wire::NameRelay>>,
    /// Others may know it as well.
    pub(super) is_shared: bool,
    pub(super) instances: Vec<Instance>,
}

/// Somebody who is found.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Instance {
    pub(super) id: String,
    pub(super) v4: Option<Ipv4Addr>,
    pub(super) v6: Option<Ipv6Addr>,
    pub(super) port: u16,
    pub(super) alias: String,
    pub(super) is_ill: bool,
}

/// What is known of a name.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Known {
    /// Who is found there.
    Entry(Entry),
    /// It is there, and leads nowhere by itself.
    Empty,
    /// There is none.
    Missing,
}

/// Puts what is new over what was told before.
pub(super) fn merge(told: &mut wire::Names, mut news: wire::Names) {
    if news.is_whole {
        *told = wire::Names { clients: std::mem::take(&mut told.clients), ..news };
        return;
    }
    hosted::merge(told, &mut news);
    berth_model::servicediscovery::view::alias::merge(&mut told.networks, &news);
    told.zones = news.zones;
    let changed: BTreeSet<&str> = news
        .names
        .iter()
        .chain(&news.balancers)
        .map(|name| name.name.as_str())
        .chain(news.gone.iter().map(String::as_str))
        .collect();
    told.names.retain(|name| !changed.contains(name.name.as_str()));
    told.balancers.retain(|name| !changed.contains(name.name.as_str()));
    told.names.extend(news.names);
    told.balancers.extend(news.balancers);
}

// === impl Table ===

impl Table {
    pub(super) fn new(told: &wire::Names) -> Self {
        let zone = |zone: &wire::NameZone| {
            (zone.domain.clone(), Zone { ttl_s: zone.ttl_s, is_shared: zone.is_shared })
        };
        let shared = told.balancers.iter().map(|name| Entry { is_shared: true, ..Entry::new(name) });
        let shared = told.balancers.iter().map(|name| name.name.clone()).zip(shared);
        let own = told.names.iter().map(|name| (name.name.clone(), Entry::new(name)));
        let names: BTreeMap<String, Entry> = shared.chain(own).collect();
        let above = names.keys().flat_map(|name| suffixes(name).skip(1)).map(str::to_owned);
        let above = above.filter(|name| !names.contains_key(name)).collect();
        let relayed =
            names.iter().filter(|(_, entry)| !entry.instances.is_empty()).filter_map(|(name, entry)| {
                Some(((entry.endpoint?, u16::try_from(entry.relay.as_ref()?.port).ok()?), name.clone()))
            });
        Self {
            zones: told.zones.iter().map(zone).collect(),
            relayed: relayed.collect(),
            names,
            above,
            aliases: Aliases::new(&told.networks),
            hosted: Hosted::new(told),
        }
    }

    /// The Service Connect endpoints that can be relayed.
    pub(super) fn endpoints(&self) -> Vec<(Ipv4Addr, u16)> {
        self.relayed.keys().copied().collect()
    }

    /// The entry behind one of them.
    pub(super) fn behind(&self, endpoint: (Ipv4Addr, u16)) -> Option<&Entry> {
        self.names.get(self.relayed.get(&endpoint)?)
    }

    /// The zone that a name is in, and its domain; none for a name that is not the cluster's.
    pub(super) fn zone<'a>(&'a self, name: &str) -> Option<(&'a str, Zone)> {
        let found = suffixes(name).find_map(|suffix| self.zones.get_key_value(suffix));
        found.map(|(domain, zone)| (domain.as_str(), *zone))
    }

    /// Whether a name is told although it is in no zone.
    pub(super) fn is_told(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    /// What is known of a name in a zone.
    pub(super) fn find(&self, name: &str) -> Known {
        if let Some(entry) = self.names.get(name) {
            return Known::Entry(entry.clone());
        }
        // Each instance has a name of its own, below the one that it is found under.
        let instance = name.split_once('.').and_then(|(id, parent)| {
            let entry = self.names.get(parent)?;
            let instance = entry.instances.iter().find(|instance| instance.id == id)?.clone();
            Some(Entry { instances: vec![Instance { is_ill: false, ..instance }], ..entry.clone() })
        });
        match instance {
            Some(entry) => Known::Entry(entry),
            None if self.above.contains(name) || self.zones.contains_key(name) => Known::Empty,
            None => Known::Missing,
        }
    }
}

/// A name, and what is left of it without its first parts.
pub(super) fn suffixes(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |rest| rest.split_once('.').map(|(_, rest)| rest))
}

// === impl Instance ===

impl Instance {
    /// An address that stands for others.
    pub(super) fn standing(address: Ipv4Addr) -> Self {
        Self { id: String::new(), v4: Some(address), v6: None, port: 0, alias: String::new(), is_ill: false }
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
            is_ill: one.is_ill,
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

    /// For how many seconds a record of this type may be remembered; none where there are no such.
    pub(super) fn ttl_s(&self, kind: &str) -> Option<u32> {
        self.ttls_s.get(kind).copied()
    }

    /// Whether clients use another port than an instance has, so that its address would be of no use to them.
    pub(super) fn needs_relay(&self) -> bool {
        self.relay
            .as_ref()
            .is_some_and(|relay| self.instances.iter().any(|one| u32::from(one.port) != relay.port))
    }

    /// The longest of all.
    pub(super) fn longest_ttl_s(&self) -> u32 {
        self.ttls_s.values().copied().max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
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
    fn a_name_is_there_with_what_is_above_and_below_it() {
        let table = Table::new(&told(vec![name("api.v1.prod", &["t1", "t2"])]));
        let count = |name: &str| match table.find(name) {
            Known::Entry(entry) => Some(entry.instances.len()),
            Known::Empty => Some(0),
            Known::Missing => None,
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
    fn what_is_new_takes_the_place_of_what_was_said_before() {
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
