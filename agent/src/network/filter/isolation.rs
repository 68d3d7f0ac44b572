//! Renders the nftables rules that isolate VPCs. Does no I/O, and produces no rules if there are no VPCs.
//!
//! A task's new connections are checked before routing, so that the ports of proxies are covered too. Incoming
//! connections are checked again at the receiving task, because the sender's agent may be too old to support VPCs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::vpc_listener::Scope;
use berth_types::ec2::network::Block;

use super::write_set;
use crate::endpoint::ADDRESS as ENDPOINT;
use crate::network::fleet::{Fleet, Group, Remote, Rule};
use crate::network::link::TaskLink;
use crate::network::vpc::{Listener, Reserved, Subnet};

/// The name of an nftables set: the addresses of VPC tasks to which this host has routes.
pub(super) const ROUTED: &str = "routed";
/// The name of an nftables set: the source addresses from which hosts connect.
pub(super) const HOSTS: &str = "hosts";

/// The inputs of the VPC isolation rules for this host.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Isolation {
    /// The link names of this host's tasks, grouped by the rules that apply to them.
    classes: BTreeMap<Class, Vec<String>>,
    /// The subnets of the VPCs that this host's tasks are in, each with the addresses of its tasks.
    subnets: Vec<(Subnet, BTreeSet<Ipv4Addr>)>,
    listeners: Vec<Listener>,
    routed: BTreeSet<Ipv4Addr>,
    hosts: BTreeSet<Ipv4Addr>,
}

/// A set of tasks to which the same VPC isolation rules apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    vpc_id: String,
    /// Whether the tasks' subnet has no default route or is unknown.
    is_closed: bool,
}

// === impl Isolation ===

impl Isolation {
    pub(super) fn new(
        tasks: &[(&TaskLink, Option<&wire::TaskInterface>)],
        fleet: &Fleet,
        reserved: &Reserved,
    ) -> Self {
        let vpcs = &fleet.vpcs;
        let mut classes: BTreeMap<Class, Vec<String>> = BTreeMap::new();
        let mut members: BTreeMap<&str, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        let mut routed = BTreeSet::new();
        for (link, interface) in tasks {
            let class = interface.map_or_else(Class::default, |interface| {
                members.entry(&interface.subnet_id).or_default().insert(link.address);
                let is_open =
                    vpcs.subnets.get(&interface.subnet_id).is_some_and(|subnet| subnet.has_default_route);
                Class { vpc_id: interface.vpc_id.clone(), is_closed: !is_open }
            });
            classes.entry(class).or_default().push(link.name.clone());
            let is_routed = !fleet.range.contains(link.address) && !reserved.contains(link.address);
            routed.extend(is_routed.then_some(link.address));
        }
        if vpcs.subnets.is_empty() && classes.keys().all(|class| *class == Class::default()) {
            return Self::default();
        }
        for task in vpcs.usable(reserved) {
            members.entry(&task.subnet_id).or_default().insert(task.address);
            routed.extend(task.via.map(|_| task.address));
        }
        let used =
            vpcs.subnets.iter().filter(|(_, it)| classes.keys().any(|class| class.vpc_id == it.vpc_id));
        let subnets =
            used.map(|(id, it)| (it.clone(), members.remove(id.as_str()).unwrap_or_default())).collect();
        let peers = fleet.peers.iter().flat_map(|peer| [peer.address, peer.block.first()]);
        let hosts = peers.chain(fleet.block.map(Block::first)).collect();
        Self { classes, subnets, listeners: vpcs.listeners.clone(), routed, hosts }
    }

    /// Returns whether there are no isolation rules to add to the table.
    pub(super) fn is_empty(&self) -> bool {
        self.classes.is_empty()
    }

    /// Expands a security group's rules for the tasks of one VPC. Returns a suffix for the group's id and the expanded
    /// group, or `None` if no rule refers to a subnet.
    pub(super) fn expand(&self, group: &Group, vpc_id: &str) -> Option<(usize, Group)> {
        let rules = |rules: &[Rule], is_ingress: bool| -> Vec<Rule> {
            let each = rules.iter().flat_map(|rule| {
                self.remotes(&rule.remote, vpc_id, is_ingress)
                    .into_iter()
                    .map(|remote| Rule { remote, ..rule.clone() })
            });
            each.collect()
        };
        let (ingress, egress) = (rules(&group.ingress, true), rules(&group.egress, false));
        let number = self.classes.keys().position(|class| class.vpc_id == vpc_id)?;
        (ingress != group.ingress || egress != group.egress)
            .then(|| (number, Group { ingress, egress, ..group.clone() }))
    }

