//! Renders the packet filter for tasks as an nftables script. Does no I/O: equal filters give the same script, which
//! the kernel applies atomically.
//!
//! A forwarded packet passes three checks: its source address must be that of the sending task, the sender's security
//! groups must allow it (`egress`), and the receiver's must allow it (`ingress`). Packets of established connections
//! always pass. A task with no user-created security group skips the group checks.
//! Packets from this host get the last check too ([`own_host`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;
use berth_types::ec2::network::Block;
use berth_types::ecs::host_port::HostPort;
use berth_types::servicediscovery::connect_network;

use self::isolation::{Isolation, ROUTED};
use super::fleet::{Fleet, Group, Remote, Rule};
use super::link::{OVERLAY, TaskLink};
use super::perimeter::Perimeter;
use super::virtual_ip::VirtualIps;
use super::vpc::Reserved;
use crate::endpoint::ADDRESS as ENDPOINT;

mod ipv6;
mod isolation;
mod own_host;
mod published;

/// The name of the nftables table, which only the agent writes to.
pub(super) const TABLE: &str = "berth";

/// The packet filter for this host's tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Filter {
    /// The CIDR range that task addresses are allocated from, or `None` until a controller has sent it.
    pub(super) range: Option<Block>,
    /// Whether traffic between tasks may enter and leave this host only through WireGuard tunnels.
    encrypted: bool,
    tasks: Vec<Entry>,
    groups: BTreeMap<String, Group>,
    pub(super) virtual_ips: VirtualIps,
    isolation: Isolation,
    ipv6: ipv6::Inputs,
    /// The rules against outsiders, which have a table of their own. `None` until a controller has sent the peers.
    pub(super) perimeter: Option<Perimeter>,
}

#[derive(Clone, Debug, PartialEq)]
struct Entry {
    link: String,
    address: Ipv4Addr,
    /// The ids of the task's security groups that exist. Empty if the task's traffic is not filtered.
    groups: BTreeSet<String>,
    is_host_isolated: bool,
    host_ports: Vec<HostPort>,
}

/// A task's network settings from the manifest.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskSettings {
    /// The security groups, by id or name as the task specified them.
    pub(super) groups: Vec<String>,
    /// Whether the task is blocked from reaching this host and the cloud provider's link-local addresses. The services
    /// that the host provides to tasks stay reachable.
    pub(super) is_host_isolated: bool,
    pub(super) interface: Option<wire::TaskInterface>,
    pub(super) host_ports: Vec<HostPort>,
}

/// The nftables chain and match keywords for one traffic direction. Also holds the accessor for a security group's
/// rules in that direction.
struct Direction {
    chain: &'static str,
    priority: &'static str,
    link: &'static str,
    address: &'static str,
    rules: fn(&Group) -> &[Rule],
}

const EGRESS: Direction = Direction {
    chain: "egress",
    priority: "filter - 10",
    link: "iifname",
    address: "daddr",
    rules: |group| &group.egress,
};
const INGRESS: Direction = Direction {
    chain: "ingress",
    priority: "filter - 5",
    link: "oifname",
    address: "saddr",
    rules: |group| &group.ingress,
};

// === impl Filter ===

