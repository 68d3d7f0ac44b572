//! Renders the nftables rules that keep machines outside the cluster away from tasks. Does no I/O.
//!
//! The rules that let task traffic past Docker, ufw and firewalld cannot name a thousand peers, so they accept too much.
//! This table drops the rest, with one lookup in a set. It exists on hosts without tasks too, because they would
//! forward an outsider's packets to their peers. It does not change when tasks start and stop.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use berth_types::ec2::network::Block;
use berth_types::servicediscovery::connect_network::RANGE;

use super::fleet::Fleet;
use super::kernel::{OVERLAY_ID, OVERLAY_PORT};
use super::probe::PATH_MARKER;
use super::vpc::Reserved;
use crate::endpoint::ADDRESS as ENDPOINT;

/// The name of the nftables table, which only the agent writes to.
pub(super) const TABLE: &str = "berth-perimeter";

/// Who may reach the tasks of this host, besides its own containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Perimeter {
    /// The addresses of the other hosts.
    peers: BTreeSet<Ipv4Addr>,
    /// The addresses of other hosts' tasks, if their packets can arrive over plain routes: the task network's range,
    /// and single addresses of VPC subnets.
    routed: Option<(Block, BTreeSet<Ipv4Addr>)>,
    /// The networks that the operator named.
    trusted: Vec<Block>,
    /// This host's address in the task network.
    own: Option<Ipv4Addr>,
}

// === impl Perimeter ===

impl Perimeter {
    pub(super) fn new(fleet: &Fleet, reserved: &Reserved, trusted: &[Block]) -> Self {
        let routed = (!fleet.overlay_only && !fleet.encrypted)
            .then(|| (fleet.range, fleet.vpcs.routes(reserved).into_values().flatten().collect()));
        Self {
            peers: fleet.peers.iter().map(|peer| peer.address).filter(|it| !it.is_loopback()).collect(),
            routed,
            trusted: trusted.to_vec(),
            own: fleet.block.map(Block::first),
        }
    }

    pub(super) fn has_peers(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Returns the `nft` script that replaces the whole table.
    pub(super) fn script(&self) -> String {
        let trusted: String = self.trusted.iter().map(|it| format!("\t\tip saddr {it} accept\n")).collect();
        let mut sets = set("peers", &self.peers);
        let mut routed = String::new();
        if let Some((range, addresses)) = &self.routed {
            sets += &set("routed", addresses);
            routed = format!("\t\tip saddr {range} accept\n\t\tip saddr @routed accept\n");
        }
        // With plain routes a host has no interface in the task network, so its probes get their source address here.
        let marker = u32::from_be_bytes(PATH_MARKER);
        let probes = self.own.map_or_else(String::new, |own| {
            format!("\t\tip daddr @peers icmp type echo-request @th,64,32 {marker:#x} snat to {own}\n")
        });
        // `@th,96,24` is the VXLAN network identifier. Other overlays, such as Docker's, may use the same port.
        let overlay = format!("udp dport {OVERLAY_PORT} @th,96,24 {OVERLAY_ID:#x} ip saddr != @peers");
        // A container's own VXLAN packets would be masqueraded, so a peer would trust the source addresses in them.
        // A translated destination is a port that the operator published, unless it was a virtual IP address.
        format!(
            "table ip {TABLE}
delete table ip {TABLE}
table ip {TABLE} {{
{sets}\tchain to_host {{
\t\ttype filter hook input priority filter - 20; policy accept;
{trusted}\t\t{overlay} drop
\t\tip daddr != {ENDPOINT} ip daddr != {RANGE} accept
\t\tiifname \"lo\" accept
\t\tiifname \"berth*\" accept
\t\tmeta iifkind \"bridge\" accept
\t\tdrop
\t}}
\tchain to_tasks {{
\t\ttype filter hook forward priority filter - 20; policy accept;
\t\t{overlay} iifname \"berth*\" iifname != \"berth-*\" drop
\t\t{overlay} ip daddr @peers drop
\t\toifname != \"berth*\" accept
\t\tct state established,related accept
\t\tiifname \"berth*\" accept
\t\tiifname \"docker0\" accept
\t\tiifname \"br-*\" accept
\t\tip saddr @peers accept
{routed}{trusted}\t\tct status dnat ct original ip daddr != 169.254.0.0/16 accept
\t\tdrop
\t}}
\tchain probes {{
\t\ttype nat hook postrouting priority srcnat - 20; policy accept;
{probes}\t}}
}}
"
        )
    }
}

fn set(name: &str, addresses: &BTreeSet<Ipv4Addr>) -> String {
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let elements = if addresses.is_empty() {
        String::new()
    } else {
        format!("\t\telements = {{ {} }}\n", addresses.join(", "))
    };
    format!("\tset {name} {{\n\t\ttype ipv4_addr\n{elements}\t}}\n")
}

#[cfg(test)]
mod tests {
    use berth_proto::agent::v1 as wire;

    use super::*;

    fn script(peers: u32, overlay_only: bool, trusted: &[Block]) -> String {
        let peer = |number: u32| wire::NetworkPeer {
            block: format!("{}/24", Ipv4Addr::from_bits(0x0a50_0100 + (number << 8))),
            address: Ipv4Addr::from_bits(0x0a00_0002 + number).to_string(),
            ..Default::default()
        };
        let message = wire::FleetNetwork {
            range: "10.80.0.0/12".to_owned(),
            block: "10.80.0.0/24".to_owned(),
            peers: (0..peers).map(peer).collect(),
            overlay_only,
            ..Default::default()
        };
        Perimeter::new(&Fleet::from_message(&message).unwrap(), &Reserved::default(), trusted).script()
    }

    #[test]
    fn the_number_of_rules_does_not_grow_with_the_fleet() {
        assert_eq!(script(1_000, true, &[]).lines().count(), script(1, true, &[]).lines().count());
        assert!(script(2, true, &[]).contains("elements = { 10.0.0.2, 10.0.0.3 }"));
    }

    #[test]
    fn task_addresses_are_accepted_from_other_links_only_with_plain_routes() {
        let rule = "ip saddr 10.80.0.0/12 accept";
        assert!(script(1, false, &[]).contains(rule) && !script(1, true, &[]).contains(rule));
    }

    #[test]
    fn a_trusted_network_reaches_tasks_and_the_services_of_the_host() {
        let script = script(1, true, &["192.168.0.0/16".parse().unwrap()]);
        assert_eq!(script.matches("ip saddr 192.168.0.0/16 accept").count(), 2, "{script}");
    }
}
