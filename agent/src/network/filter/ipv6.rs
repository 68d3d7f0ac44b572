//! Renders the IPv6 packet filter. Does no I/O.
//!
//! The fixed chains in `ipv6.nft` check source addresses, keep outsiders away, and pass new connections to `sender` and
//! `receiver`. Those apply VPC isolation, and then security groups. They drop the traffic of links that they do not know.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr};

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::vpc_listener::Scope;
use berth_types::ec2::ipv6::{HOSTS, RANGE, embedded, host_address};

use super::isolation::{braced, write_chain};
use super::{EGRESS, Entry, Filter, INGRESS, TABLE, named_group, set_name, traffic, write_set};
use crate::network::fleet::{Fleet, Remote, Rule};
use crate::network::ipv6::{PROXY, Subnet};
use crate::network::link::{OVERLAY, TUNNEL, TaskLink};

/// Matches for this host and for unique local addresses, where private networks and the metadata services of clouds are.
const PRIVATE: [&str; 2] = ["fib daddr type { local, anycast }", "ip6 daddr fc00::/7"];
const TRANSPORT: &str = "meta l4proto { tcp, udp }";
/// Answers with an error, so that a client that also knows an IPv4 address tries it at once.
const REFUSE: &str = "goto refuse";

/// What the IPv6 rules need besides the rest of the filter. Empty if no task of this host has an IPv6 address.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Inputs {
    /// The address and the subnet id of this host's tasks, by link.
    tasks: BTreeMap<String, (Ipv6Addr, String)>,
    subnets: BTreeMap<String, Subnet>,
    /// The addresses of all known tasks and hosts.
    known: BTreeSet<Ipv6Addr>,
    listeners: Vec<(Ipv6Addr, wire::VpcListener)>,
}

// === impl Inputs ===

impl Inputs {
    pub(super) fn new(tasks: &[(&TaskLink, Option<&wire::TaskInterface>)], fleet: &Fleet) -> Self {
        let tasks: BTreeMap<String, (Ipv6Addr, String)> = tasks
            .iter()
            .filter_map(|&(link, interface)| {
                Some((link.name.clone(), (link.ipv6?, interface?.subnet_id.clone())))
            })
            .collect();
        if tasks.is_empty() {
            return Self::default();
        }
        let layout = &fleet.vpcs.ipv6;
        let hosts = fleet.peers.iter().map(|peer| peer.block).chain(fleet.block).map(host_address);
        let own = tasks.values().map(|(address, _)| *address);
        let known = hosts.chain(own).chain(layout.tasks.keys().copied()).collect();
        Self { tasks, subnets: layout.subnets.clone(), known, listeners: layout.listeners.clone() }
    }

    /// Returns the subnets of the VPC that `own` is in.
    fn beside<'a>(&'a self, own: &'a Subnet) -> impl Iterator<Item = &'a Subnet> {
        self.subnets.values().filter(move |subnet| subnet.vpc_id == own.vpc_id)
    }

    /// Returns the rules that decide which of a task's connections go on to its security groups.
    fn outbound(&self, task: &Entry, subnet: &Subnet, vpc: &str) -> Vec<String> {
        let pass = format!("goto egress_{}", task.link);
        let mut rules = vec![format!("ip6 daddr {{ {vpc} }} {pass}")];
        let admits = |it: &wire::VpcListener| match it.scope() {
            Scope::Unspecified => it.vpc_id == subnet.vpc_id,
            Scope::Outside => subnet.has_default_route,
            Scope::Hosts => true,
        };
        // Internal load balancers listen on the private addresses of all hosts, which are unknown here.
        let places = [
            (true, pass.as_str(), vec![format!("ip6 daddr {PROXY}")]),
            (false, REFUSE, PRIVATE.map(str::to_owned).to_vec()),
        ];
        // A listener on a specific address takes precedence, as in the kernel.
        let mut everywhere = Vec::new();
        for (is_admitted, verdict, hosts) in places {
            let listeners = self.listeners.iter().filter(|(_, it)| admits(it) == is_admitted);
            let (wildcard, addressed): (Vec<_>, Vec<_>) = listeners.partition(|(at, _)| at.is_unspecified());
            let pairs = braced(addressed.iter().map(|(at, it)| format!("{at} . {}", it.port)));
            rules.extend(pairs.map(|pairs| format!("{TRANSPORT} ip6 daddr . th dport {pairs} {verdict}")));
            if let Some(ports) = braced(wildcard.iter().map(|(_, it)| it.port.to_string())) {
                everywhere
                    .extend(hosts.iter().map(|to| format!("{to} {TRANSPORT} th dport {ports} {verdict}")));
            }
        }
        rules.extend(everywhere);
        rules.push(format!("ip6 daddr {{ {RANGE}, fe80::/10, ff00::/8 }} {REFUSE}"));
        if task.is_host_isolated {
            rules.extend(PRIVATE.map(|to| format!("{to} {REFUSE}")));
        }
        rules.push(if subnet.has_default_route { pass } else { REFUSE.to_owned() });
        rules
    }
}

