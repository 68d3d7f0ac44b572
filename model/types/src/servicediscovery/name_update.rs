//! Applies updates to an agent's copy of the DNS name table, and defines the keys on which controllers and agents agree.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;

use berth_proto::agent::v1 as wire;

use crate::core::checksum;
use crate::ec2::network::Block;

/// The prefix length by which a set of IP addresses is split into entries of the DNS name table. Addresses in the same
/// /24 block share an entry.
pub const SET_PREFIX: u8 = 24;

/// Handles an update that replaces whole hash partitions (`parts`) of the DNS name table. Marks the agent's `known`
/// entries in those partitions as deleted in `update`, so that the agent can merge `update` as an ordinary delta.
pub fn add_replaced(known: &wire::Names, parts: &[u32], update: &mut wire::Names) {
    if parts.is_empty() {
        return;
    }
    let parts: BTreeSet<u32> = parts.iter().copied().collect();
    let is_replaced = |key: &String| parts.contains(&u32::from(part(key)));
    let names = known.names.iter().chain(&known.balancers).map(|name| &name.name);
    update.gone.extend(names.filter(|key| is_replaced(key)).cloned());
    let networks = known.networks.iter().map(|network| &network.group_id);
    update.gone_networks.extend(networks.filter(|key| is_replaced(key)).cloned());
    update.gone_sets.extend(known.sets.iter().map(|set| &set.key).filter(|key| is_replaced(key)).cloned());
    update.gone_records.extend(known.records.iter().filter(|one| is_replaced(&record_key(one))).cloned());
}

/// Applies an update to `known`, the agent's copy of the DNS names.
pub fn merge(known: &mut wire::Names, mut update: wire::Names) {
    fn replace<T>(known: &mut Vec<T>, new: Vec<T>, gone: &[String], key: fn(&T) -> &str) {
        let replaced: BTreeSet<&str> = new.iter().map(key).chain(gone.iter().map(String::as_str)).collect();
        if !replaced.is_empty() {
            known.retain(|old| !replaced.contains(key(old)));
        }
        known.extend(new);
    }
    fn identity(record: &wire::HostedRecord) -> (&str, &str, u32, &str) {
        (&record.zone_id, &record.name, record.kind, &record.set_identifier)
    }
    if update.is_whole {
        *known = wire::Names { clients: std::mem::take(&mut known.clients), ..update };
        return;
    }
    merge_networks(&mut known.networks, &update);
    known.zones = update.zones;
    known.hosted = update.hosted.or_else(|| known.hosted.take());
    let replaced: BTreeSet<_> = update.records.iter().chain(&update.gone_records).map(identity).collect();
    known.records.retain(|record| !replaced.contains(&identity(record)));
    known.records.append(&mut update.records);
    // A DNS name may move between `names` and `balancers`, so remove it from both lists first.
    update.gone.extend(update.names.iter().chain(&update.balancers).map(|name| name.name.clone()));
    replace(&mut known.names, update.names, &update.gone, |name| &name.name);
    replace(&mut known.balancers, update.balancers, &update.gone, |name| &name.name);
    replace(&mut known.sets, update.sets, &update.gone_sets, |set| &set.key);
}

/// Applies an update from a controller to an agent's list of alias networks.
pub fn merge_networks(known: &mut Vec<wire::AliasNetwork>, update: &wire::Names) {
    known.retain(|old| {
        let is_replaced = update.is_whole || update.networks.iter().any(|new| new.group_id == old.group_id);
        !is_replaced && !update.gone_networks.contains(&old.group_id)
    });
    known.extend(update.networks.iter().cloned());
}

/// Returns the key of the table entry that would hold `address` in the address set `id`.
pub fn set_key(id: &str, address: Ipv4Addr) -> String {
    format!("{id} {}", Block::containing(address, SET_PREFIX).first())
}

pub fn record_key(record: &wire::HostedRecord) -> String {
    format!("{} {} {} {}", record.zone_id, record.name, record.kind, record.set_identifier)
}

/// Returns which of the DNS name table's 256 parts holds `key`. Agents and controllers of all versions must compute the
/// same value.
pub fn part(key: &str) -> u8 {
    checksum::hash(key.as_bytes()).to_le_bytes()[0]
}