impl Filter {
    /// Builds the filter. `said` holds each task's network settings, keyed by the name of its link.
    pub(super) fn new(
        tasks: &[TaskLink],
        said: &BTreeMap<String, TaskSettings>,
        fleet: Option<&Fleet>,
        reserved: &Reserved,
    ) -> Self {
        let Some(fleet) = fleet else { return Self::default() };
        let interface = |task: &TaskLink| said.get(&task.name)?.interface.as_ref();
        let attached: Vec<_> = tasks.iter().map(|task| (task, interface(task))).collect();
        let isolation = Isolation::new(&attached, fleet, reserved);
        let mut groups = fleet.groups.clone();
        // If a security group's rules refer to subnets, use a copy of the group with those rules expanded for the
        // task's VPC.
        let mut localize = |id: String, vpc_id: &str| {
            let expanded = fleet.groups.get(&id).and_then(|group| isolation.expand(group, vpc_id));
            let Some((number, group)) = expanded else { return id };
            let id = format!("{id}-{number}");
            groups.insert(id.clone(), group);
            id
        };
        let entry = |task: &TaskLink| {
            let said = said.get(&task.name);
            let given = said.into_iter().flat_map(|said| &said.groups);
            let made = given.filter_map(|reference| fleet.group_id(reference)).map(str::to_owned);
            // A task with no user-created security group is not filtered.
            let made = Some(made.collect::<BTreeSet<String>>());
            let made = made.filter(|made| !made.iter().all(|id| connect_network::is_port_group(id)));
            let vpc_id = interface(task).map_or("", |interface| &interface.vpc_id);
            Entry {
                link: task.name.clone(),
                address: task.address,
                groups: made.into_iter().flatten().map(|id| localize(id, vpc_id)).collect(),
                is_host_isolated: said.is_some_and(|said| said.is_host_isolated),
                host_ports: said.map(|said| said.host_ports.clone()).unwrap_or_default(),
            }
        };
        let tasks = tasks.iter().map(entry).collect();
        Self {
            range: Some(fleet.range),
            encrypted: fleet.encrypted,
            tasks,
            groups,
            isolation,
            ipv6: ipv6::Inputs::new(&attached, fleet),
            virtual_ips: VirtualIps::default(),
            perimeter: None,
        }
    }

    /// Returns whether there are no tasks to filter.
    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Returns the `nft` script that replaces the whole table with this filter.
    pub(super) fn script(&self) -> String {
        let mut text = format!("table ip {TABLE}\ndelete table ip {TABLE}\ntable ip {TABLE} {{\n");
        self.write(&mut text).expect("writing to a string cannot fail");
        text.push_str("}\n");
        text
    }

    fn write(&self, text: &mut String) -> std::fmt::Result {
        let Some(range) = self.range.filter(|_| !self.is_empty()) else { return Ok(()) };
        let addresses = self.tasks.iter().map(|task| format!("{:?} . {}", task.link, task.address));
        write_set(text, "addresses", "ifname . ipv4_addr", addresses)?;
        let named = self.groups.values().flat_map(|group| group.ingress.iter().chain(&group.egress));
        let named: BTreeSet<&String> = named.filter_map(named_group).collect();
        for id in named {
            let members = self.groups.get(id).map(|group| group.members.as_slice()).unwrap_or_default();
            write_set(text, &set_name(id), "ipv4_addr", members.iter().map(ToString::to_string))?;
        }
        self.isolation.write(text, range, &self.virtual_ips.addresses())?;
        writeln!(text, "\tchain spoofed {{")?;
        writeln!(text, "\t\ttype filter hook prerouting priority raw; policy accept;")?;
        // The kernel would accept these on the link of a task that has or had a host port.
        writeln!(text, "\t\tiifname \"berth*\" ip daddr 127.0.0.0/8 drop")?;
        // Match the links of tasks, but not Berth's other links, whose names start with `berth-`.
        writeln!(
            text,
            "\t\tiifname \"berth*\" iifname != \"berth-*\" iifname . ip saddr != @addresses drop"
        )?;
        writeln!(text, "\t}}")?;
        let routed = (!self.isolation.is_empty()).then(|| format!("@{ROUTED}"));
        if self.encrypted {
            write_cleartext_drop(text, &Vec::from_iter(routed.iter().cloned().chain([range.to_string()])))?;
        }
        let apart = self.tasks.iter().filter(|task| task.is_host_isolated);
        write_host_isolation(text, apart.map(|task| format!("{:?}", task.link)).collect())?;
        for direction in [EGRESS, INGRESS] {
            self.write_direction(text, &direction)?;
        }
        self.write_own_host(text)?;
        published::write(text, &self.tasks)?;
        self.virtual_ips.write(text)?;
        // Fit TCP segments to the MTU of both directions, which may have shrunk since the task started.
        writeln!(text, "\tchain mss {{")?;
        writeln!(text, "\t\ttype filter hook forward priority mangle; policy accept;")?;
        writeln!(
            text,
            "\t\toifname \"berth*\" tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu"
        )?;
        writeln!(text, "\t}}")?;
        writeln!(text, "\tchain outside {{")?;
        writeln!(text, "\t\ttype nat hook postrouting priority srcnat - 10; policy accept;")?;
        if let Some(routed) = routed {
            writeln!(text, "\t\tip daddr {routed} accept")?;
            writeln!(text, "\t\tip saddr {routed} ip daddr != {range} masquerade")?;
        }
        writeln!(text, "\t\tip saddr {range} ip daddr != {range} masquerade")?;
        writeln!(text, "\t}}")
    }