// === impl Filter ===

impl Filter {
    /// Returns the `nft` script that replaces the whole IPv6 table.
    pub(crate) fn ipv6_script(&self) -> String {
        let outward = if self.encrypted { TUNNEL } else { OVERLAY };
        let mut text = format!("define range = {RANGE}\ndefine outward = {outward:?}\n");
        self.write_ipv6(&mut text).expect("writing to a string cannot fail");
        text
    }

    fn write_ipv6(&self, text: &mut String) -> std::fmt::Result {
        writeln!(text, "table ip6 {TABLE}\ndelete table ip6 {TABLE}\ntable ip6 {TABLE} {{")?;
        self.write_ipv6_sets(text)?;
        let mut links = Vec::new();
        for task in &self.tasks {
            let subnet = self.ipv6.tasks.get(&task.link).and_then(|(_, id)| self.ipv6.subnets.get(id));
            let Some(subnet) = subnet else { continue };
            let vpc = Vec::from_iter(self.ipv6.beside(subnet).map(|it| it.cidr.to_string())).join(", ");
            let outbound = self.ipv6.outbound(task, subnet, &vpc);
            write_chain(
                text,
                &format!("egress_{}", task.link),
                &self.group_rules(task, subnet, EGRESS.address),
            )?;
            write_chain(text, &format!("sender_{}", task.link), &outbound)?;
            let mut inbound = vec![format!("ip6 saddr != {{ {HOSTS}, {vpc} }} drop")];
            inbound.extend(self.group_rules(task, subnet, INGRESS.address));
            write_chain(text, &format!("receiver_{}", task.link), &inbound)?;
            links.push(&task.link);
        }
        for (chain, side) in [("sender", EGRESS.link), ("receiver", INGRESS.link)] {
            let jumps = braced(links.iter().map(|link| format!("{link:?} : goto {chain}_{link}")));
            let mut rules = Vec::from_iter(jumps.map(|jumps| format!("{side} vmap {jumps}")));
            rules.push(format!("{side} \"berth*\" {side} != \"berth-*\" drop"));
            write_chain(text, chain, &rules)?;
        }
        text.push_str(include_str!("ipv6.nft"));
        writeln!(text, "}}")
    }

    fn write_ipv6_sets(&self, text: &mut String) -> std::fmt::Result {
        let Inputs { tasks, known, .. } = &self.ipv6;
        let addresses = tasks.iter().map(|(link, (address, _))| format!("{link:?} . {address}"));
        write_set(text, "addresses", "ifname . ipv6_addr", addresses)?;
        write_set(text, "known", "ipv6_addr", known.iter().chain([&PROXY]).map(ToString::to_string))?;
        let rules =
            self.groups.values().flat_map(|it| [&it.ingress, &it.egress, &it.ipv6_ingress, &it.ipv6_egress]);
        for id in rules.flatten().filter_map(named_group).collect::<BTreeSet<&String>>() {
            let ipv4: BTreeSet<Ipv4Addr> = self.members(id).iter().copied().collect();
            let members = known.iter().filter(|it| embedded(**it).is_some_and(|own| ipv4.contains(&own)));
            write_set(text, &set_name(id), "ipv6_addr", members.map(ToString::to_string))?;
        }
        Ok(())
    }

    /// Returns the rules of a task's security groups for the direction in which `side` is the remote address.
    fn group_rules(&self, task: &Entry, subnet: &Subnet, side: &str) -> Vec<String> {
        let is_ingress = side == INGRESS.address;
        let remotes = |rule: &Rule| match &rule.remote {
            Remote::Group(id) => vec![format!("@{}", set_name(id))],
            Remote::Ipv6(block) => {
                // Proxies connect from their hosts, and not from their load balancer's subnets.
                let has_balancer =
                    self.ipv6.beside(subnet).any(|it| it.has_balancer && block.contains_block(it.cidr));
                let hosts = (is_ingress && has_balancer).then_some(HOSTS);
                hosts.iter().chain([block]).map(ToString::to_string).collect()
            }
            Remote::Addresses(_) | Remote::Set(_) => Vec::new(),
        };
        let mut rules = Vec::new();
        for group in task.groups.iter().filter_map(|id| self.groups.get(id)) {
            let lists = if is_ingress {
                [&group.ingress, &group.ipv6_ingress]
            } else {
                [&group.egress, &group.ipv6_egress]
            };
            for rule in lists.into_iter().flatten().filter(|rule| rule.protocol != Some("icmp")) {
                rules.extend(
                    remotes(rule).iter().map(|remote| format!("ip6 {side} {remote} {}accept", traffic(rule))),
                );
            }
        }
        rules.extend((!task.groups.is_empty()).then(|| if is_ingress { "drop" } else { REFUSE }.to_owned()));
        rules
    }
}
