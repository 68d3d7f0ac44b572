//! Converts hosted zones to the updates that the agents' DNS resolvers in a region receive.

use berth_proto::agent::v1 as wire;
use berth_types::ec2::subnet;
use berth_types::route53::{Key, RecordSet, Tables, Zone, record};
use imbl::ordmap::DiffItem;

use crate::state::Installation;

// === impl Installation ===

impl Installation {
    /// Returns the Route 53 tables.
    pub fn route53(&self) -> &Tables {
        &self.route53
    }
}

/// Adds the changes since `reported` to the update for an agent in `region`. `reported` is the version of the tables that
/// the agent was last sent.
pub fn add_changes(tables: &Tables, reported: &Tables, region: &str, news: &mut wire::Names) {
    if !tables.zones.ptr_eq(&reported.zones) && tables.zones != reported.zones {
        let zones = tables.zones().filter_map(|zone| visible_zone(zone, region)).collect();
        news.hosted = Some(wire::HostedZones { zones });
    }
    for item in reported.records.diff(&tables.records) {
        match item {
            DiffItem::Add(key, set) | DiffItem::Update { new: (key, set), .. } => {
                news.records.push(wire_record(key, set));
            }
            DiffItem::Remove(key, set) => news.gone_records.push(record_identity(key, set)),
        }
    }
}

fn visible_zone(zone: &Zone, region: &str) -> Option<wire::HostedZone> {
    let default = subnet::id("vpc", region);
    let here = zone.vpcs.iter().filter(|vpc| vpc.region == region);
    let vpc_ids: Vec<String> =
        here.map(|vpc| if vpc.id == default { String::new() } else { vpc.id.clone() }).collect();
    (!zone.is_private() || !vpc_ids.is_empty()).then(|| wire::HostedZone {
        id: zone.id.clone(),
        domain: zone.name.clone(),
        vpc_ids,
    })
}

fn record_identity(key: &Key, set: &RecordSet) -> wire::HostedRecord {
    wire::HostedRecord {
        zone_id: key.0.clone(),
        name: record::normalize(set.name()),
        kind: record::type_number(set.r#type()).unwrap_or_default().into(),
        set_identifier: set.set_identifier().to_owned(),
        ..wire::HostedRecord::default()
    }
}

fn wire_record(key: &Key, set: &RecordSet) -> wire::HostedRecord {
    let values = || set.resource_records.iter().map(|one| one.value());
    let alias = set.alias_target.as_ref().map(|alias| alias.dns_name());
    // CDK and the AWS console put this prefix before the name of a load balancer.
    let alias = alias.map(|name| name.strip_prefix("dualstack.").unwrap_or(name));
    let target = alias.or_else(|| values().next().filter(|_| set.r#type() == "CNAME"));
    wire::HostedRecord {
        ttl_s: u32::try_from(set.ttl()).unwrap_or_default(),
        values: values().filter_map(|value| record::encode_rdata(set.r#type(), value)).collect(),
        target: target.map(|name| record::normalize(name.trim())).unwrap_or_default(),
        is_alias: alias.is_some(),
        weight: set.weight.and_then(|weight| u32::try_from(weight).ok()),
        ..record_identity(key, set)
    }
}
