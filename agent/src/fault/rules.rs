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

use super::request::{Effect, Fault, FaultId, Impairment, Port, Source, Traffic};
use crate::limits::FAULT_QUEUE;

/// The name prefix of all nftables tables for faults.
pub(super) const TABLE_PREFIX: &str = "berth-fault-";
/// The `tc` handles of an impaired interface's root qdisc, and of its child netem qdisc, which delays or drops packets.
pub(super) const ROOT_QDISC: &str = "be17:";
pub(super) const NETEM_QDISC: &str = "be18:";

const TRIAL: Port = Port { traffic: Traffic::Egress, protocol: "tcp", number: 80 };
/// The blackhole fault that [`trial`] injects.
pub(super) const TRIAL_PORT: FaultId = FaultId::Port(TRIAL);

/// The task endpoint's address. Faults never affect it, so that containers can still request to stop them.
const ENDPOINT: Ipv4Addr = crate::endpoint::ADDRESS;

/// The fault state that the kernel holds in one network namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Observed {
    /// The chain names in each fault table, by table name.
    pub(super) chains: BTreeMap<String, BTreeSet<String>>,
    /// The interfaces that have a fault's qdiscs, and whether each has the netem qdisc that delays or drops packets.
    pub(super) qdiscs: BTreeMap<String, bool>,
}

/// Where a fault is installed: its nftables table and interfaces. Also lists the controllers that the fault must not
/// affect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FaultTarget {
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
    Nft(String),
    /// A `tc` batch script.
    Tc(String),
}

// === impl Observed ===

impl Observed {
    /// Returns whether the fault is running, regardless of which task requested it.
    pub(super) fn is_running(&self, fault_id: FaultId) -> bool {
        let has_chain = self.chains.values().any(|chains| chains.contains(&chain(fault_id)));
        let is_impaired = self.qdiscs.values().any(|is_impaired| *is_impaired);
        has_chain && (matches!(fault_id, FaultId::Port(_)) || is_impaired)
    }
}

/// Returns the steps that inject a network fault which is not active yet.
pub(super) fn begin(fault: &Fault, fault_target: &FaultTarget, observed: &Observed) -> Vec<Step> {
    let (table, name) = (&fault_target.table, chain(fault.id()));
    let with = |rules| Step::Nft(format!("table inet {table} {{\n\tchain {name} {{\n{rules}\t}}\n}}\n"));
    match fault {
        Fault::BlackholePort { port, spared } => vec![with(blackhole(*port, spared, fault_target))],
        Fault::Impairment(impairment) => {
            // First remove any leftovers of a failed earlier attempt.
            let mut steps = end_impairments(observed);
            steps.push(with(impaired(impairment, fault_target)));
            steps.push(Step::Tc(queues(impairment.effect, &fault_target.interfaces)));
            steps
        }
    }
}

/// Returns the steps that test whether a host supports faults: a blackhole and a latency fault on the loopback
/// interface.
pub(super) fn trial() -> Vec<Step> {
    let (table, interfaces) = (format!("{TABLE_PREFIX}trial"), vec!["lo".to_owned()]);
    let site = FaultTarget { table, interfaces, controllers: Vec::new() };
    let everybody = vec![Source::of(Ipv4Addr::LOCALHOST.into())];
    let latency = Impairment {
        effect: Effect::Latency { delay_ms: 1, jitter_ms: 1 },
        sources: everybody.clone(),
        exempt: Vec::new(),
        flows_percent: 50,
    };
    let nothing = Observed::default();
    let mut steps = begin(&Fault::BlackholePort { port: TRIAL, spared: everybody }, &site, &nothing);
    steps.extend(begin(&Fault::Impairment(latency), &site, &nothing));
    steps
}

/// Returns the steps that stop a fault, even one that is only partly installed.
pub(super) fn end(fault_id: FaultId, observed: &Observed) -> Vec<Step> {
    match fault_id {
        FaultId::Port(_) => end_chains(&[chain(fault_id)], observed),
        // A latency fault and a packet loss fault never run together. If the running fault is not of the type to stop,
        // leave it running.
        FaultId::Latency if observed.is_running(FaultId::PacketLoss) => Vec::new(),
        FaultId::PacketLoss if observed.is_running(FaultId::Latency) => Vec::new(),
        FaultId::Latency | FaultId::PacketLoss => end_impairments(observed),
    }
}

