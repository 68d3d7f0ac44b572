//! The virtual IPs that the routing table assigns to this proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use berth_proto::traffic::v1::{Listener, Table};

/// The virtual IPs that a controller has assigned to this proxy, and the revision of the cluster state that the
/// assignment comes from. Controllers of older Berth versions send revision 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct Assignment {
    pub(crate) addresses: BTreeSet<Ipv4Addr>,
    pub(crate) revision: u64,
    /// All virtual IPs with a listener, whichever proxy holds them.
    pub(crate) served: BTreeSet<Ipv4Addr>,
    /// The virtual IPv6 address that moves with each virtual IPv4 address.
    pub(crate) ipv6: BTreeMap<Ipv4Addr, Ipv6Addr>,
}

// === impl Assignment ===

impl Assignment {
    pub(crate) fn of<'a>(table: &Table, listeners: impl Iterator<Item = &'a Listener>) -> Self {
        let is_virtual =
            |it: &&Listener| !(it.load_balancer.is_empty() || it.is_host_address || it.is_of_names);
        let listeners: Vec<&Listener> = listeners.filter(is_virtual).collect();
        let served = listeners.iter().filter_map(|it| it.address.parse().ok());
        let ipv6: BTreeMap<&String, Ipv6Addr> =
            listeners.iter().filter_map(|it| Some((&it.load_balancer, it.address.parse().ok()?))).collect();
        let pairs =
            listeners.iter().filter_map(|it| Some((it.address.parse().ok()?, *ipv6.get(&it.load_balancer)?)));
        Self {
            ipv6: pairs.collect(),
            addresses: table.addresses.iter().filter_map(|text| text.parse().ok()).collect(),
            revision: table.addresses_revision,
            served: served.filter(|address: &Ipv4Addr| !address.is_loopback()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_virtual_ips_can_be_taken_over() {
        let at = |address: &str| Listener {
            address: address.to_owned(),
            load_balancer: "shop".to_owned(),
            ..Listener::default()
        };
        let listeners = [
            at("10.0.0.7"),
            at(""),
            at("127.0.0.2"),
            Listener { is_host_address: true, ..at("10.0.0.8") },
            Listener { is_of_names: true, ..at("10.0.0.9") },
        ];
        assert_eq!(
            Assignment::of(&Table::default(), listeners.iter()).served,
            [Ipv4Addr::new(10, 0, 0, 7)].into()
        );
    }
}
