//! Task addressing: the installation has one address range, each container instance gets a block of that range, and
//! each task gets an address from its instance's block. Security groups control the traffic between tasks.
//!
//! A block is chosen when an instance registers, and is stored with the instance. It is in use while the instance is
//! registered or one of its tasks may still exist. Blocks are unique across all regions, because the range belongs to
//! the installation.

use core::fmt;
// Import the address type from `core::net`, which contains no I/O.
use core::net::Ipv4Addr;
use core::str::FromStr;

use berth_proto::ecs::v1 as pb;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::core::arn::uuid;
use crate::core::cidr;
use crate::core::id::{InstanceId, TaskId};

pub mod interface;
pub mod public_key;

pub use interface::{
    HOST_NETWORKS, Interface, Ipv6Source, Source, VPC_CAPABILITY, is_private, list_networks,
};
pub use public_key::{ParsePublicKeyError, PublicKey};

/// The attribute of an instance that can give each task its own IP address. Source: ECS agent, `task-eni`.
pub const TASK_ENI: &str = "ecs.capability.task-eni";

/// The attribute of an instance to which hosts outside its network cannot connect. Controllers set it.
pub const BEHIND_NAT: &str = "berth.behind-nat";

/// The number of addresses in a block that no task gets. The first address belongs to the container instance, and the
/// last would be the broadcast address.
pub const RESERVED: u32 = 2;

/// An IPv4 CIDR block, such as `10.1.2.0/24`. The first address is aligned to the block's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Block {
    pub(super) first: Ipv4Addr,
    pub(super) prefix: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid CIDR block: expected ADDRESS/PREFIX with the block's first address")]
pub struct ParseBlockError {
    text: String,
}

/// An instance's settings in the task network: its host address, address block and tunnel key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceNetwork {
    /// The address at which other hosts reach this instance's host.
    pub address: Ipv4Addr,
    /// The block that the instance's tasks get their addresses from.
    pub block: Block,
    /// The host's WireGuard public key. `None` if the host cannot use encrypted tunnels.
    #[serde(default)]
    pub public_key: Option<PublicKey>,
}

/// The subnets and security groups requested for an `awsvpc` task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwsvpcConfig {
    /// The subnet ids, as given in the request.
    pub subnets: Vec<String>,
    /// Ids or names of security groups.
    pub security_groups: Vec<String>,
}

/// The task network's configuration: the range that instances' blocks are allocated from, the block size and the
/// transport between hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addressing {
    /// The address range of the whole task network.
    pub range: Block,
    /// The prefix length of each instance's block.
    pub block_prefix: u8,
    /// Whether traffic uses the overlay even between hosts on the same network.
    pub overlay_only: bool,
    /// Whether all traffic between hosts is encrypted. If so, a host without a public key sends nothing to other hosts.
    pub encrypted: bool,
}

/// The settings of the task network that an installation records when it is created. See docs/design/task-network.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialAddressing {
    pub range: Block,
    pub block_prefix: u8,
    pub overlay_only: bool,
}

/// A controller's settings for the task network. Those that it lacks come from the installation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddressingFlags {
    pub range: Option<Block>,
    pub block_prefix: Option<u8>,
    pub overlay_only: Option<bool>,
    pub encrypted: bool,
}

// === impl AddressingFlags ===

impl AddressingFlags {
    /// Returns `base` with these settings applied. The result may be invalid.
    pub fn over(&self, base: Addressing) -> Addressing {
        Addressing {
            range: self.range.unwrap_or(base.range),
            block_prefix: self.block_prefix.unwrap_or(base.block_prefix),
            overlay_only: self.overlay_only.unwrap_or(base.overlay_only),
            encrypted: self.encrypted,
        }
    }

    /// Returns what an installation that is created with these settings records.
    pub fn initial(&self) -> InitialAddressing {
        let Addressing { range, block_prefix, overlay_only, encrypted: _ } = self.over(Addressing::DEFAULT);
        InitialAddressing { range, block_prefix, overlay_only }
    }
}

// === impl AwsvpcConfig ===

impl AwsvpcConfig {
    /// Returns the subnets and security groups of a network configuration, or `None` if it has no
    /// `awsvpcConfiguration`.
    pub fn of(configuration: Option<&pb::NetworkConfiguration>) -> Option<Self> {
        let given = configuration?.awsvpc_configuration.as_ref()?;
        Some(Self { subnets: given.subnets.clone(), security_groups: given.security_groups.clone() })
    }
}

// === impl Block ===

impl Block {
    /// Returns the block with this prefix length that contains `address`.
    pub const fn containing(address: Ipv4Addr, prefix: u8) -> Self {
        let prefix = if prefix > 32 { 32 } else { prefix };
        let first = address.to_bits() & mask(prefix);
        Self { first: Ipv4Addr::from_bits(first), prefix }
    }

    /// Returns the block's first address.
    pub const fn first(self) -> Ipv4Addr {
        self.first
    }

    /// Returns the prefix length: the number of leading bits that all addresses in the block share.
    pub const fn prefix(self) -> u8 {
        self.prefix
    }

    /// Returns the number of addresses in the block.
    pub const fn len(self) -> u64 {
        1 << (32 - self.prefix)
    }

