//! Plans the nftables and `tc` changes that start and stop faults, from the observed kernel state and the request. Does
//! no I/O.
//!
//! ```text
//!  blackhole:      nftables rule ► drop
//!  latency, loss:  nftables rule ► class 2 of the interface's qdisc ► netem
//! ```
//!
//! A rule selects the packets, and netem delays or drops them. Packet loss does not use an nftables `drop`, because the
//! kernel reports such drops to the local sender, which then retransmits at once and does not slow down.
//!
//! Each fault is a chain, named after the fault, in the table of the task that requested it. These tables are the only
//! record of faults. A chain is created before its qdisc and removed after it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};

use super::request::{Effect, Fault, Impairment, Port, Source, Subject, Traffic};
use crate::limits::FAULT_QUEUE;

/// The name prefix of all nftables tables for faults.
pub(super) const TABLES: &str = "berth-fault-";
/// The `tc` handles of an impaired interface's root qdisc, and of its child netem qdisc, which delays or drops packets.
pub(super) const QUEUES: &str = "be17:";
pub(super) const IMPAIRED: &str = "be18:";

const TRIAL: Port = Port { traffic: Traffic::Egress, protocol: "tcp", number: 80 };
/// The blackhole fault that [`trial`] injects.
pub(super) const TRIAL_PORT: Subject = Subject::Port(TRIAL);

/// The task endpoint's address. Faults never affect it, so that containers can still request to stop them.
const ENDPOINT: Ipv4Addr = crate::endpoint::ADDRESS;

/// The fault state that the kernel holds in one network namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Observed {
    /// The chain names in each fault table, by table name.
    pub(super) chains: BTreeMap<String, BTreeSet<String>>,
    /// The interfaces that have a fault's qdiscs, and whether each has the netem qdisc that delays or drops packets.
    pub(super) queues: BTreeMap<String, bool>,
}

/// Where a fault is installed: its nftables table and interfaces. Also lists the controllers that the fault must not
/// affect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Site {
    /// The nftables table of the task that requested the fault.
    pub(super) table: String,
    /// The interfaces that carry the task's outgoing traffic.
    pub(super) interfaces: Vec<String>,
    /// The controller addresses to exempt from the fault, so that the task can still be stopped through its host's
    /// agent.
    pub(super) controllers: Vec<SocketAddr>,
}

/// A change to the kernel's network configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// An `nft` script, which is applied atomically.
    Rules(String),
    /// A `tc` batch script.
    Queues(String),
}

// === impl Observed ===

impl Observed {
    /// Returns whether the fault is running, regardless of which task requested it.
    pub(super) fn runs(&self, subject: Subject) -> bool {
        let has_chain = self.chains.values().any(|chains| chains.contains(&chain(subject)));
        let is_impaired = self.queues.values().any(|is_impaired| *is_impaired);
        has_chain && (matches!(subject, Subject::Port(_)) || is_impaired)
    }
}

/// Returns the steps that inject a network fault which is not active yet.
pub(super) fn begin(fault: &Fault, site: &Site, observed: &Observed) -> Vec<Step> {
    let (table, name) = (&site.table, chain(fault.subject()));
    let with = |rules| Step::Rules(format!("table inet {table} {{\n\tchain {name} {{\n{rules}\t}}\n}}\n"));
    match fault {
        Fault::BlackholePort { port, spared } => vec![with(blackhole(*port, spared, site))],
        Fault::Impairment(impairment) => {
            // First remove any leftovers of a failed earlier attempt.
            let mut steps = end_impairments(observed);
            steps.push(with(impaired(impairment, site)));
            steps.push(Step::Queues(queues(impairment.effect, &site.interfaces)));
            steps
        }
    }
}

/// Returns the steps that test whether a host supports faults: a blackhole and a latency fault on the loopback
/// interface.
pub(super) fn trial() -> Vec<Step> {
    let (table, interfaces) = (format!("{TABLES}trial"), vec!["lo".to_owned()]);
    let site = Site { table, interfaces, controllers: Vec::new() };
    let everybody = vec![Source::of(Ipv4Addr::LOCALHOST.into())];
    let latency = Impairment {
        effect: Effect::Latency { delay_ms: 1, jitter_ms: 1 },
        sources: everybody.clone(),
        spared: Vec::new(),
        flows_percent: 50,
    };
    let nothing = Observed::default();
    let mut steps = begin(&Fault::BlackholePort { port: TRIAL, spared: everybody }, &site, &nothing);
    steps.extend(begin(&Fault::Impairment(latency), &site, &nothing));
    steps
}

/// Returns the steps that stop a fault, even one that is only partly installed.
pub(super) fn end(subject: Subject, observed: &Observed) -> Vec<Step> {
    match subject {
        Subject::Port(_) => end_chains(&[chain(subject)], observed),
        // A latency fault and a packet loss fault never run together. If the running fault is not of the type to stop,
        // leave it running.
        Subject::Latency if observed.runs(Subject::PacketLoss) => Vec::new(),
        Subject::PacketLoss if observed.runs(Subject::Latency) => Vec::new(),
        Subject::Latency | Subject::PacketLoss => end_impairments(observed),
    }
}

