//! Security groups: the rules that allow inbound and outbound traffic for the tasks in a group.
//!
//! Tasks may name a group before it is created, and a group that does not exist restricts nothing. Once it exists,
//! traffic is dropped unless a rule in one of the task's groups allows it.

use core::fmt;
// Import the address type from `core::net`, which contains no I/O.
use core::net::Ipv6Addr;
use core::str::FromStr;
use std::collections::BTreeMap;

use berth_proto::agent::v1 as agent;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::network::Block;
use crate::core::cidr;
use crate::core::id::Generation;

/// The name of the group that every VPC has.
pub const DEFAULT_GROUP: &str = "default";

/// A security group: a named set of rules that allow traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityGroup {
    /// `sg-` and hexadecimal digits.
    pub id: String,
    /// The name, unique in the VPC.
    pub name: String,
    pub description: String,
    /// The rules that allow inbound traffic to the group's tasks.
    pub ingress: Vec<Rule>,
    /// The rules that allow outbound traffic from the group's tasks.
    pub egress: Vec<Rule>,
    /// Incremented on every change.
    pub generation: Generation,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The group's VPC. `None` for the default VPC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vpc_id: Option<String>,
    /// An inbound rule for each entry of the prefix lists that `ingress` names. `apply` keeps them up to date.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listed_ingress: Vec<Rule>,
    /// Likewise, for `egress`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listed_egress: Vec<Rule>,
}

/// A security group rule, which describes traffic to allow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    pub protocol: Protocol,
    /// The inclusive range of destination ports. `None` means all ports.
    pub ports: Option<(u16, u16)>,
    /// The source of inbound traffic, or the destination of outbound traffic.
    pub peer: Peer,
    pub description: String,
    /// The ICMP type and code to allow. `None` means all ICMP messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub icmp: Option<Icmp>,
    /// The rule's id, stored only if it cannot be derived from the rule's content. See [`SecurityGroup::rule_id`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

/// The ICMP type and code that a rule allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Icmp {
    /// The ICMP type.
    pub kind: u8,
    /// The ICMP code. `None` means all codes.
    pub code: Option<u8>,
}

/// The direction of the traffic that a rule allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Inbound traffic to the group's tasks.
    Ingress,
    /// Outbound traffic from the group's tasks.
    Egress,
}

/// The IP protocol that a rule applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    /// All protocols.
    Any,
    Tcp,
    Udp,
    Icmp,
    Icmpv6,
}

/// The remote side of a rule: the source of inbound traffic, or the destination of outbound traffic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Peer {
    /// An IPv4 CIDR block.
    Addresses(Block),
    /// The tasks in the security group with this id.
    Group(String),
    /// An IPv6 CIDR block.
    Ipv6(Ipv6Block),
    /// The id of a prefix list. Such a rule matches nothing itself: [`SecurityGroup::inbound`] adds rules for the list's entries.
    PrefixList(String),
}

/// An IPv6 CIDR block, such as `2001:db8::/32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ipv6Block {
    first: Ipv6Addr,
    prefix: u8,
}

// === impl SecurityGroup ===

impl SecurityGroup {
    /// Returns the inbound rules to enforce.
    pub fn inbound(&self) -> impl Iterator<Item = &Rule> {
        self.ingress.iter().chain(&self.listed_ingress)
    }

    /// Returns the outbound rules to enforce.
    pub fn outbound(&self) -> impl Iterator<Item = &Rule> {
        self.egress.iter().chain(&self.listed_egress)
    }

    pub fn uses_prefix_list(&self, id: &str) -> bool {
        self.rules().any(|(_, rule)| matches!(&rule.peer, Peer::PrefixList(named) if named == id))
    }

    /// Returns the default VPC's default security group as it is before its first change. It allows all traffic.
    pub fn initial_default() -> Self {
        Self {
            id: super::subnet::id("sg", DEFAULT_GROUP),
            name: DEFAULT_GROUP.to_owned(),
            description: "default VPC security group".to_owned(),
            ingress: vec![Rule::allow_all()],
            egress: vec![Rule::allow_all()],
            ..Self::default()
        }
    }