    fn write_direction(&self, text: &mut String, direction: &Direction) -> std::fmt::Result {
        let Direction { chain, priority, link, .. } = direction;
        let requested: Vec<&Entry> = self.tasks.iter().filter(|task| !task.groups.is_empty()).collect();
        let used: BTreeSet<&String> = requested.iter().flat_map(|task| &task.groups).collect();
        for id in used {
            writeln!(text, "\tchain {chain}_{} {{", to_identifier(id))?;
            let rules = self.groups.get(id).map(direction.rules).unwrap_or_default();
            for rule in rules {
                writeln!(text, "\t\t{}accept", conditions(rule, direction.address))?;
            }
            writeln!(text, "\t}}")?;
        }
        for task in &requested {
            writeln!(text, "\tchain {chain}_{} {{", task.link)?;
            if *chain == INGRESS.chain && !task.host_ports.is_empty() {
                writeln!(text, "\t\t{} accept", published::TRANSLATED)?;
            }
            for id in &task.groups {
                writeln!(text, "\t\tjump {chain}_{}", to_identifier(id))?;
            }
            writeln!(text, "\t\tdrop\n\t}}")?;
        }
        writeln!(text, "\tchain {chain} {{")?;
        writeln!(text, "\t\ttype filter hook forward priority {priority}; policy accept;")?;
        writeln!(text, "\t\tct state established,related accept")?;
        if !requested.is_empty() {
            let ways = requested.iter().map(|task| format!("{:?} : goto {chain}_{}", task.link, task.link));
            writeln!(text, "\t\t{link} vmap {{ {} }}", ways.collect::<Vec<_>>().join(", "))?;
        }
        writeln!(text, "\t}}")
    }
}

/// Writes the rules for tasks that are isolated from their host. On the host, they can reach only the task endpoint,
/// the Service Connect addresses and DNS.
fn write_host_isolation(text: &mut String, links: Vec<String>) -> std::fmt::Result {
    if links.is_empty() {
        return Ok(());
    }
    write_set(text, "apart", "ifname", links.into_iter())?;
    writeln!(text, "\tchain host {{")?;
    writeln!(text, "\t\ttype filter hook input priority filter - 10; policy accept;")?;
    writeln!(text, "\t\tiifname != @apart accept")?;
    writeln!(text, "\t\tct state established,related accept")?;
    writeln!(text, "\t\tip daddr {{ {ENDPOINT}, {} }} accept", connect_network::RANGE)?;
    writeln!(text, "\t\tmeta l4proto {{ tcp, udp }} th dport 53 accept")?;
    writeln!(text, "\t\tdrop\n\t}}")?;
    // Block link-local addresses, where a cloud's metadata service hands out the host's identity and credentials.
    writeln!(text, "\tchain cloud {{")?;
    writeln!(text, "\t\ttype filter hook forward priority filter - 12; policy accept;")?;
    writeln!(text, "\t\tiifname @apart ip daddr 169.254.0.0/16 drop\n\t}}")
}

/// Writes the rules that drop unencrypted traffic between tasks on different hosts. Outgoing packets cannot take
/// another route while a tunnel is missing, and incoming packets are accepted only from tunnels.
fn write_cleartext_drop(text: &mut String, tasks: &[String]) -> std::fmt::Result {
    writeln!(text, "\tchain clear {{")?;
    writeln!(text, "\t\ttype filter hook forward priority filter - 15; policy accept;")?;
    for link in ["iifname", "oifname"] {
        for outward in ["!= \"berth*\"", &format!("{OVERLAY:?}")] {
            for (from, to) in tasks.iter().flat_map(|from| tasks.iter().map(move |to| (from, to))) {
                writeln!(text, "\t\tip saddr {from} ip daddr {to} {link} {outward} drop")?;
            }
        }
    }
    writeln!(text, "\t}}")
}

