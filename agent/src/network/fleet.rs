//! The network configuration from the controllers, parsed once when it arrives.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;
use berth_types::ec2::network::{Block, PublicKey};
use berth_types::ec2::security_group::Ipv6Block;

use super::vpc::Vpcs;

/// The part of the fleet-wide task network configuration that this instance needs.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Fleet {
    pub(super) generation: u64,
    /// The CIDR range that task addresses are allocated from on all instances.
    pub(super) range: Block,
    /// The block from which this instance assigns task addresses.
    pub(super) block: Option<Block>,
    pub(super) peers: Vec<Peer>,
    /// Whether even peers in this host's subnet are reached over the VXLAN overlay.
    pub(super) overlay_only: bool,
    /// Whether peers may be reached only through WireGuard tunnels.
    pub(super) encrypted: bool,
    /// Whether peers cannot connect to this host.
    pub(super) behind_nat: bool,
    /// The security groups, by id.
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) vpcs: Vpcs,
}

/// Another instance in the task network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) block: Block,
    pub(super) address: Ipv4Addr,
    /// The WireGuard public key of the peer's host.
    pub(super) public_key: Option<PublicKey>,
    /// Whether the peer's address can be reached only from behind the same NAT.
    pub(super) behind_nat: bool,
}

/// A security group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) ingress: Vec<Rule>,
    pub(super) egress: Vec<Rule>,
    /// The rules for IPv6 CIDR blocks and ICMPv6. The rules above apply to IPv6 too if they name a group.
    pub(super) ipv6_ingress: Vec<Rule>,
    pub(super) ipv6_egress: Vec<Rule>,
    pub(super) members: Vec<Ipv4Addr>,
}

/// A security group rule, which allows matching traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    /// `tcp`, `udp`, `icmp` or `icmpv6`. `None` matches all protocols.
    pub(super) protocol: Option<&'static str>,
    pub(super) ports: Option<(u16, u16)>,
    /// The ICMP type and, optionally, the ICMP code.
    pub(super) icmp: Option<(u8, Option<u8>)>,
    pub(super) remote: Remote,
}

/// The remote side of a rule: the source for ingress, the destination for egress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Remote {
    Addresses(Block),
    Ipv6(Ipv6Block),
    /// The tasks in the security group with this id.
    Group(String),
    /// The addresses in the nftables set with this name.
    Set(String),
}

// === impl Fleet ===

impl Fleet {
    pub(super) fn from_message(message: &wire::FleetNetwork) -> Result<Self, String> {
        let block =
            Some(&message.block).filter(|text| !text.is_empty()).map(|text| block(text)).transpose()?;
        let peer = |peer: &wire::NetworkPeer| {
            let address =
                peer.address.parse().map_err(|_| format!("{:?} is not a valid address", peer.address))?;
            let public_key = peer.public_key.parse().ok();
            Ok::<_, String>(Peer {
                block: self::block(&peer.block)?,
                address,
                public_key,
                behind_nat: peer.behind_nat,
            })
        };
        let groups =
            message.security_groups.iter().map(|group| Ok((id(&group.group_id)?, self::group(group)?)));
        Ok(Self {
            generation: message.generation,
            range: self::block(&message.range)?,
            block,
            peers: message.peers.iter().map(peer).collect::<Result<_, _>>()?,
            overlay_only: message.overlay_only,
            encrypted: message.encrypted,
            behind_nat: message.behind_nat,
            groups: groups.collect::<Result<_, String>>()?,
            vpcs: Vpcs::from_message(message),
        })
    }

    /// Returns whether this host is behind NAT, which only WireGuard can cross, on a network without encryption.
    pub(super) fn lacks_tunnels_for_nat(&self) -> bool {
        self.behind_nat && !self.encrypted
    }

    /// Resolves a security group's id or name to its id. Returns `None` if the group does not exist.
    pub(super) fn group_id(&self, reference: &str) -> Option<&str> {
        let by_name = || self.groups.iter().find(|(_, group)| group.name == reference);
        let found = self.groups.get_key_value(reference).or_else(by_name);
        found.map(|(id, _)| id.as_str())
    }
}

fn block(text: &str) -> Result<Block, String> {
    text.parse().map_err(|error: berth_types::ec2::network::ParseBlockError| error.to_string())
}

/// Validates a security group id. Ids become part of nftables identifiers, so characters that could change the script's
/// meaning are rejected.
fn id(text: &str) -> Result<String, String> {
    let is_plain = text.strip_prefix("sg-").is_some_and(|rest| {
        // The length limit allows for the longest security group id, which belongs to the default group of the default
        // VPC.
        !rest.is_empty() && rest.len() <= 20 && rest.bytes().all(|one| one.is_ascii_alphanumeric())
    });
    if is_plain { Ok(text.to_owned()) } else { Err(format!("{text:?} is not a valid security group ID")) }
}

fn group(message: &wire::SecurityGroupRules) -> Result<Group, String> {
    let rules = |rules: &[wire::SecurityGroupRule]| rules.iter().map(rule).collect::<Result<_, _>>();
    let members = message.members.iter();
    let members = members.map(|text| text.parse().map_err(|_| format!("{text:?} is not a valid address")));
    Ok(Group {
        name: message.name.clone(),
        ingress: rules(&message.ingress)?,
        egress: rules(&message.egress)?,
        ipv6_ingress: rules(&message.ipv6_ingress)?,
        ipv6_egress: rules(&message.ipv6_egress)?,
        members: members.collect::<Result<_, _>>()?,
    })
}

fn rule(message: &wire::SecurityGroupRule) -> Result<Rule, String> {
    let protocol = match message.protocol.as_str() {
        "-1" => None,
        "tcp" => Some("tcp"),
        "udp" => Some("udp"),
        "icmp" => Some("icmp"),
        "icmpv6" => Some("icmpv6"),
        other => return Err(format!("{other:?} is not a valid protocol")),
    };
    let port = |port: u32| u16::try_from(port).map_err(|_| format!("{port} is not a valid port"));
    let ports = match (port(message.from_port)?, port(message.to_port)?) {
        (0, 0) => None,
        ports => Some(ports),
    };
    let remote = if let Ok(block) = message.cidr.parse() {
        Remote::Ipv6(block)
    } else if message.group_id.is_empty() {
        Remote::Addresses(block(&message.cidr)?)
    } else {
        Remote::Group(id(&message.group_id)?)
    };
    let byte =
        |number: u32| u8::try_from(number).map_err(|_| format!("{number} is not an ICMP type or code"));
    let code = message.icmp_code.map(byte).transpose()?;
    let icmp = message.icmp_type.map(byte).transpose()?.map(|kind| (kind, code));
    Ok(Rule { protocol, ports, icmp, remote })
}