    /// Returns whether the security group uses a feature that was introduced together with VPCs, and so needs the same
    /// feature level.
    pub fn needs_vpcs(&self) -> bool {
        let is_new = |rule: &Rule| {
            rule.icmp.is_some()
                || rule.id.is_some()
                || !rule.tags.is_empty()
                || matches!(rule.peer, Peer::PrefixList(_))
        };
        self.vpc_id.is_some()
            || self.id == super::subnet::id("sg", DEFAULT_GROUP)
            || self.ingress.iter().chain(&self.egress).any(is_new)
    }

    /// Returns whether a rule is for ICMPv6, which older controllers cannot read.
    pub fn has_icmpv6(&self) -> bool {
        self.rules().any(|(_, rule)| rule.protocol == Protocol::Icmpv6)
    }

    /// Returns every rule with its direction.
    pub fn rules(&self) -> impl Iterator<Item = (Direction, &Rule)> {
        let ingress = self.ingress.iter().map(|rule| (Direction::Ingress, rule));
        ingress.chain(self.egress.iter().map(|rule| (Direction::Egress, rule)))
    }

    /// The rules of one direction.
    pub fn rules_mut(&mut self, direction: Direction) -> &mut Vec<Rule> {
        match direction {
            Direction::Ingress => &mut self.ingress,
            Direction::Egress => &mut self.egress,
        }
    }

    /// Returns the id of a rule. Until the rule is modified, the id is a hash of the traffic that the rule allows.
    pub fn rule_id(&self, direction: Direction, rule: &Rule) -> String {
        rule.id.clone().unwrap_or_else(|| {
            let agent::SecurityGroupRule { protocol, from_port, to_port, cidr, group_id, .. } = render(rule);
            // Rule ids are hashes of this text and clients have stored them, so the format must never change.
            let mut text = format!(
                "{} {direction:?} SecurityGroupRule {{ protocol: {protocol:?}, from_port: {from_port}, to_port: {to_port}, \
                 cidr: {cidr:?}, group_id: {group_id:?}, description: \"\" }}",
                self.id
            );
            text.extend(rule.icmp.map(|icmp| format!(" {} {:?}", icmp.kind, icmp.code)));
            format!("sgr-{:.17}", format!("{:032x}", crate::core::arn::fnv128(text.as_bytes())))
        })
    }

    /// The direction and the position of the rule with this id.
    pub fn find_rule(&self, id: &str) -> Option<(Direction, usize)> {
        [(Direction::Ingress, &self.ingress), (Direction::Egress, &self.egress)].into_iter().find_map(
            |(direction, rules)| {
                Some((direction, rules.iter().position(|rule| self.rule_id(direction, rule) == id)?))
            },
        )
    }

    /// Returns whether the group has tags or IPv6 rules. Both require feature level 2, because Berth's first releases
    /// did not support them.
    pub fn needs_level_2(&self) -> bool {
        let mut rules = self.ingress.iter().chain(&self.egress);
        !self.tags.is_empty() || rules.any(|rule| matches!(rule.peer, Peer::Ipv6(_)))
    }

    /// Returns the ids of the security groups that this group's rules refer to.
    pub fn referenced_groups(&self) -> impl Iterator<Item = &str> {
        self.ingress.iter().chain(&self.egress).filter_map(|rule| match &rule.peer {
            Peer::Group(id) => Some(id.as_str()),
            Peer::Addresses(_) | Peer::Ipv6(_) | Peer::PrefixList(_) => None,
        })
    }
}

// === impl Rule ===

impl Rule {
    /// Returns a rule that allows all IPv4 traffic.
    pub fn allow_all() -> Self {
        let peer = Peer::Addresses(Block::containing(core::net::Ipv4Addr::UNSPECIFIED, 0));
        Self::new(Protocol::Any, None, peer)
    }

    /// Returns a rule that allows all IPv6 traffic.
    pub fn allow_all_ipv6() -> Self {
        Self::new(Protocol::Any, None, Peer::Ipv6(Ipv6Block::containing(Ipv6Addr::UNSPECIFIED, 0)))
    }

