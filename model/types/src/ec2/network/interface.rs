//! The network interface of a task in a VPC, and the networks that the hosts themselves use. A task's address must not
//! conflict with those networks.

use core::net::{Ipv4Addr, Ipv6Addr};

use berth_proto::agent::v1 as wire;
use serde::{Deserialize, Serialize};

use super::Block;
use crate::ec2::ipv6;
use crate::ec2::security_group::Ipv6Block;

/// The attribute of an instance whose agent isolates VPCs.
pub const VPC_CAPABILITY: &str = "berth.capability.vpc";
/// The attribute that lists the private networks that a host is in or depends on, as CIDR blocks separated by spaces.
pub const HOST_NETWORKS: &str = "berth.host-networks";

/// The maximum number of CIDR blocks that an agent lists as its host's networks. The limit lets the list, plus the task
/// network's range, fit in one attribute value.
const MAX_LISTED_BLOCKS: usize = 5;

/// The private IPv4 ranges. Source: RFC 1918 and RFC 6598.
const PRIVATE: [Block; 4] = [
    Block::containing(Ipv4Addr::new(10, 0, 0, 0), 8),
    Block::containing(Ipv4Addr::new(100, 64, 0, 0), 10),
    Block::containing(Ipv4Addr::new(172, 16, 0, 0), 12),
    Block::containing(Ipv4Addr::new(192, 168, 0, 0), 16),
];

/// A task's network interface: its VPC, subnet and address source. It is recorded when the task is placed, and never
/// changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// The id of the task's VPC. Empty for the default VPC.
    pub vpc_id: String,
    pub subnet_id: String,
    /// The subnet's CIDR block. A default subnet has none.
    pub cidr: Option<Block>,
    /// Where the task's address comes from.
    pub source: Source,
    /// `None` if the subnet had no IPv6 block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Source>,
}

/// Whether a task in a dual-stack subnet has an IPv6 address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ipv6Source {
    /// It has one from this block.
    Subnet(Ipv6Block),
    /// It has none, for this reason.
    Unavailable(String),
}

/// The source of a task's IP address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The task has this address from its subnet.
    Subnet(Ipv4Addr),
    /// The task's address is from its instance's block of the task network. The string explains why the address could
    /// not come from the subnet.
    Instance(String),
}

/// Whether all addresses of a block are private.
pub fn is_private(block: Block) -> bool {
    PRIVATE.iter().any(|range| range.contains_block(block))
}

/// Formats the private blocks as the value of [`HOST_NETWORKS`]. If there are too many, the two closest blocks are
/// repeatedly replaced by one block that covers both.
pub fn list_networks(blocks: impl IntoIterator<Item = Block>) -> String {
    let mut blocks: Vec<Block> = blocks.into_iter().filter(|block| is_private(*block)).collect();
    loop {
        blocks.sort_unstable();
        blocks.dedup_by(|next, previous| previous.contains_block(*next));
        let covers = blocks.windows(2).map(|pair| {
            let common = (pair[0].first.to_bits() ^ pair[1].first.to_bits()).leading_zeros();
            Block::containing(pair[0].first, u8::try_from(common).unwrap_or(0))
        });
        match covers.max_by_key(|cover| cover.prefix) {
            Some(cover) if blocks.len() > MAX_LISTED_BLOCKS => blocks.push(cover),
            Some(_) | None => break,
        }
    }
    blocks.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

// === impl Interface ===

impl Interface {
    /// Returns the task's address if it comes from the subnet, otherwise `None`.
    pub fn address(&self) -> Option<Ipv4Addr> {
        match self.source {
            Source::Subnet(address) => Some(address),
            Source::Instance(_) => None,
        }
    }

    /// Returns the block of the task's IPv6 address, if it has one.
    pub fn ipv6_cidr(&self) -> Option<Ipv6Block> {
        match self.ipv6 {
            Some(Ipv6Source::Subnet(cidr)) => Some(cidr),
            Some(Ipv6Source::Unavailable(_)) | None => None,
        }
    }

    /// Returns the task's IPv6 address, given its IPv4 address.
    pub fn ipv6_address(&self, ipv4: Ipv4Addr) -> Option<Ipv6Addr> {
        self.ipv6_cidr().map(|cidr| ipv6::address(cidr, ipv4))
    }

    /// Converts the interface to the message that is sent to agents.
    pub fn to_message(&self) -> wire::TaskInterface {
        wire::TaskInterface {
            vpc_id: self.vpc_id.clone(),
            subnet_id: self.subnet_id.clone(),
            subnet_cidr: self.cidr.map(|cidr| cidr.to_string()).unwrap_or_default(),
            ipv6_cidr: self.ipv6_cidr().map(|cidr| cidr.to_string()).unwrap_or_default(),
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