    /// Always returns `false`, because a block has at least one address.
    pub const fn is_empty(self) -> bool {
        false
    }

    /// Returns whether the block contains `address`.
    pub const fn contains(self, address: Ipv4Addr) -> bool {
        address.to_bits() & mask(self.prefix) == self.first.to_bits()
    }

    /// Returns whether this block contains all of `other`.
    pub const fn contains_block(self, other: Self) -> bool {
        other.prefix >= self.prefix && self.contains(other.first)
    }

    /// Returns whether the two blocks have an address in common.
    pub const fn overlaps(self, other: Self) -> bool {
        self.contains_block(other) || other.contains_block(self)
    }

    /// Returns all addresses of the block, in order.
    pub fn addresses(self) -> impl Iterator<Item = Ipv4Addr> {
        let first = u64::from(self.first.to_bits());
        (first..first + self.len()).filter_map(|bits| u32::try_from(bits).ok()).map(Ipv4Addr::from_bits)
    }

    /// Returns the addresses that tasks can get, in order: all but the block's first and last.
    pub fn task_addresses(self) -> impl Iterator<Item = Ipv4Addr> {
        let first = self.first.to_bits();
        let end = u32::try_from(self.len()).unwrap_or(u32::MAX).saturating_sub(RESERVED - 1);
        (1..end).map(move |offset| Ipv4Addr::from_bits(first + offset))
    }
}

pub const fn mask(prefix: u8) -> u32 {
    if prefix == 0 { 0 } else { u32::MAX << (32 - prefix) }
}

impl fmt::Display for Block {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.first, self.prefix)
    }
}

impl FromStr for Block {
    type Err = ParseBlockError;

    fn from_str(text: &str) -> Result<Self, ParseBlockError> {
        match cidr::parse(text) {
            Some(IpNet::V4(block)) if block.addr() == block.network() => {
                Ok(Self::containing(block.addr(), block.prefix_len()))
            }
            _ => Err(ParseBlockError { text: text.to_owned() }),
        }
    }
}

// === impl Addressing ===

impl Addressing {
    /// The configuration of a new installation: 4,096 blocks of 254 task addresses, and the overlay, which also works
    /// on networks that drop unknown source addresses.
    pub const DEFAULT: Self = Self {
        range: Block { first: Ipv4Addr::new(10, 80, 0, 0), prefix: 12 },
        block_prefix: 24,
        overlay_only: true,
        encrypted: false,
    };

    /// The configuration of an installation that was created before version 0.4, and so has recorded none.
    pub const ORIGINAL: Self = Self {
        range: Block { first: Ipv4Addr::new(100, 64, 0, 0), prefix: 10 },
        block_prefix: 24,
        overlay_only: false,
        encrypted: false,
    };

    /// Returns whether tasks on the instance with these network settings can reach tasks on other instances. If traffic
    /// is encrypted, the instance needs a public key.
    pub const fn can_reach_other_hosts(&self, instance_network: &InstanceNetwork) -> bool {
        !self.encrypted || instance_network.public_key.is_some()
    }

    /// Returns the number of blocks in the range.
    pub const fn blocks(&self) -> u32 {
        1 << (self.block_prefix - self.range.prefix)
    }

    /// Returns all blocks of the range. They start at an offset derived from the instance id, and wrap around.
    pub fn candidate_blocks(&self, instance: InstanceId) -> impl Iterator<Item = Block> {
        let start = u32::try_from(instance.number() % u128::from(self.blocks())).unwrap_or(0);
        let size = 1_u32 << (32 - self.block_prefix);
        (start..self.blocks()).chain(0..start).map(move |number| Block {
            first: Ipv4Addr::from_bits(self.range.first.to_bits() + number * size),
            prefix: self.block_prefix,
        })
    }

    /// Returns an error message if the range and block prefix are invalid, or `None` if they are valid.
    pub fn validation_error(&self) -> Option<String> {
        let (range, block) = (self.range, self.block_prefix);
        (block < range.prefix || block > 30 || range.prefix == 0).then(|| {
            format!(
                "cannot allocate /{block} blocks from {range}: the block prefix must be between the range's \
                 prefix and 30"
            )
        })
    }
}

/// Returns whether the address can name a single host.
pub const fn is_unicast(address: Ipv4Addr) -> bool {
    !(address.is_unspecified() || address.is_multicast() || address.is_broadcast())
}

/// Returns the MAC address for an IP address. It is derived from the IP address, so no lookup is needed.
pub const fn mac_address_for(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    // The first byte marks the MAC address as locally administered.
    [0x0a, 0x58, a, b, c, d]
}

/// Formats a MAC address as colon-separated hexadecimal bytes.
pub fn format_mac_address(address: [u8; 6]) -> String {
    address.map(|byte| format!("{byte:02x}")).join(":")
}

/// Returns the id of a task's network interface attachment: the task id in UUID format.
pub fn attachment_id(task: TaskId) -> String {
    uuid(task.number())
}

/// The id of a task's network interface.
pub fn interface_id(task: TaskId) -> String {
    format!("eni-{}", &task.to_string()[..17])
}

/// Returns the EC2-style host name for a task's address, such as `ip-100-64-1-2`.
pub fn host_name(address: Ipv4Addr) -> String {
    format!("ip-{}", address.octets().map(|part| part.to_string()).join("-"))
}
