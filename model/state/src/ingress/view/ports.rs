//! The public ports that hosts check on each other, and those that they find closed.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::collections::BTreeMap;

use berth_proto::agent::v1::PublicPort;
use berth_types::ec2::network::{BEHIND_NAT, Block};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::instance_health::FailedCheck;
use berth_types::elbv2::{Listener, LoadBalancer};
use berth_types::ingress::SKIP_PUBLIC_CHECKS;
use berth_types::ingress::limits::{CHECKED_BALANCERS, CHECKED_PORTS, PORT_WITNESSES};

use super::public_addresses;
use crate::state::State;

/// The ports that all projects with a domain share.
const WEB_PORTS: [u16; 2] = [80, 443];

/// A public port that was open, and that every host that checks it now finds closed.
pub struct ClosedPort<'a> {
    pub host: &'a ContainerInstance,
    pub port: u16,
    pub message: &'a str,
    /// Whether clients still reach the host at other ports. Withdrawing it would take it away from all of those.
    pub is_side_port: bool,
}

/// Returns whether a host is in the ring of those that check each other's public ports.
pub fn is_checker(host: &ContainerInstance) -> bool {
    host.connected && host.network.is_some() && !host.attributes.has(BEHIND_NAT)
}

/// Returns the public ports that a host checks: those of the hosts that follow it in the order of ids.
pub fn to_check(view: &State, host: &ContainerInstance) -> Vec<PublicPort> {
    if !is_checker(host) {
        return Vec::new();
    }
    let ring = view.instances.range(host.id..).skip(1).chain(view.instances.range(..host.id));
    let mut checks = Vec::new();
    for (_, peer) in ring.filter(|(_, peer)| is_checker(peer)).take(PORT_WITNESSES) {
        let Some(network) = peer.network else { continue };
        let public = public_addresses(view, peer).into_iter().find(IpAddr::is_ipv4);
        let address = public.unwrap_or(IpAddr::V4(network.address));
        checks.extend(checked_on(view, peer).into_iter().map(|(port, virtual_ip)| PublicPort {
            block: network.block.to_string(),
            address: SocketAddr::new(virtual_ip.map_or(address, IpAddr::V4), port).to_string(),
        }));
    }
    checks
}

/// Returns the closed ports of all hosts, from the failed checks that `counts` accepts.
pub fn closed<'a>(view: &'a State, counts: &dyn Fn(&FailedCheck) -> bool) -> Vec<ClosedPort<'a>> {
    let ring = || view.instances().filter(|host| is_checker(host));
    let witnesses = ring().count().saturating_sub(1).min(PORT_WITNESSES);
    let mut reports: BTreeMap<Block, BTreeMap<u16, Vec<&FailedCheck>>> = BTreeMap::new();
    for check in ring().flat_map(|host| &host.health.failed_checks).filter(|check| counts(check)) {
        if let Some(port) = check.port {
            reports.entry(check.peer).or_default().entry(port).or_default().push(check);
        }
    }
    let mut closed = Vec::new();
    for host in ring() {
        let Some(mut ports) = host.network.and_then(|network| reports.remove(&network.block)) else {
            continue;
        };
        ports.retain(|_, checks| checks.len() >= witnesses);
        let checked = checked_on(view, host);
        // The host's own address may work while a virtual IP on it does not.
        let is_dead = |virtual_ip: Option<Ipv4Addr>| {
            let mut there = checked.iter().filter(|(_, address)| *address == virtual_ip);
            virtual_ip.is_some() && there.all(|(port, _)| ports.contains_key(port))
        };
        for (port, checks) in &ports {
            let is_side_port = !WEB_PORTS.contains(port)
                && checks.iter().any(|check| check.is_peer_alive)
                && !checked.iter().any(|(other, virtual_ip)| other == port && is_dead(*virtual_ip));
            closed.push(ClosedPort { host, port: *port, message: &checks[0].message, is_side_port });
        }
    }
    closed
}

/// Returns the ports that the operator has named in the host's attribute. If it names none, it stands for all.
pub fn skipped(host: &ContainerInstance) -> Vec<u16> {
    let words = host.attribute(SKIP_PUBLIC_CHECKS).unwrap_or_default().split('/');
    // The value 1 means "yes".
    words.filter_map(|word| word.parse().ok()).filter(|port| *port > 1).collect()
}

/// Returns the listeners whose ports are checked.
pub fn listeners(view: &State) -> impl Iterator<Item = (&LoadBalancer, &Listener)> {
    let balancers = view.elb.balancers().take(CHECKED_BALANCERS);
    balancers
        .filter(|balancer| balancer.spec.host_addresses.is_empty() && balancer.spec.scheme() != "internal")
        .flat_map(|balancer| balancer.listeners.iter().map(move |listener| (balancer, listener)))
        .filter(|(_, listener)| listener.spec.protocol() != "UDP")
}

/// Returns the ports of a host that others check, each with its virtual IP if it has one.
fn checked_on(view: &State, host: &ContainerInstance) -> Vec<(u16, Option<Ipv4Addr>)> {
    let skipped = skipped(host);
    if skipped.is_empty() && host.has_attribute(SKIP_PUBLIC_CHECKS) {
        return Vec::new();
    }
    let holds =
        |virtual_ip| view.elb.holder(virtual_ip).is_some_and(|holder| holder.host == host.host_name());
    let mut ports =
        Vec::from_iter(listeners(view).map(|(balancer, listener)| (listener.port, balancer.address)));
    ports.retain(|(port, virtual_ip)| virtual_ip.is_none_or(holds) && !skipped.contains(port));
    ports.sort_unstable_by_key(|(port, virtual_ip)| (!WEB_PORTS.contains(port), *port, *virtual_ip));
    ports.dedup_by_key(|(port, _)| *port);
    ports.truncate(CHECKED_PORTS);
    ports
}
