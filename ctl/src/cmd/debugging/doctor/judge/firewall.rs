//! Judges whether the host's firewall admits the other hosts to Berth's ports, and words the commands that open them.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::quoted;
use crate::cmd::debugging::doctor::facts::Facts;
use crate::cmd::debugging::doctor::report::{Check, Status};
use crate::cmd::debugging::doctor::rules::{Dropped, Packet, Rules};

type Port = (u16, &'static str);

const VXLAN: Port = (4789, "udp");
const WIREGUARD: Port = (7412, "udp");

pub(super) fn firewall(facts: &Facts) -> Vec<Check> {
    let check = |status, detail: &str| Check::new("firewall", status, detail);
    if facts.peers.is_empty() {
        return vec![check(Status::Ok, "no other host is known")];
    }
    if facts.rules.filter.is_none() && facts.rules.nftables.is_none() {
        let cure = "Run this as root, with iptables and nftables installed.";
        return vec![check(Status::Warning, "cannot read the rules").cure(cure)];
    }
    let ports = ports(facts);
    let networks: Vec<Ipv4Net> = facts.links.iter().flatten().flat_map(|link| link.networks()).collect();
    let (mut closed, mut tools, mut commands) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (source, route) in &facts.peers {
        let Some((link, destination)) =
            route.as_ref().and_then(|route| Some((route.dev.as_str(), route.prefsrc?)))
        else {
            continue;
        };
        for &(port, protocol) in &ports {
            let packet = Packet { link, source: *source, destination, protocol, port };
            for dropped in facts.rules.drops(&packet) {
                let (tool, lines) = opening(&facts.rules, &networks, &dropped, &packet);
                closed.insert(format!("{port}/{protocol}"));
                tools.insert(tool);
                for line in lines {
                    if !commands.contains(&line) {
                        commands.push(line);
                    }
                }
            }
        }
    }
    if closed.is_empty() {
        return vec![check(Status::Ok, "no rule of this host keeps the others from Berth's ports")];
    }
    let is_lasting = tools.iter().all(|tool| ["ufw", "firewalld"].contains(tool));
    let cure =
        if is_lasting { "" } else { " Also add the rules to those that the host loads when it starts." };
    let (tools, closed) = (Vec::from_iter(tools).join(" and "), Vec::from_iter(closed).join(", "));
    let failed = check(Status::Failed, &format!("{tools} blocks {closed} from other hosts"));
    vec![Check { commands, ..failed.cure(format!("Open the ports to the other hosts.{cure}")) }]
}

/// Returns the ports at which this host must receive connections.
fn ports(facts: &Facts) -> BTreeSet<Port> {
    let own = facts.controllers.iter().filter(|controller| controller.is_local);
    let mut ports: BTreeSet<Port> = own
        .filter_map(|controller| Some((controller.endpoint.rsplit(':').next()?.parse().ok()?, "tcp")))
        .collect();
    let has = |name: &str| facts.links.iter().flatten().any(|link| link.ifname == name);
    if facts.settings.runs_tasks && !facts.settings.behind_nat {
        if has("berth-wg") {
            ports.insert(WIREGUARD);
        } else if has("berth-vx") || facts.settings.agent_ops.is_none() {
            ports.insert(VXLAN);
        }
    }
    ports
}

/// Returns the firewall that drops `packet`, and its commands that admit it. `networks` are the host's own.
pub(crate) fn opening(
    rules: &Rules,
    networks: &[Ipv4Net],
    dropped: &Dropped,
    packet: &Packet<'_>,
) -> (&'static str, Vec<String>) {
    let (from, protocol, port) = (admitted(networks, packet.source), packet.protocol, packet.port);
    let has_chain =
        |name: &str| rules.filter.as_ref().is_some_and(|text| text.contains(&format!("-N {name}\n")));
    let firewalld = || {
        let link = quoted(packet.link);
        let zone = format!(
            "$(firewall-cmd --get-zone-of-interface={link} 2>/dev/null || firewall-cmd --get-default-zone)"
        );
        let rule =
            format!("rule family=ipv4 source address={from} port port={port} protocol={protocol} accept");
        // Both, because a reload would disturb Docker's rules. The permanent rule is first: the agent may reload
        // firewalld between the two commands, which discards runtime rules.
        let lines = [" --permanent", ""]
            .map(|when| format!(r#"firewall-cmd{when} --zone="{zone}" --add-rich-rule='{rule}'"#));
        ("firewalld", lines.to_vec())
    };
    match &dropped.table {
        Some((_, table)) if table == "firewalld" => firewalld(),
        Some((family, table)) => {
            let rule = format!(
                "insert rule {family} {table} {} ip saddr {from} {protocol} dport {port} accept",
                dropped.entry
            );
            ("nftables", vec![format!("nft {}", quoted(&rule))])
        }
        None if has_chain("ufw-user-input") => {
            ("ufw", vec![format!("ufw prepend allow from {from} to any port {port} proto {protocol}")])
        }
        None if has_chain("INPUT_ZONES") => firewalld(),
        None => {
            ("iptables", vec![format!("iptables -I INPUT -s {from} -p {protocol} --dport {port} -j ACCEPT")])
        }
    }
}

/// Returns whom to admit so that `peer` gets in: a private network that both hosts are on, which also covers later
/// hosts, or else the peer alone. Strangers can share a public network.
fn admitted(networks: &[Ipv4Net], peer: Ipv4Addr) -> Ipv4Net {
    let shared = networks.iter().find(|network| peer.is_private() && network.contains(&peer));
    shared.map_or_else(|| Ipv4Net::from(peer), |network| network.trunc())
}
