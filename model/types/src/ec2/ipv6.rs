//! IPv6 addressing of VPCs, tasks and hosts. See docs/design/task-network.md.
//!
//! Only the blocks of VPCs are allocated. An address is a block with an IPv4 address of the task network as its last 32
//! bits, so it is unique because that address is.

use core::net::{Ipv4Addr, Ipv6Addr};

use super::network::Block;
use super::security_group::Ipv6Block;

/// The feature level that dual-stack VPCs require.
pub const LEVEL: u32 = 23;
/// The attribute of an instance that can route and filter the IPv6 traffic of tasks.
pub const CAPABILITY: &str = "berth.capability.ipv6";
/// The unique local addresses (RFC 4193) that contain the blocks of all VPCs, and [`HOSTS`].
pub const RANGE: Ipv6Block = Ipv6Block::containing(Ipv6Addr::new(0xfdbe, 0x27be, 0, 0, 0, 0, 0, 0), 32);
/// The addresses from which hosts connect to tasks.
pub const HOSTS: Ipv6Block = Ipv6Block::containing(RANGE.first(), 96);

/// Returns the /56 of a VPC for a random number. It never contains [`HOSTS`].
pub fn vpc_block(random: u64) -> Ipv6Block {
    let number = u128::from(random % 0x00ff_ffff + 1);
    Ipv6Block::containing(Ipv6Addr::from_bits(RANGE.first().to_bits() | (number << 72)), 56)
}

/// Returns the address in `block` that belongs to an IPv4 address.
pub const fn address(block: Ipv6Block, ipv4: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(block.first().to_bits() | ipv4.to_ipv6_compatible().to_bits())
}

/// Returns the address of the host that has this block of the task network.
pub fn host_address(block: Block) -> Ipv6Addr {
    address(HOSTS, block.first())
}

/// Returns the IPv4 address of the task or host with this address, or `None` if it is outside [`RANGE`].
pub fn embedded(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let [.., a, b, c, d] = address.octets();
    RANGE.contains(address).then_some(Ipv4Addr::new(a, b, c, d))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vpc_is_inside_the_range_and_apart_from_the_hosts() {
        for block in [0, 0x00ff_fffe, 0x00ff_ffff, u64::MAX].map(vpc_block) {
            assert!(RANGE.contains_block(block) && !block.overlaps(HOSTS), "{block}");
        }
    }

    #[test]
    fn an_address_ends_with_the_ipv4_address() {
        let ipv4 = Ipv4Addr::new(10, 0, 1, 5);
        assert_eq!(address(vpc_block(0), ipv4).to_string(), "fdbe:27be:0:100::a00:105");
        assert_eq!(embedded(address(vpc_block(0), ipv4)), Some(ipv4));
        assert_eq!(embedded(Ipv6Addr::LOCALHOST), None);
    }
}