/// Returns the steps that remove the faults in every table for which `is_wanted` returns false.
pub(super) fn sweep(observed: &Observed, is_wanted: impl Fn(&str) -> bool) -> Vec<Step> {
    let impairments = [Subject::Latency, Subject::PacketLoss].map(chain);
    let is_impaired = observed.chains.iter().any(|(table, chains)| {
        is_wanted(table) && impairments.iter().any(|impairment| chains.contains(impairment))
    });
    let mut steps = if is_impaired { Vec::new() } else { end_queues(observed) };
    let unwanted = observed.chains.keys().filter(|table| !is_wanted(table));
    steps.extend(unwanted.map(|table| Step::Rules(format!("delete table inet {table}\n"))));
    steps
}

fn end_impairments(observed: &Observed) -> Vec<Step> {
    let mut steps = end_queues(observed);
    steps.extend(end_chains(&[Subject::Latency, Subject::PacketLoss].map(chain), observed));
    steps
}

fn end_chains(names: &[String], observed: &Observed) -> Vec<Step> {
    let of_table = |(table, chains): (&String, &BTreeSet<String>)| {
        let ended: Vec<&String> = chains.iter().filter(|chain| names.contains(chain)).collect();
        let remove =
            |name: &&String| format!("flush chain inet {table} {name}\ndelete chain inet {table} {name}\n");
        match ended.len() {
            0 => None,
            all if all == chains.len() => Some(Step::Rules(format!("delete table inet {table}\n"))),
            _ => Some(Step::Rules(ended.iter().map(remove).collect())),
        }
    };
    observed.chains.iter().filter_map(of_table).collect()
}

fn chain(subject: Subject) -> String {
    match subject {
        Subject::Latency => "network-latency".to_owned(),
        Subject::PacketLoss => "network-packet-loss".to_owned(),
        Subject::Port(Port { traffic, protocol, number }) => {
            let traffic = if traffic == Traffic::Ingress { "ingress" } else { "egress" };
            format!("{traffic}-{protocol}-{number}")
        }
    }
}

fn blackhole(port: Port, spared: &[Source], site: &Site) -> String {
    let Port { traffic, protocol, number } = port;
    let (hook, far) = match traffic {
        Traffic::Ingress => ("input", "saddr"),
        Traffic::Egress => ("output", "daddr"),
    };
    let mut rules = opening(hook, site);
    for source in spared {
        line(&mut rules, format_args!("{} {far} {source} accept", source.family()));
    }
    line(&mut rules, format_args!("{protocol} dport {number} drop"));
    rules
}

fn impaired(impairment: &Impairment, site: &Site) -> String {
    let mut rules = opening("postrouting", site);
    let interfaces: Vec<String> = site.interfaces.iter().map(|name| format!("{name:?}")).collect();
    line(&mut rules, format_args!("oifname != {{ {} }} accept", interfaces.join(", ")));
    for source in &impairment.spared {
        line(&mut rules, format_args!("{} daddr {source} accept", source.family()));
    }
    let flows = match impairment.flows_percent {
        100 => String::new(),
        percent => format!("symhash mod 100 < {percent} "),
    };
    for source in &impairment.sources {
        let family = source.family();
        line(&mut rules, format_args!("{family} daddr {source} {flows}meta priority set {QUEUES}2 accept"));
    }
    rules
}

/// Returns the first rules of the nftables chain for an injected fault. They exempt the task endpoint and the
/// controllers, so that the fault and the task can still be stopped.
fn opening(hook: &str, site: &Site) -> String {
    let mut rules = String::new();
    line(&mut rules, format_args!("type filter hook {hook} priority filter; policy accept;"));
    for end in ["saddr", "daddr"] {
        line(&mut rules, format_args!("ip {end} {ENDPOINT} accept"));
    }
    for controller in &site.controllers {
        let (family, address, port) =
            (Source::of(controller.ip()).family(), controller.ip(), controller.port());
        line(&mut rules, format_args!("{family} daddr {address} tcp dport {port} accept"));
        line(&mut rules, format_args!("{family} saddr {address} tcp sport {port} accept"));
    }
    rules
}

fn line(rules: &mut String, rule: std::fmt::Arguments<'_>) {
    writeln!(rules, "\t\t{rule}").expect("writing to a String cannot fail");
}

/// Returns a `tc` script that gives each interface two bands. Packets that no rule selects use the first, and the
/// second passes through netem.
fn queues(effect: Effect, interfaces: &[String]) -> String {
    let effect = match effect {
        Effect::Latency { delay_ms, jitter_ms } => format!("delay {delay_ms}ms {jitter_ms}ms"),
        Effect::PacketLoss { percent } => format!("loss {percent}%"),
    };
    let first = ["0"; 16].join(" ");
    let of = |interface: &String| {
        format!(
            "qdisc add dev {interface} root handle {QUEUES} prio bands 2 priomap {first}\n\
             qdisc add dev {interface} parent {QUEUES}2 handle {IMPAIRED} netem limit {FAULT_QUEUE} {effect}\n"
        )
    };
    interfaces.iter().map(of).collect()
}

fn end_queues(observed: &Observed) -> Vec<Step> {
    let end = |interface: &String| format!("qdisc del dev {interface} root handle {QUEUES}\n");
    let script: String = observed.queues.keys().map(end).collect();
    if script.is_empty() { Vec::new() } else { vec![Step::Queues(script)] }
}

#[cfg(test)]
mod tests;