    /// Expands a rule's CIDR block to the tasks and load balancers in the subnets that the block contains. If the block
    /// lies within the VPC, the expanded rule matches only those tasks and load balancers.
    fn remotes(&self, remote: &Remote, vpc_id: &str, is_ingress: bool) -> Vec<Remote> {
        let block = match remote {
            Remote::Addresses(block) if block.prefix() > 0 => *block,
            _ => return vec![remote.clone()],
        };
        let held: Vec<_> =
            self.subnets_of(vpc_id).filter(|(_, subnet)| block.contains_block(subnet.cidr)).collect();
        let mut ends: Vec<Remote> = held.iter().map(|(set, _)| Remote::Set(set.clone())).collect();
        if vpc_id.is_empty() || !held.iter().any(|(_, subnet)| subnet.vpc_cidr.contains_block(block)) {
            ends.push(remote.clone());
        }
        match held.iter().any(|(_, subnet)| subnet.has_balancer) {
            true if is_ingress => ends.push(Remote::Set(HOSTS.to_owned())),
            true => {
                let own =
                    self.listeners.iter().filter(|it| it.vpc_id == vpc_id && it.scope == Scope::Unspecified);
                let addresses: BTreeSet<Ipv4Addr> = own.filter_map(|listener| listener.address).collect();
                ends.extend(
                    addresses.into_iter().map(|address| Remote::Addresses(Block::containing(address, 32))),
                );
            }
            false => {}
        }
        ends
    }

    /// Returns the subnets of a VPC, each with the name of its nftables set.
    fn subnets_of<'a>(&'a self, vpc_id: &'a str) -> impl Iterator<Item = (String, &'a Subnet)> {
        let own = self.subnets.iter().enumerate().filter(move |(_, (subnet, _))| subnet.vpc_id == vpc_id);
        own.map(|(number, (subnet, _))| (format!("subnet_{number}"), subnet))
    }

    /// Writes the isolation sets and chains. `virtual_ips` are the addresses of network aliases, which a later chain
    /// translates.
    pub(super) fn write(
        &self,
        text: &mut String,
        range: Block,
        virtual_ips: &[Ipv4Addr],
    ) -> std::fmt::Result {
        if self.is_empty() {
            return Ok(());
        }
        let mut set = |name: &str, addresses: &BTreeSet<Ipv4Addr>| {
            write_set(text, name, "ipv4_addr", addresses.iter().map(ToString::to_string))
        };
        set(ROUTED, &self.routed)?;
        set(HOSTS, &self.hosts)?;
        for (number, (_, members)) in self.subnets.iter().enumerate() {
            set(&format!("subnet_{number}"), members)?;
        }
        for (number, class) in self.classes.keys().enumerate() {
            write_chain(text, &format!("from_{number}"), &self.outbound(class, range, virtual_ips))?;
            write_chain(text, &format!("to_{number}"), &self.inbound(class, range))?;
        }
        for (way, hook, link) in [
            ("from", "prerouting priority mangle", "iifname"),
            ("to", "forward priority filter - 8", "oifname"),
        ] {
            let jumps = self.classes.values().enumerate().flat_map(|(number, links)| {
                links.iter().map(move |link| format!("{link:?} : goto {way}_{number}"))
            });
            let rules = [
                format!("type filter hook {hook}; policy accept;"),
                "ct state established,related accept".to_owned(),
                format!("{link} vmap {{ {} }}", jumps.collect::<Vec<_>>().join(", ")),
            ];
            write_chain(text, &format!("vpc_{way}"), &rules)?;
        }
        Ok(())
    }

    fn outbound(&self, class: &Class, range: Block, virtual_ips: &[Ipv4Addr]) -> Vec<String> {
        // The first rule accepts DNS queries to the resolver, which it recognises because they bypass connection
        // tracking.
        let mut rules = vec![
            format!("ip daddr {ENDPOINT} ct state untracked accept"),
            format!("ip daddr {ENDPOINT} tcp dport 80 accept"),
        ];
        rules.extend(self.subnets_of(&class.vpc_id).map(|(set, _)| format!("ip daddr @{set} accept")));
        rules.extend(
            braced(virtual_ips.iter().map(ToString::to_string)).map(|all| format!("ip daddr {all} accept")),
        );
        let admits = |listener: &Listener| match listener.scope {
            Scope::Unspecified => listener.vpc_id == class.vpc_id,
            Scope::Outside => !class.is_closed,
            Scope::Hosts => true,
        };
        // A listener on a specific address takes precedence over wildcard listeners, as in the kernel.
        let (mut addressed, mut everywhere) = (Vec::new(), Vec::new());
        for (is_admitted, verdict) in [(true, "accept"), (false, "drop")] {
            let listeners = || self.listeners.iter().filter(|listener| admits(listener) == is_admitted);
            let pairs = braced(listeners().filter_map(|it| Some(format!("{} . {}", it.address?, it.port))));
            let ports = braced(listeners().filter(|it| it.address.is_none()).map(|it| it.port.to_string()));
            let transport = "meta l4proto { tcp, udp }";
            addressed.extend(pairs.map(|pairs| format!("{transport} ip daddr . th dport {pairs} {verdict}")));
            for host in ["fib daddr type local".to_owned(), format!("ip daddr @{HOSTS}")] {
                everywhere.extend(
                    ports.iter().map(|ports| format!("{transport} th dport {ports} {host} {verdict}")),
                );
            }
        }
        rules.extend(addressed.into_iter().chain(everywhere));
        rules.push(format!("ip daddr @{ROUTED} drop"));
        let verdict = if class.vpc_id.is_empty() { "accept" } else { "drop" };
        rules.push(format!("ip daddr {range} ip daddr != @{HOSTS} {verdict}"));
        rules.extend(class.is_closed.then(|| "drop".to_owned()));
        rules
    }

    fn inbound(&self, class: &Class, range: Block) -> Vec<String> {
        let mut rules: Vec<String> =
            self.subnets_of(&class.vpc_id).map(|(set, _)| format!("ip saddr @{set} accept")).collect();
        rules.push(format!("ip saddr @{ROUTED} drop"));
        if !class.vpc_id.is_empty() {
            rules.push(format!("ip saddr {range} ip saddr != @{HOSTS} drop"));
        }
        rules
    }
}

