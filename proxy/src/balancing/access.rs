//! Decides which clients may use a listener.
//!
//! An internal listener checks both ends of a connection. Its own address proves nothing alone, because providers
//! translate public addresses to private ones.

use std::net::{IpAddr, Ipv4Addr};

use berth_proto::traffic::v1 as wire;

use crate::http::pattern::CidrBlock;

/// The security groups and the scheme of a listener.
#[derive(Debug)]
pub(crate) struct Access {
    /// The client networks that may connect. `None` allows all clients.
    sources: Option<Vec<CidrBlock>>,
    /// The client networks that may not connect.
    denied_sources: Vec<CidrBlock>,
    pub(super) is_internal: bool,
}

/// The shared address space, which carrier-grade NAT and overlay networks use internally. Source: RFC 6598.
const SHARED_ADDRESS_SPACE: CidrBlock = CidrBlock::new(Ipv4Addr::new(100, 64, 0, 0), 10);

/// Only a host's own tasks reach this address, whatever range Docker gives them. Source: the model's
/// `connect_network::PROXY`.
const ADDRESS_FOR_TASKS: Ipv4Addr = Ipv4Addr::new(169, 254, 176, 0);

/// The shortest prefix that counts as an organisation's network. A wider block, such as `128.0.0.0/1` or `2000::/3`,
/// stands for the internet.
const SHORTEST_NETWORK_PREFIX: u8 = 8;

// === impl Access ===

impl Access {
    pub(super) fn of(listener: &wire::Listener) -> Self {
        Self {
            sources: listener.is_restricted.then(|| CidrBlock::parse_all(&listener.sources)),
            denied_sources: CidrBlock::parse_all(&listener.barred),
            is_internal: listener.is_internal,
        }
    }

    /// Returns whether `peer` may connect to the address `local`.
    pub(super) fn allows(&self, peer: IpAddr, local: IpAddr, own_networks: &[CidrBlock]) -> bool {
        let is_in = |blocks: &Vec<CidrBlock>| blocks.iter().any(|block| block.contains(peer));
        let fits_scheme = !self.is_internal
            || local == ADDRESS_FOR_TASKS
            || (is_private(local) && self.is_inside(peer, own_networks));
        fits_scheme && self.sources.as_ref().is_none_or(is_in) && !is_in(&self.denied_sources)
    }

    /// Returns whether a client is private, belongs to the installation, or is in a network that a security group names.
    pub(super) fn is_inside(&self, client: IpAddr, own_networks: &[CidrBlock]) -> bool {
        let named = self.sources.iter().flatten().filter(|block| block.prefix() >= SHORTEST_NETWORK_PREFIX);
        is_private(client) || named.chain(own_networks).any(|block| block.contains(client))
    }
}

fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(it) => {
            it.is_private()
                || it.is_loopback()
                || it.is_link_local()
                || SHARED_ADDRESS_SPACE.contains(address)
        }
        IpAddr::V6(it) => it.is_unique_local() || it.is_loopback() || it.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(is_internal: bool, sources: Option<&str>, peer: &str, local: &str) -> bool {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let listener = wire::Listener {
            is_internal,
            is_restricted: sources.is_some(),
            sources: list(sources.unwrap_or_default()),
            barred: list("10.6.6.6/32"),
            ..wire::Listener::default()
        };
        let hosts = CidrBlock::parse_all(&list("203.0.113.1/32 2001:db8::1/128"));
        Access::of(&listener).allows(peer.parse().unwrap(), local.parse().unwrap(), &hosts)
    }

    #[test]
    fn an_internal_listener_serves_no_client_on_the_internet() {
        for (sources, peer, local, expected) in [
            (None, "10.1.1.1", "100.65.0.1", true),
            (None, "10.1.1.1", "203.0.113.1", false),
            (None, "203.0.113.2", "10.0.0.1", false),
            (None, "203.0.113.2", "127.0.0.1", false),
            (None, "203.0.113.1", "10.0.0.1", true),
            (None, "172.80.0.2", "169.254.176.0", true),
            (None, "fd00::2", "fd00::1", true),
            (None, "2001:db8::2", "fd00::1", false),
            (None, "2001:db8::1", "fd00::1", true),
            (Some("192.0.2.0/24"), "192.0.2.7", "10.0.0.1", true),
            (Some("192.0.2.0/24"), "192.0.2.7", "203.0.113.1", false),
            (Some("192.0.2.0/24"), "203.0.113.1", "10.0.0.1", false),
            (Some("0.0.0.0/1 128.0.0.0/1"), "192.0.2.7", "10.0.0.1", false),
            (Some("2000::/3"), "2001:db8::2", "fd00::1", false),
        ] {
            assert_eq!(allows(true, sources, peer, local), expected, "{peer} to {local} with {sources:?}");
        }
    }

    #[test]
    fn only_its_sources_limit_an_internet_facing_listener() {
        for (sources, peer, expected) in [
            (None, "192.0.2.7", true),
            (Some("10.0.0.0/8"), "10.1.1.1", true),
            (Some("10.0.0.0/8"), "192.0.2.7", false),
            (Some("10.0.0.0/8"), "10.6.6.6", false),
            (Some(""), "10.1.1.1", false),
        ] {
            assert_eq!(allows(false, sources, peer, "203.0.113.1"), expected, "{peer} with {sources:?}");
        }
    }
}
