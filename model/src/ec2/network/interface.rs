//! The network interface of a task in a VPC, and the networks of hosts, which its address must avoid.

use core::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;
use serde::{Deserialize, Serialize};

use super::Block;

/// The attribute of an instance whose agent isolates VPCs.
pub const VPC_CAPABILITY: &str = "berth.capability.vpc";
/// The attribute that lists the private networks that a host is in or depends on, as CIDR blocks separated by spaces.
pub const HOST_NETWORKS: &str = "berth.host-networks";

/// How many blocks an agent lists. With the task network's range they fit an attribute's value.
const LISTED: usize = 5;

/// Source: RFC 1918 and RFC 6598.
const PRIVATE: [Block; 4] = [
    Block::around(Ipv4Addr::new(10, 0, 0, 0), 8),
    Block::around(Ipv4Addr::new(100, 64, 0, 0), 10),
    Block::around(Ipv4Addr::new(172, 16, 0, 0), 12),
    Block::around(Ipv4Addr::new(192, 168, 0, 0), 16),
];

/// Where a task is attached. It is recorded when the task is placed, and never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// Empty for the default VPC.
    pub vpc_id: String,
    /// Its subnet.
    pub subnet_id: String,
    /// The subnet's CIDR block. A default subnet has none.
    pub cidr: Option<Block>,
    /// Where its address comes from.
    pub source: Source,
}

/// Where the address of a task comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// From its subnet.
    Subnet(Ipv4Addr),
    /// From its instance's block of the task network, for this reason.
    Instance(String),
}

/// Whether all addresses of a block are private.
pub fn is_private(block: Block) -> bool {
    PRIVATE.iter().any(|range| range.holds(block))
}

/// The value of [`HOST_NETWORKS`]. If there are too many blocks, the closest ones are replaced by one that covers both.
pub fn list_networks(blocks: impl IntoIterator<Item = Block>) -> String {
    let mut blocks: Vec<Block> = blocks.into_iter().filter(|block| is_private(*block)).collect();
    loop {
        blocks.sort_unstable();
        blocks.dedup_by(|next, previous| previous.holds(*next));
        let covers = blocks.windows(2).map(|pair| {
            let common = (pair[0].first.to_bits() ^ pair[1].first.to_bits()).leading_zeros();
            Block::around(pair[0].first, u8::try_from(common).unwrap_or(0))
        });
        match covers.max_by_key(|cover| cover.prefix) {
            Some(cover) if blocks.len() > LISTED => blocks.push(cover),
            Some(_) | None => break,
        }
    }
    blocks.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

// === impl Interface ===

impl Interface {
    /// Its address, if that is from its subnet.
    pub fn address(&self) -> Option<Ipv4Addr> {
        match self.source {
            Source::Subnet(address) => Some(address),
            Source::Instance(_) => None,
        }
    }

    /// As an agent gets it.
    pub fn to_message(&self) -> wire::TaskInterface {
        wire::TaskInterface {
            vpc_id: self.vpc_id.clone(),
            subnet_id: self.subnet_id.clone(),
            subnet_cidr: self.cidr.map(|cidr| cidr.to_string()).unwrap_or_default(),
            address: self.address().map(|address| address.to_string()).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_networks_is_covered_by_a_short_one() {
        let list = |text: &str| list_networks(text.split(' ').map(|block| block.parse().unwrap()));
        assert_eq!(list("10.0.0.7/32 8.8.8.8/32 10.0.0.0/24 127.0.0.0/8"), "10.0.0.0/24");
        assert_eq!(
            list(
                "172.17.0.0/16 172.18.0.0/16 172.19.0.0/16 10.0.0.0/24 10.200.0.0/24 192.168.1.0/24 100.100.100.100/32"
            ),
            "10.0.0.0/24 10.200.0.0/24 100.100.100.100/32 172.16.0.0/14 192.168.1.0/24"
        );
    }
}