/// Formats the elements as an anonymous nftables set. Returns `None` if there are none.
pub(super) fn braced(elements: impl Iterator<Item = String>) -> Option<String> {
    let elements = Vec::from_iter(elements.collect::<BTreeSet<String>>());
    (!elements.is_empty()).then(|| format!("{{ {} }}", elements.join(", ")))
}

pub(super) fn write_chain(text: &mut String, name: &str, rules: &[String]) -> std::fmt::Result {
    writeln!(text, "\tchain {name} {{\n\t\t{}\n\t}}", rules.join("\n\t\t"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn isolation() -> Isolation {
        let subnet = |vpc_id: &str, cidr: &str, has_balancer| {
            let (cidr, vpc_cidr) = (cidr.parse().unwrap(), "10.0.0.0/16".parse().unwrap());
            (
                Subnet { vpc_id: vpc_id.to_owned(), cidr, vpc_cidr, has_default_route: true, has_balancer },
                BTreeSet::new(),
            )
        };
        let subnets = vec![
            subnet("a", "10.0.1.0/24", true),
            subnet("a", "10.0.2.0/24", false),
            subnet("b", "10.0.2.0/24", false),
        ];
        Isolation { subnets, ..Isolation::default() }
    }

    #[test]
    fn a_cidr_block_expands_to_the_subnets_of_its_own_vpc() {
        let rows = [
            ("10.0.0.0/16", "subnet_0 subnet_1 hosts"),
            ("10.0.2.0/24", "subnet_1"),
            ("10.0.0.0/8", "subnet_0 subnet_1 10.0.0.0/8 hosts"),
            ("10.0.2.9/32", "10.0.2.9/32"),
            ("0.0.0.0/0", "0.0.0.0/0"),
        ];
        for (block, expected) in rows {
            let ends = isolation().remotes(&Remote::Addresses(block.parse().unwrap()), "a", true);
            let shown = ends.into_iter().map(|end| match end {
                Remote::Addresses(block) => block.to_string(),
                Remote::Ipv6(block) => block.to_string(),
                Remote::Set(name) | Remote::Group(name) => name,
            });
            assert_eq!(shown.collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn listeners_block_other_vpcs_and_external_ones_block_closed_subnets() {
        let listener =
            |port, scope, vpc_id: &str| Listener { address: None, port, scope, vpc_id: vpc_id.to_owned() };
        let listeners = vec![
            listener(1, Scope::Unspecified, "a"),
            listener(2, Scope::Unspecified, "b"),
            listener(3, Scope::Outside, "a"),
        ];
        let isolation = Isolation { listeners, ..isolation() };
        for (is_closed, accepted, dropped) in [(false, "1, 3", "2"), (true, "1", "2, 3")] {
            let class = Class { vpc_id: "a".to_owned(), is_closed };
            let rules = isolation.outbound(&class, "100.64.0.0/10".parse().unwrap(), &[]).join("\n");
            assert!(rules.contains(&format!("{{ {accepted} }} fib daddr type local accept")), "{rules}");
            assert!(rules.contains(&format!("{{ {dropped} }} ip daddr @hosts drop")), "{rules}");
            assert_eq!(rules.ends_with("\ndrop"), is_closed);
        }
    }
}
