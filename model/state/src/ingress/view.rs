//! Queries on ingress: which hosts may receive traffic, at which addresses, and when their last clients have come.

use core::net::{IpAddr, SocketAddr};
use std::time::Duration;

use berth_proto::agent::v1::PublicPort;
use berth_types::ec2::network::BEHIND_NAT;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ingress::limits::{CHECKED_BALANCERS, CHECKED_PORTS, PORT_WITNESSES};
use berth_types::ingress::{Action, PUBLIC_ADDRESSES, SKIP_PUBLIC_CHECKS, Tables};

use crate::command::Command;
use crate::state::State;

/// A virtual IP needs about this long to move.
const SHORTEST_DRAIN_SECONDS: u32 = 2;

impl State {
    pub fn ingress(&self) -> &Tables {
        &self.ingress
    }
}

/// Returns the command for a change that was decided on this view.
pub fn command(view: &State, action: Action) -> Command {
    Command::Ingress(Box::new(berth_types::ingress::Command { generation: view.ingress.generation, action }))
}

/// Returns whether the program may be given this host.
pub fn is_candidate(view: &State, host: &ContainerInstance) -> bool {
    view.ingress.settings.program.as_ref().is_some_and(|program| {
        let is_named = program.hosts.iter().any(|named| named.name == host.host_name());
        host.cluster.as_str() == program.cluster
            && host.status != InstanceStatus::Inactive
            && (is_named || (program.hosts.is_empty() && !host.attributes.has(BEHIND_NAT)))
    })
}

/// Returns a host's public addresses. A custom attribute does not count: whoever may set one could divert all traffic.
pub fn public_addresses(view: &State, host: &ContainerInstance) -> Vec<IpAddr> {
    let mut named = view.ingress.settings.program.iter().flat_map(|program| &program.hosts);
    match named.find(|it| it.name == host.host_name() && !it.public_addresses.is_empty()) {
        Some(named) => named.public_addresses.iter().flat_map(|text| text.parse()).collect(),
        None => host
            .attributes
            .value(PUBLIC_ADDRESSES)
            .unwrap_or_default()
            .split(' ')
            .flat_map(str::parse)
            .collect(),
    }
}

/// Returns the floating IPs that a host must accept traffic for.
pub fn local_addresses(view: &State, host: &ContainerInstance) -> Vec<String> {
    let program = view.ingress.settings.program.as_ref().filter(|_| is_candidate(view, host));
    program.map(|program| program.local_addresses.clone()).unwrap_or_default()
}

/// Returns how long clients need to follow a change of the hosts.
pub fn drain_time(view: &State) -> Duration {
    let settings = &view.ingress.settings;
    let of_program = settings.program.as_ref().map_or(0, |program| program.drain_seconds);
    Duration::from_secs(of_program.max(settings.trusted.drain_seconds).max(SHORTEST_DRAIN_SECONDS).into())
}

/// Returns whether a host is in the ring of those that check each other's public ports.
pub fn checks_ports(host: &ContainerInstance) -> bool {
    host.connected && host.network.is_some() && !host.attributes.has(BEHIND_NAT)
}

/// Returns the public ports that a host checks: those of the hosts that follow it in the order of ids.
pub fn ports_to_check(view: &State, host: &ContainerInstance) -> Vec<PublicPort> {
    if !checks_ports(host) {
        return Vec::new();
    }
    let balancers = view.elb.balancers().take(CHECKED_BALANCERS);
    let mut listeners = Vec::new();
    for balancer in balancers.filter(|it| it.spec.host_addresses.is_empty() && it.spec.scheme() != "internal")
    {
        let over_tcp = balancer.listeners.iter().filter(|it| it.spec.protocol() != "UDP");
        listeners.extend(over_tcp.map(|listener| (listener.port, balancer.address)));
    }
    listeners.sort_unstable_by_key(|(port, address)| (!matches!(port, 80 | 443), *port, *address));
    let ring = view.instances.range(host.id..).skip(1).chain(view.instances.range(..host.id));
    let mut checks = Vec::new();
    for (_, peer) in ring.filter(|(_, peer)| checks_ports(peer)).take(PORT_WITNESSES) {
        let Some(network) = peer.network.filter(|_| !peer.has_attribute(SKIP_PUBLIC_CHECKS)) else {
            continue;
        };
        let public = public_addresses(view, peer).into_iter().find(IpAddr::is_ipv4);
        let address = public.unwrap_or(IpAddr::V4(network.address));
        let holds = |virtual_ip| view.elb.holder(virtual_ip).is_some_and(|it| it.host == peer.host_name());
        let mut served =
            Vec::from_iter(listeners.iter().filter(|(_, virtual_ip)| virtual_ip.is_none_or(holds)));
        served.dedup_by_key(|(port, _)| *port);
        checks.extend(served.into_iter().take(CHECKED_PORTS).map(|(port, virtual_ip)| PublicPort {
            block: network.block.to_string(),
            address: SocketAddr::new(virtual_ip.map_or(address, IpAddr::V4), *port).to_string(),
        }));
    }
    checks
}
