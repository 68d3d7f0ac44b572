//! Looks up records in Route 53 hosted zones. Does no I/O.
//!
//! A private zone is authoritative for its VPCs. A public zone may also be served elsewhere, so queries for records
//! that it lacks are forwarded.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;
use domain::base::Rtype;

use super::table::suffixes;

/// Maximum number of multivalue record sets in a response. Source: Route 53 guide, "Multivalue answer routing".
const MULTIVALUE: usize = 8;

/// The index of hosted zones and their records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct HostedZones {
    /// The zones, by domain.
    zones: BTreeMap<String, Vec<Zone>>,
    /// The VPC id for each task address on this host. The id is empty for the default VPC.
    clients: BTreeMap<Ipv4Addr, String>,
}

#[derive(Clone, Debug, PartialEq)]
struct Zone {
    vpc_ids: Vec<String>,
    /// The record sets, by name. A name that exists only as the parent of other names has an empty entry.
    names: BTreeMap<String, Vec<wire::HostedRecord>>,
}

/// The result of a lookup in the hosted zones.
#[derive(Debug, PartialEq)]
pub(super) enum ZoneLookup<'a> {
    /// Record sets of the queried type, or a CNAME record, or an alias.
    Records(Vec<&'a wire::HostedRecord>),
    /// The name exists in this domain, but has no records of the queried type.
    NoData(&'a str),
    /// The name does not exist in this domain.
    Missing(&'a str),
}

// === impl HostedZones ===

impl HostedZones {
    pub(super) fn new(reported: &wire::Names) -> Self {
        let mut by_zone: BTreeMap<&str, BTreeMap<String, Vec<wire::HostedRecord>>> = BTreeMap::new();
        for record in &reported.records {
            let names = by_zone.entry(&record.zone_id).or_default();
            for name in suffixes(&record.name).skip(1) {
                if !names.contains_key(name) {
                    names.insert(name.to_owned(), Vec::new());
                }
            }
            names.entry(record.name.clone()).or_default().push(record.clone());
        }
        let mut zones: BTreeMap<String, Vec<Zone>> = BTreeMap::new();
        for zone in reported.hosted.iter().flat_map(|hosted| &hosted.zones) {
            let names = by_zone.remove(zone.id.as_str()).unwrap_or_default();
            zones.entry(zone.domain.clone()).or_default().push(Zone { vpc_ids: zone.vpc_ids.clone(), names });
        }
        let clients =
            reported.clients.iter().filter_map(|(text, vpc_id)| Some((text.parse().ok()?, vpc_id.clone())));
        Self { zones, clients: clients.collect() }
    }

    /// Looks up a name in the hosted zones that the client can see. Returns `None` if the query must be resolved
    /// elsewhere.
    pub(super) fn find(
        &self,
        name: &str,
        kind: Rtype,
        client: Ipv4Addr,
        chance: u64,
    ) -> Option<ZoneLookup<'_>> {
        let vpc_id = self.clients.get(&client).map(String::as_str);
        let candidates = || {
            let domains = suffixes(name).filter_map(|suffix| self.zones.get_key_value(suffix));
            domains.flat_map(|(domain, zones)| zones.iter().map(move |zone| (domain.as_str(), zone)))
        };
        let own =
            candidates().find(|(_, zone)| zone.vpc_ids.iter().any(|id| id == vpc_id.unwrap_or_default()));
        if let Some((domain, zone)) = own {
            return Some(zone.sets(name).map_or(ZoneLookup::Missing(domain), |sets| {
                select(sets, kind, chance).map_or(ZoneLookup::NoData(domain), ZoneLookup::Records)
            }));
        }
        if kind == Rtype::NS || kind == Rtype::SOA {
            return None;
        }
        // A task that uses the host's network is in the default VPC, and also sees the private records of all other
        // VPCs.
        let private = candidates().filter(|(_, zone)| vpc_id.is_none() && !zone.vpc_ids.is_empty());
        private.chain(candidates().filter(|(_, zone)| zone.vpc_ids.is_empty())).find_map(|(domain, zone)| {
            let sets = zone.sets(name)?;
            // Clients query both A and AAAA records. If the name has only one of these types, return an empty answer
            // for the other type instead of forwarding the query. An upstream server could say that the name does not
            // exist, which makes some clients fail.
            let is_address = |number: u32| [Rtype::A, Rtype::AAAA].map(code).contains(&number);
            let has_other = is_address(code(kind)) && sets.iter().any(|set| is_address(set.kind));
            select(sets, kind, chance)
                .map(ZoneLookup::Records)
                .or_else(|| has_other.then_some(ZoneLookup::NoData(domain)))
        })
    }
}

// === impl Zone ===

impl Zone {
    /// Returns the record sets of the name. If the name does not exist, returns those of the wildcard below its closest
    /// existing ancestor. Source: RFC 4592, section 3.3.1.
    fn sets(&self, name: &str) -> Option<&[wire::HostedRecord]> {
        let closest = suffixes(name).find(|suffix| self.names.contains_key(*suffix))?;
        let found =
            if closest == name { self.names.get(name) } else { self.names.get(&format!("*.{closest}")) };
        found.map(Vec::as_slice)
    }
}

fn code(kind: Rtype) -> u32 {
    kind.to_int().into()
}

/// Selects the record sets for one response according to their routing policy.
fn select(sets: &[wire::HostedRecord], kind: Rtype, chance: u64) -> Option<Vec<&wire::HostedRecord>> {
    let mut fitting: Vec<_> =
        sets.iter().filter(|set| [kind, Rtype::CNAME].map(code).contains(&set.kind)).collect();
    let total: u64 = fitting.iter().filter_map(|set| set.weight).map(u64::from).sum();
    let first = match chance.checked_rem(total) {
        Some(point) => {
            let mut sum = 0;
            fitting.iter().position(|set| {
                sum += u64::from(set.weight());
                point < sum
            })?
        }
        // If all weights are 0, all record sets are equally likely.
        None => usize::try_from(chance.checked_rem(u64::try_from(fitting.len()).ok()?)?).ok()?,
    };
    fitting.rotate_left(first);
    fitting.truncate(if fitting[0].weight.is_some() { 1 } else { MULTIVALUE });
    Some(fitting)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(zone_id: &str, name: &str, weight: Option<u32>) -> wire::HostedRecord {
        let set_identifier = weight.map(|weight| weight.to_string()).unwrap_or_default();
        wire::HostedRecord {
            zone_id: zone_id.into(),
            name: name.into(),
            kind: 1,
            set_identifier,
            weight,
            ..Default::default()
        }
    }

    fn told() -> wire::Names {
        let zone = |id: &str, vpc_ids: Vec<String>| wire::HostedZone {
            id: id.into(),
            domain: "a.test".into(),
            vpc_ids,
        };
        let mut records = vec![record("own", "db.a.test", None), record("own", "*.w.a.test", None)];
        records.extend([record("own", "x.y.w.a.test", None), record("public", "www.a.test", None)]);
        records.extend([0, 1, 3].map(|weight| record("public", "split.a.test", Some(weight))));
        wire::Names {
            hosted: Some(wire::HostedZones {
                zones: vec![zone("own", vec!["vpc-1".into()]), zone("public", Vec::new())],
            }),
            records,
            clients: [("10.0.0.1".into(), "vpc-1".into()), ("10.0.0.2".into(), "vpc-2".into())].into(),
            ..Default::default()
        }
    }

    fn outcome(reported: &wire::Names, name: &str, kind: Rtype, client: u8, chance: u64) -> String {
        match HostedZones::new(reported).find(
            &format!("{name}.a.test"),
            kind,
            Ipv4Addr::new(10, 0, 0, client),
            chance,
        ) {
            Some(ZoneLookup::Records(sets)) => format!("{}{}", sets[0].zone_id, sets[0].set_identifier),
            Some(ZoneLookup::NoData(_)) => "no data".to_owned(),
            Some(ZoneLookup::Missing(_)) => "missing".to_owned(),
            None => "forwarded".to_owned(),
        }
    }

    #[test]
    fn resolution_depends_on_the_vpc_of_the_client() {
        // Each row lists the expected outcomes for three clients, the third of which uses the host's network.
        let rows = [
            ("db", Rtype::A, ["own", "forwarded", "own"]),
            ("www", Rtype::A, ["missing", "public", "public"]),
            ("www", Rtype::AAAA, ["missing", "no data", "no data"]),
            ("www", Rtype::MX, ["missing", "forwarded", "forwarded"]),
            ("p.q.w", Rtype::A, ["own", "forwarded", "own"]),
            ("y.w", Rtype::A, ["no data", "forwarded", "forwarded"]),
            ("z.y.w", Rtype::A, ["missing", "forwarded", "forwarded"]),
        ];
        for (name, kind, expected) in rows {
            assert_eq!(
                [1, 2, 3].map(|client| outcome(&told(), name, kind, client, 0)),
                expected,
                "{name} {kind}"
            );
        }
    }

    #[test]
    fn weights_divide_the_responses_and_updates_replace_record_sets() {
        let mut all = told();
        let chosen =
            |all: &wire::Names| [0, 1, 2, 3].map(|chance| outcome(all, "split", Rtype::A, 2, chance));
        assert_eq!(chosen(&all), ["public1", "public3", "public3", "public3"]);
        let gone_records = [1, 3].map(|weight| record("public", "split.a.test", Some(weight))).to_vec();
        berth_types::servicediscovery::name_update::merge(
            &mut all,
            wire::Names { gone_records, ..Default::default() },
        );
        assert_eq!(chosen(&all), ["public0"; 4]);
    }
}