fn write_set(
    text: &mut String,
    name: &str,
    kind: &str,
    elements: impl Iterator<Item = String>,
) -> std::fmt::Result {
    let elements: Vec<String> = elements.collect();
    writeln!(text, "\tset {name} {{\n\t\ttype {kind}")?;
    if !elements.is_empty() {
        writeln!(text, "\t\telements = {{ {} }}", elements.join(", "))?;
    }
    writeln!(text, "\t}}")
}

/// Returns the nftables match expressions of a rule, each followed by a space.
fn conditions(rule: &Rule, address: &str) -> String {
    let end = match &rule.remote {
        Remote::Addresses(block) if block.prefix() == 0 => String::new(),
        Remote::Addresses(block) => format!("ip {address} {block} "),
        Remote::Ipv6(block) => format!("ip6 {address} {block} "),
        Remote::Group(id) => format!("ip {address} @{} ", set_name(id)),
        Remote::Set(name) => format!("ip {address} @{name} "),
    };
    end + &traffic(rule)
}

/// Returns the part of [`conditions`] that matches the protocol and the ports.
fn traffic(rule: &Rule) -> String {
    let kind = match (rule.protocol, rule.ports) {
        (None, _) => String::new(),
        (Some(protocol), None) => format!("meta l4proto {protocol} "),
        (Some(protocol), Some((from, to))) if from == to => format!("{protocol} dport {from} "),
        (Some(protocol), Some((from, to))) => format!("{protocol} dport {from}-{to} "),
    };
    let name = rule.protocol.unwrap_or("icmp");
    let icmp = match rule.icmp {
        None => String::new(),
        Some((kind, None)) => format!("{name} type {kind} "),
        Some((kind, Some(code))) => format!("{name} type {kind} {name} code {code} "),
    };
    kind + &icmp
}

fn named_group(rule: &Rule) -> Option<&String> {
    match &rule.remote {
        Remote::Group(id) => Some(id),
        Remote::Addresses(_) | Remote::Ipv6(_) | Remote::Set(_) => None,
    }
}

fn set_name(id: &str) -> String {
    format!("members_{}", to_identifier(id))
}