/// Returns the steps that remove the faults in every table for which `is_wanted` returns false.
pub(super) fn sweep(observed: &Observed, is_wanted: impl Fn(&str) -> bool) -> Vec<Step> {
    let impairments = [FaultId::Latency, FaultId::PacketLoss].map(chain);
    let is_impaired = observed.chains.iter().any(|(table, chains)| {
        is_wanted(table) && impairments.iter().any(|impairment| chains.contains(impairment))
    });
    let mut steps = if is_impaired { Vec::new() } else { end_queues(observed) };
    let unwanted = observed.chains.keys().filter(|table| !is_wanted(table));
    steps.extend(unwanted.map(|table| Step::Nft(format!("delete table inet {table}\n"))));
    steps
}

fn end_impairments(observed: &Observed) -> Vec<Step> {
    let mut steps = end_queues(observed);
    steps.extend(end_chains(&[FaultId::Latency, FaultId::PacketLoss].map(chain), observed));
    steps
}

fn end_chains(names: &[String], observed: &Observed) -> Vec<Step> {
    let of_table = |(table, chains): (&String, &BTreeSet<String>)| {
        let ended: Vec<&String> = chains.iter().filter(|chain| names.contains(chain)).collect();
        let remove =
            |name: &&String| format!("flush chain inet {table} {name}\ndelete chain inet {table} {name}\n");
        match ended.len() {
            0 => None,
            all if all == chains.len() => Some(Step::Nft(format!("delete table inet {table}\n"))),
            _ => Some(Step::Nft(ended.iter().map(remove).collect())),
        }
    };
    observed.chains.iter().filter_map(of_table).collect()
}

fn chain(fault_id: FaultId) -> String {
    match fault_id {
        FaultId::Latency => "network-latency".to_owned(),
        FaultId::PacketLoss => "network-packet-loss".to_owned(),
        FaultId::Port(Port { traffic, protocol, number }) => {
            let traffic = if traffic == Traffic::Ingress { "ingress" } else { "egress" };
            format!("{traffic}-{protocol}-{number}")
        }
    }
}

fn blackhole(port: Port, spared: &[Source], fault_target: &FaultTarget) -> String {
    let Port { traffic, protocol, number } = port;
    let (hook, far) = match traffic {
        Traffic::Ingress => ("input", "saddr"),
        Traffic::Egress => ("output", "daddr"),
    };
    let mut rules = chain_preamble(hook, fault_target);
    for source in spared {
        line(&mut rules, format_args!("{} {far} {source} accept", source.family()));
    }
    line(&mut rules, format_args!("{protocol} dport {number} drop"));
    rules
}

fn impaired(impairment: &Impairment, fault_target: &FaultTarget) -> String {
    let mut rules = chain_preamble("postrouting", fault_target);
    let interfaces: Vec<String> = fault_target.interfaces.iter().map(|name| format!("{name:?}")).collect();
    line(&mut rules, format_args!("oifname != {{ {} }} accept", interfaces.join(", ")));
    for source in &impairment.exempt {
        line(&mut rules, format_args!("{} daddr {source} accept", source.family()));
    }
    let flows = match impairment.flows_percent {
        100 => String::new(),
        percent => format!("symhash mod 100 < {percent} "),
    };
    for source in &impairment.sources {
        let family = source.family();
        line(
            &mut rules,
            format_args!("{family} daddr {source} {flows}meta priority set {ROOT_QDISC}2 accept"),
        );
    }
    rules
}

/// Returns the first rules of the nftables chain for an injected fault. They exempt the task endpoint and the
/// controllers, so that the fault and the task can still be stopped.
fn chain_preamble(hook: &str, fault_target: &FaultTarget) -> String {
    let mut rules = String::new();
    line(&mut rules, format_args!("type filter hook {hook} priority filter; policy accept;"));
    for end in ["saddr", "daddr"] {
        line(&mut rules, format_args!("ip {end} {ENDPOINT} accept"));
    }
    for controller in &fault_target.controllers {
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
            "qdisc add dev {interface} root handle {ROOT_QDISC} prio bands 2 priomap {first}\n\
             qdisc add dev {interface} parent {ROOT_QDISC}2 handle {NETEM_QDISC} netem limit {FAULT_QUEUE} {effect}\n"
        )
    };
    interfaces.iter().map(of).collect()
}

fn end_queues(observed: &Observed) -> Vec<Step> {
    let end = |interface: &String| format!("qdisc del dev {interface} root handle {ROOT_QDISC}\n");
    let script: String = observed.qdiscs.keys().map(end).collect();
    if script.is_empty() { Vec::new() } else { vec![Step::Tc(script)] }
}

#[cfg(test)]
mod tests;