    /// Creates a rule without a description or tags.
    pub fn new(protocol: Protocol, ports: Option<(u16, u16)>, peer: Peer) -> Self {
        Self {
            protocol,
            ports,
            peer,
            description: String::new(),
            icmp: None,
            id: None,
            tags: BTreeMap::new(),
        }
    }

    /// Returns whether the rule's peer can never match a task, so that the rule need not be sent to agents.
    pub fn is_inert(&self) -> bool {
        matches!(self.peer, Peer::PrefixList(_))
    }

    /// Returns whether the rule names an IPv6 CIDR block or ICMPv6.
    pub fn is_ipv6(&self) -> bool {
        matches!(self.peer, Peer::Ipv6(_)) || self.protocol == Protocol::Icmpv6
    }

    /// Returns whether both rules allow the same traffic, ignoring descriptions, ids and tags.
    pub fn allows_same_traffic(&self, other: &Self) -> bool {
        (self.protocol, self.ports, self.icmp, &self.peer)
            == (other.protocol, other.ports, other.icmp, &other.peer)
    }
}

// === impl Protocol ===

impl Protocol {
    /// Returns the protocol's name in the EC2 API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Any => "-1",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Icmp => "icmp",
            Self::Icmpv6 => "icmpv6",
        }
    }

    /// Parses a protocol name as returned by [`Self::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Any, Self::Tcp, Self::Udp, Self::Icmp, Self::Icmpv6]
            .into_iter()
            .find(|one| one.as_str() == text)
    }
}

// === impl Ipv6Block ===

impl Ipv6Block {
    /// Returns the block with this prefix length that contains `address`.
    pub const fn containing(address: Ipv6Addr, prefix: u8) -> Self {
        let prefix = if prefix > 128 { 128 } else { prefix };
        let mask = if prefix == 0 { 0 } else { u128::MAX << (128 - prefix) };
        Self { first: Ipv6Addr::from_bits(address.to_bits() & mask), prefix }
    }

    pub const fn first(self) -> Ipv6Addr {
        self.first
    }

    pub const fn prefix(self) -> u8 {
        self.prefix
    }

    pub fn contains(self, address: Ipv6Addr) -> bool {
        Self::containing(address, self.prefix) == self
    }

    pub fn contains_block(self, other: Self) -> bool {
        other.prefix >= self.prefix && self.contains(other.first)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.contains_block(other) || other.contains_block(self)
    }
}

impl FromStr for Ipv6Block {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let Some(IpNet::V6(block)) = cidr::parse(text) else { return Err(()) };
        Ok(Self { first: block.network(), prefix: block.prefix_len() })
    }
}

impl fmt::Display for Ipv6Block {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.first, self.prefix)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.protocol.as_str())?;
        if let Some((from, to)) = self.ports {
            write!(formatter, " {from}-{to}")?;
        }
        if let Some(Icmp { kind, code }) = self.icmp {
            write!(formatter, " {kind}/{}", code.map_or(-1, i32::from))?;
        }
        match &self.peer {
            Peer::Addresses(block) => write!(formatter, " {block}"),
            Peer::Group(id) | Peer::PrefixList(id) => write!(formatter, " {id}"),
            Peer::Ipv6(block) => write!(formatter, " {block}"),
        }
    }
}

/// Converts a rule to its protobuf message.
pub fn render(rule: &Rule) -> agent::SecurityGroupRule {
    let (from, to) = rule.ports.unwrap_or_default();
    let (cidr, group_id) = match &rule.peer {
        Peer::Addresses(block) => (block.to_string(), String::new()),
        Peer::Group(id) | Peer::PrefixList(id) => (String::new(), id.clone()),
        Peer::Ipv6(block) => (block.to_string(), String::new()),
    };
    agent::SecurityGroupRule {
        protocol: rule.protocol.as_str().to_owned(),
        from_port: from.into(),
        to_port: to.into(),
        cidr,
        group_id,
        description: rule.description.clone(),
        icmp_type: rule.icmp.map(|icmp| icmp.kind.into()),
        icmp_code: rule.icmp.and_then(|icmp| icmp.code).map(u32::from),
    }
}
