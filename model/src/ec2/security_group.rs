//! Security groups: who may talk to the tasks that are in one, and to whom they may.
//!
//! A group that nobody made restricts nothing: tasks may name groups before there are any. Once it is made, what none of
//! the rules of a task's groups lets through is dropped.

use core::fmt;
// The type of an address, which is in `core` because it does no IO.
use core::net::Ipv6Addr;
use core::str::FromStr;
use std::collections::BTreeMap;

use berth_proto::agent::v1 as agent;
use serde::{Deserialize, Serialize};

use super::network::Block;
use crate::core::id::Generation;

/// The name of the group that every VPC has.
pub const DEFAULT_GROUP: &str = "default";

/// A named set of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityGroup {
    /// `sg-` and hexadecimal digits.
    pub id: String,
    /// Unique in its VPC.
    pub name: String,
    /// For people.
    pub description: String,
    /// Who may talk to its tasks.
    pub ingress: Vec<Rule>,
    /// To whom its tasks may talk.
    pub egress: Vec<Rule>,
    /// Counts up with every change.
    pub generation: Generation,
    /// What people mark it with.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Its VPC, unless that is the default VPC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vpc_id: Option<String>,
}

/// What is let through.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    /// Of which protocol.
    pub protocol: Protocol,
    /// To which ports; `None` is every port.
    pub ports: Option<(u16, u16)>,
    /// Who is at the other end.
    pub peer: Peer,
    /// For people.
    pub description: String,
    /// Which ICMP messages; `None` is all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub icmp: Option<Icmp>,
    /// Its id, if that does not follow from its content: see [`SecurityGroup::rule_id`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// By key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

/// ICMP messages of one type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Icmp {
    /// The type.
    pub kind: u8,
    /// `None` is every code.
    pub code: Option<u8>,
}

/// In which direction a rule allows traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To the tasks of the group.
    Ingress,
    /// From them.
    Egress,
}

/// Which packets a rule is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    /// All of them.
    Any,
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// ICMP.
    Icmp,
}

/// Who is at the other end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Peer {
    /// Whoever has one of these addresses.
    Addresses(Block),
    /// The tasks of a group, by its id.
    Group(String),
    /// Whoever has one of these addresses of IPv6. It is kept and told: tasks have none, and talk to none.
    Ipv6(Ipv6Block),
    /// The prefix list of a gateway endpoint, by its id. It has no addresses.
    PrefixList(String),
}

/// Neighbouring addresses of IPv6, written `2001:db8::/32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ipv6Block {
    first: Ipv6Addr,
    prefix: u8,
}

// === impl SecurityGroup ===

impl SecurityGroup {
    /// The default group of the default VPC before it is first changed. It restricts nothing.
    pub fn unchanged_default() -> Self {
        Self {
            id: super::subnet::id("sg", DEFAULT_GROUP),
            name: DEFAULT_GROUP.to_owned(),
            description: "default VPC security group".to_owned(),
            ingress: vec![Rule::everything()],
            egress: vec![Rule::everything()],
            ..Self::default()
        }
    }

    /// Whether it needs the feature level of VPCs.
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

    /// Every rule with its direction.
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

    /// The id of a rule. Until the rule is modified, it is a hash of what the rule allows.
    pub fn rule_id(&self, direction: Direction, rule: &Rule) -> String {
        rule.id.clone().unwrap_or_else(|| {
            let agent::SecurityGroupRule { protocol, from_port, to_port, cidr, group_id, .. } = render(rule);
            // Clients have stored these ids, so the text must never change.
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

    /// Whether it has something that the first releases did not know.
    pub fn is_new(&self) -> bool {
        let mut rules = self.ingress.iter().chain(&self.egress);
        !self.tags.is_empty() || rules.any(|rule| matches!(rule.peer, Peer::Ipv6(_)))
    }

    /// The groups that its rules name.
    pub fn named_groups(&self) -> impl Iterator<Item = &str> {
        self.ingress.iter().chain(&self.egress).filter_map(|rule| match &rule.peer {
            Peer::Group(id) => Some(id.as_str()),
            Peer::Addresses(_) | Peer::Ipv6(_) | Peer::PrefixList(_) => None,
        })
    }
}

// === impl Rule ===

impl Rule {
    /// Lets everything through.
    pub fn everything() -> Self {
        let peer = Peer::Addresses(Block::around(core::net::Ipv4Addr::UNSPECIFIED, 0));
        Self::new(Protocol::Any, None, peer)
    }

    /// A rule without a description and tags.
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

    /// Whether no task can be at its other end, so that agents need not know it.
    pub fn is_inert(&self) -> bool {
        matches!(self.peer, Peer::Ipv6(_) | Peer::PrefixList(_))
    }

    /// Whether it lets the same through.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.protocol, self.ports, self.icmp, &self.peer)
            == (other.protocol, other.ports, other.icmp, &other.peer)
    }
}

// === impl Protocol ===

impl Protocol {
    /// As EC2 spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Any => "-1",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Icmp => "icmp",
        }
    }

    /// The protocol that is spelled so.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Any, Self::Tcp, Self::Udp, Self::Icmp].into_iter().find(|one| one.as_str() == text)
    }
}

// === impl Ipv6Block ===

impl FromStr for Ipv6Block {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (address, prefix) = text.split_once('/').ok_or(())?;
        let address: Ipv6Addr = address.parse().map_err(|_| ())?;
        let prefix: u8 = prefix.parse().ok().filter(|prefix| *prefix <= 128).ok_or(())?;
        let mask = u128::MAX.checked_shl(128 - u32::from(prefix)).unwrap_or(0);
        Ok(Self { first: Ipv6Addr::from_bits(address.to_bits() & mask), prefix })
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

/// A rule as a message.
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
