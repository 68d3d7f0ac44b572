//! The virtual IPs that the routing table assigns to this proxy.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use berth_proto::traffic::v1::{Listener, Table};

/// The virtual IPs that a controller has assigned to this proxy, and the revision of the cluster state that the
/// assignment comes from. Controllers of older Berth versions send revision 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct Assignment {
    pub(crate) addresses: BTreeSet<Ipv4Addr>,
    pub(crate) revision: u64,
    /// All virtual IPs with a listener, whichever proxy holds them.
    pub(crate) served: BTreeSet<Ipv4Addr>,
}

// === impl Assignment ===

impl Assignment {
    pub(crate) fn of<'a>(table: &Table, listeners: impl Iterator<Item = &'a Listener>) -> Self {
        let is_virtual =
            |it: &&Listener| !(it.load_balancer.is_empty() || it.is_host_address || it.is_of_names);
        let served = listeners.filter(is_virtual).filter_map(|it| it.address.parse().ok());
        Self {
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