/// Converts an id for use in an nftables identifier.
fn to_identifier(id: &str) -> String {
    id.replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: &str, address: &str) -> TaskLink {
        TaskLink::new(id, address.parse().unwrap(), 1)
    }

    fn rule(protocol: Option<&'static str>, ports: Option<(u16, u16)>, remote: Remote) -> Rule {
        Rule { protocol, ports, icmp: None, remote }
    }

    fn anywhere() -> Remote {
        Remote::Addresses("0.0.0.0/0".parse().unwrap())
    }

    fn fleet() -> Fleet {
        let web = Group {
            name: "web".to_owned(),
            ingress: vec![
                rule(Some("tcp"), Some((80, 80)), anywhere()),
                rule(Some("udp"), Some((5000, 5010)), Remote::Addresses("10.0.0.0/8".parse().unwrap())),
                rule(Some("icmp"), None, Remote::Group("sg-2".to_owned())),
            ],
            egress: vec![rule(None, None, anywhere())],
            ..Group::default()
        };
        let members = vec!["100.64.9.1".parse().unwrap()];
        let client = Group { name: "client".to_owned(), members, ..Group::default() };
        Fleet {
            generation: 1,
            range: "100.64.0.0/10".parse().unwrap(),
            block: None,
            peers: Vec::new(),
            overlay_only: false,
            encrypted: false,
            behind_nat: false,
            groups: BTreeMap::from([("sg-1".to_owned(), web), ("sg-2".to_owned(), client)]),
            vpcs: crate::network::vpc::Vpcs::default(),
        }
    }

    fn filter(groups: &[&str]) -> Filter {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        filter_of(TaskSettings { groups, ..TaskSettings::default() })
    }

    fn filter_of(task_settings: TaskSettings) -> Filter {
        let task = task("aaaaaaaaaaaaaaaa", "100.64.0.1");
        let task_settings = BTreeMap::from([(task.name.clone(), task_settings)]);
        Filter::new(std::slice::from_ref(&task), &task_settings, Some(&fleet()), &Reserved::default())
    }

    #[test]
    fn a_host_isolated_task_can_still_reach_the_task_endpoint() {
        let script = filter_of(TaskSettings { is_host_isolated: true, ..TaskSettings::default() }).script();
        let host = script.split("chain host").nth(1).unwrap();
        let rules: Vec<&str> = host.lines().skip(2).take(5).map(str::trim).collect();
        assert_eq!(rules[0], "iifname != @apart accept", "others are not asked");
        assert_eq!(
            rules[2..],
            [
                "ip daddr { 169.254.170.2, 169.254.176.0/20 } accept",
                "meta l4proto { tcp, udp } th dport 53 accept",
                "drop"
            ]
        );
        assert!(!filter(&[]).script().contains("apart"));
    }

    #[test]
    fn a_group_becomes_chains_and_sets() {
        let expected = include_str!("filter/group.nft");
        assert_eq!(filter(&["sg-1"]).script(), expected, "{}", filter(&["sg-1"]).script());
    }

    #[test]
    fn a_group_can_be_referenced_by_name_or_id() {
        assert_eq!(filter(&["web"]), filter(&["sg-1"]));
    }

    #[test]
    fn the_own_host_is_admitted_by_the_rules_that_include_it_unless_the_task_is_exempt() {
        let rules = |host: &str, exempt: &str| {
            let mut filter = filter(&["web"]);
            for (id, member) in [("sg-ownhost", host), ("sg-exempt", exempt)] {
                let group = Group { members: vec![member.parse().unwrap()], ..Group::default() };
                filter.groups.insert(id.to_owned(), group);
            }
            let script = filter.script();
            let chain = script.split_once("chain own_host_berthaaaaaaaaaa {")?.1.split_once('}')?.0;
            Some(chain.trim().replace("\n\t\t", "; "))
        };
        for (host, admitted) in [
            ("192.168.0.1", ""),
            ("10.0.0.1", "udp dport 5000-5010 accept; "),
            ("100.64.9.1", "meta l4proto icmp accept; "),
        ] {
            assert_eq!(rules(host, "100.64.0.2"), Some(format!("tcp dport 80 accept; {admitted}drop")));
        }
        assert_eq!(rules("10.0.0.1", "100.64.0.1"), None);
    }

    #[test]
    fn an_unknown_group_restricts_nothing() {
        let script = filter(&["sg-none"]).script();
        assert!(!script.contains("vmap") && script.contains("spoofed"), "{script}");
        assert_eq!(filter(&["sg-none"]), filter(&[]));
    }

    #[test]
    fn encryption_drops_cleartext_traffic_between_tasks() {
        let fleet = Fleet { encrypted: true, ..fleet() };
        let task = task("aaaaaaaaaaaaaaaa", "100.64.0.1");
        let script = Filter::new(&[task], &BTreeMap::new(), Some(&fleet), &Reserved::default()).script();
        let between = "ip saddr 100.64.0.0/10 ip daddr 100.64.0.0/10";
        for ways in
            ["iifname != \"berth*\"", "iifname \"berth-vx\"", "oifname != \"berth*\"", "oifname \"berth-vx\""]
        {
            assert!(script.contains(&format!("\t\t{between} {ways} drop\n")), "{ways}: {script}");
        }
        assert!(!filter(&[]).script().contains("chain clear"));
    }

    #[test]
    fn the_filter_is_empty_without_tasks() {
        let empty = Filter::new(&[], &BTreeMap::new(), Some(&fleet()), &Reserved::default());
        assert!(empty.is_empty());
    }
}
