//! Virtual IPs of load balancers: the pool that they are allocated from, and the proxy that currently holds each one.

use core::net::{Ipv4Addr, Ipv6Addr};
use std::collections::BTreeSet;
use std::sync::Arc;

use ipnet::{IpNet, Ipv6Net};
use serde::{Deserialize, Serialize};

use super::Tables;
use crate::core::cidr;
use crate::ec2::network::Block;

/// The proxy that holds a virtual IP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The proxy's id, which changes each time the proxy starts.
    pub proxy: String,
    /// The name of the proxy's host.
    pub host: String,
}

/// The address blocks that operators reserve for the virtual IPs of load balancers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool {
    ipv4: Arc<[Block]>,
    ipv6: Arc<[Ipv6Net]>,
}

/// The kind of clients that a load balancer serves. This determines which virtual IPs the load balancer may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Any client (an internet-facing load balancer).
    All,
    /// Clients on the private network (an internal load balancer).
    Internal,
    /// The load balancer serves only processes on its own machine, through a loopback address.
    Loopback,
}

/// The shared address space, which carriers and overlay networks use privately. Source: RFC 6598.
const SHARED: Block = Block::containing(Ipv4Addr::new(100, 64, 0, 0), 10);

// === impl Pool ===

impl Pool {
    pub fn new(blocks: Vec<Block>) -> Self {
        Self { ipv4: blocks.into(), ipv6: Arc::default() }
    }

    /// Parses addresses and CIDR blocks of both families.
    pub fn parse(given: &[String]) -> Result<Self, String> {
        let (mut ipv4, mut ipv6) = (Vec::new(), Vec::new());
        for text in given {
            let block = |bits: u8| if text.contains('/') { text.clone() } else { format!("{text}/{bits}") };
            if !text.contains(':') {
                ipv4.push(block(32).parse::<Block>().map_err(|error| error.to_string())?);
                continue;
            }
            // Global unicast addresses are in 2000::/3. Source: RFC 3587.
            let is_unicast = |it: Ipv6Addr| it.is_unique_local() || it.octets()[0] >> 5 == 1;
            match cidr::parse(&block(128)) {
                Some(IpNet::V6(block)) if is_unicast(block.network()) => ipv6.push(block.trunc()),
                _ => return Err(format!("{text:?} is not a global or unique local IPv6 address or block")),
            }
        }
        if !ipv6.is_empty() && ipv4.iter().all(|block| block.first().is_loopback()) {
            return Err(
                "an IPv6 address moves between hosts with an IPv4 address, so list both families".to_owned()
            );
        }
        Ok(Self { ipv4: ipv4.into(), ipv6: ipv6.into() })
    }

    /// Returns the IPv6 addresses that `audience` can reach, including those in use.
    pub fn ipv6_addresses(&self, audience: Audience) -> impl Iterator<Item = Ipv6Addr> {
        let blocks = self.ipv6.iter().filter(move |block| match audience {
            Audience::All => true,
            Audience::Internal => block.network().is_unique_local(),
            Audience::Loopback => false,
        });
        // The first address of a subnet belongs to its routers. Source: RFC 4291, section 2.6.1.
        blocks.flat_map(Ipv6Net::hosts).filter(|address| address.segments()[4..] != [0; 4])
    }

    /// Returns whether the pool has an address block that `audience` can reach.
    pub fn has(&self, audience: Audience) -> bool {
        self.ipv4.iter().any(|block| audience.may_reach(block.first()))
    }

    /// Returns the first address in the pool that `audience` can reach and that no load balancer uses.
    pub fn choose(&self, audience: Audience, tables: &Tables) -> Option<Ipv4Addr> {
        let taken: BTreeSet<Ipv4Addr> = tables.balancers().filter_map(|balancer| balancer.address).collect();
        let all = self.ipv4.iter().flat_map(|block| block.addresses());
        // Skip addresses that end in .0 or .255, which many networks reserve.
        let is_usual = |address: &Ipv4Addr| ![0, 255].contains(&address.octets()[3]);
        let fits = |address: &Ipv4Addr| audience.may_reach(*address) && !taken.contains(address);
        all.filter(is_usual).find(fits)
    }
}

// === impl Audience ===

impl Audience {
    /// Returns whether `address` is in a range that is reachable by this kind of client.
    pub fn may_reach(self, address: Ipv4Addr) -> bool {
        match self {
            Self::Loopback => address.is_loopback(),
            Self::Internal => address.is_private() || SHARED.contains(address),
            Self::All => !address.is_loopback(),
        }
    }
}

// === impl Tables ===

impl Tables {
    /// Returns the proxy that holds a virtual IP.
    pub fn holder(&self, address: Ipv4Addr) -> Option<&Holder> {
        self.holders.get(&address)
    }

    /// Returns the virtual IPs that must be held by one host at a time. Loopback addresses are left out, because every
    /// machine has them.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        let all = self.balancers().filter_map(|balancer| balancer.address);
        all.filter(|address| !address.is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::elbv2::LoadBalancer;

    fn pool(blocks: &[&str]) -> Pool {
        Pool::new(blocks.iter().map(|text| text.parse().expect("a valid CIDR block")).collect())
    }

    #[test]
    fn the_first_free_address_for_the_audience_is_chosen() {
        let pool = pool(&["127.1.0.0/30", "10.0.0.254/31", "203.0.113.7/32"]);
        let mut tables = Tables::default();
        let mut take = |audience| {
            let address = pool.choose(audience, &tables);
            if let Some(address) = address {
                let name = address.to_string();
                let balancer =
                    LoadBalancer { name: name.clone(), address: Some(address), ..LoadBalancer::default() };
                tables.balancers.insert(name, Arc::new(balancer));
            }
            address.map(|address| address.to_string()).unwrap_or_default()
        };
        assert_eq!(take(Audience::Internal), "10.0.0.254");
        assert_eq!(take(Audience::Internal), "", "the last of a network is often taken");
        assert_eq!(take(Audience::All), "203.0.113.7");
        assert_eq!(take(Audience::All), "");
        assert_eq!([take(Audience::Loopback), take(Audience::Loopback)], ["127.1.0.1", "127.1.0.2"]);
        assert_eq!(tables.addresses().count(), 2, "each machine has the others itself");
        tables.holders.insert(Ipv4Addr::new(10, 0, 0, 254), Holder::default());
        let stored = crate::core::messagepack::to_vec(&tables);
        assert_eq!(
            crate::core::messagepack::from_slice::<Tables>(&stored).expect("the tables deserialise"),
            tables
        );
    }
}
