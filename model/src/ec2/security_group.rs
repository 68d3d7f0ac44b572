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

/// A named set of rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityGroup {
    /// `sg-` and hexadecimal digits.
    pub id: String,
    /// Unique in its region.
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
}

/// Neighbouring addresses of IPv6, written `2001:db8::/32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ipv6Block {
    first: Ipv6Addr,
    prefix: u8,
}

// === impl SecurityGroup ===

impl SecurityGroup {
    /// Whether it has something that the first releases did not know.
    pub fn is_new(&self) -> bool {
        let mut rules = self.ingress.iter().chain(&self.egress);
        !self.tags.is_empty() || rules.any(|rule| matches!(rule.peer, Peer::Ipv6(_)))
    }

    /// The groups that its rules name.
    pub fn named_groups(&self) -> impl Iterator<Item = &str> {
        self.ingress.iter().chain(&self.egress).filter_map(|rule| match &rule.peer {
            Peer::Group(id) => Some(id.as_str()),
            Peer::Addresses(_) | Peer::Ipv6(_) => None,
        })
    }
}

// === impl Rule ===

impl Rule {
    /// Lets everything through.
    pub fn everything() -> Self {
        let peer = Peer::Addresses(Block::around(core::net::Ipv4Addr::UNSPECIFIED, 0));
        Self { protocol: Protocol::Any, ports: None, peer, description: String::new() }
    }

    /// Whether it lets the same through.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.protocol, self.ports, &self.peer) == (other.protocol, other.ports, &other.peer)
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
        match &self.peer {
            Peer::Addresses(block) => write!(formatter, " {block}"),
            Peer::Group(id) => write!(formatter, " {id}"),
            Peer::Ipv6(block) => write!(formatter, " {block}"),
        }
    }
}

/// A rule as a message.
pub fn render(rule: &Rule) -> agent::SecurityGroupRule {
    let (from, to) = rule.ports.unwrap_or_default();
    let (cidr, group_id) = match &rule.peer {
        Peer::Addresses(block) => (block.to_string(), String::new()),
        Peer::Group(id) => (String::new(), id.clone()),
        Peer::Ipv6(block) => (block.to_string(), String::new()),
    };
    agent::SecurityGroupRule {
        protocol: rule.protocol.as_str().to_owned(),
        from_port: from.into(),
        to_port: to.into(),
        cidr,
        group_id,
        description: rule.description.clone(),
    }
}
