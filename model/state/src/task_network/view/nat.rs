//! Decides whether a host is behind NAT, so that some other host cannot connect to it.

use core::net::{IpAddr, Ipv4Addr};

use berth_proto::agent::v1 as pb;
use berth_types::core::id::InstanceId;
use berth_types::ec2::network::{BEHIND_NAT, Block, is_private};
use berth_types::ecs::container_instance::InstanceStatus;

use crate::state::Installation;

/// Returns whether the host of `hello`, whose connection came from `seen`, is evidently behind NAT: it has a private
/// address, it arrives from a public one, and another host has a public address.
///
/// The last condition excludes cloud machines that share a private network and have a public address each.
pub fn is_detected(hello: &pb::Hello, seen: Option<IpAddr>, state: &Installation) -> bool {
    let Some(IpAddr::V4(seen)) = seen.map(|seen| seen.to_canonical()) else { return false };
    let id = hello.container_instance_id.parse::<InstanceId>().ok();
    let has_private_address = hello.address.parse().is_ok_and(|own| is_private(Block::containing(own, 32)));
    has_private_address
        && is_public(seen)
        && state.every_region().flat_map(|region| region.instances()).any(|other| {
            Some(other.id) != id
                && other.status != InstanceStatus::Inactive
                && !other.attributes.has(BEHIND_NAT)
                && other.address.is_some_and(is_public)
        })
}

fn is_public(address: Ipv4Addr) -> bool {
    !(is_private(Block::containing(address, 32)) || address.is_loopback() || address.is_link_local())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, Machine};

    #[test]
    fn nat_is_detected_only_if_a_public_host_could_not_connect() {
        let rows = [
            ("192.168.1.5", "203.0.113.9", "198.51.100.1", true),
            ("192.168.1.5", "203.0.113.9", "192.168.1.6", false),
            ("192.168.1.5", "192.168.1.5", "198.51.100.1", false),
            ("192.168.1.5", "127.0.0.1", "198.51.100.1", false),
            ("203.0.113.8", "203.0.113.9", "198.51.100.1", false),
        ];
        for (own, seen, peer, expected) in rows {
            let (mut machine, mut other) = (Machine::new(), fixture::instance(1, "a", 100, 100));
            other.address = peer.parse().ok();
            machine.register(other);
            let hello = pb::Hello { address: own.to_owned(), ..pb::Hello::default() };
            assert_eq!(
                is_detected(&hello, seen.parse().ok(), &machine.state),
                expected,
                "{own} {seen} {peer}"
            );
        }
    }
}
