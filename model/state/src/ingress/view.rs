//! Queries on ingress: which hosts may receive traffic, at which addresses, and when their last clients have come.

use core::net::IpAddr;
use std::time::Duration;

use berth_types::ec2::network::BEHIND_NAT;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ingress::{Action, PUBLIC_ADDRESSES, Tables};

use crate::command::Command;
use crate::state::State;

pub mod ports;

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
