//! The VPC configuration from the controllers, and the addresses that this host must not route to tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::vpc_listener::Scope;
use berth_types::ec2::network::Block;

/// The parts of the region's VPC configuration that this instance needs. The default VPC has an empty id.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Vpcs {
    /// The subnets, by id.
    pub(super) subnets: BTreeMap<String, Subnet>,
    pub(super) listeners: Vec<Listener>,
    pub(super) tasks: Vec<Task>,
    pub(super) ipv6: super::ipv6::Layout,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Subnet {
    pub(super) vpc_id: String,
    pub(super) cidr: Block,
    /// The CIDR block of the VPC that contains the subnet.
    pub(super) vpc_cidr: Block,
    pub(super) has_default_route: bool,
    pub(super) has_balancer: bool,
}

/// A port on which Berth's proxies listen.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Listener {
    /// The listener's address, or `None` for every address of every host.
    pub(super) address: Option<Ipv4Addr>,
    pub(super) port: u16,
    pub(super) scope: Scope,
    pub(super) vpc_id: String,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Task {
    pub(super) address: Ipv4Addr,
    pub(super) subnet_id: String,
    /// The address block of the instance that runs the task. Set only if the task's address needs its own route.
    pub(super) via: Option<Block>,
}

/// Addresses that this host needs for other purposes. A route to a task must never shadow one of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Reserved {
    /// The networks that this host is in or has a route to, and its gateways.
    pub(super) networks: BTreeSet<Block>,
    /// The addresses of this host's controllers and DNS servers.
    pub(super) servers: BTreeSet<Ipv4Addr>,
    /// The addresses of the other hosts.
    pub(super) peers: BTreeSet<Ipv4Addr>,
}

// === impl Vpcs ===

impl Vpcs {
    /// Parses the VPC configuration. Invalid entries are skipped, which can only block traffic, never allow it.
    pub(super) fn from_message(message: &wire::FleetNetwork) -> Self {
        let subnet = |subnet: &wire::VpcSubnet| {
            let read = Subnet {
                vpc_id: subnet.vpc_id.clone(),
                cidr: subnet.cidr.parse().ok()?,
                vpc_cidr: subnet.vpc_cidr.parse().ok()?,
                has_default_route: subnet.has_way_out,
                has_balancer: subnet.has_balancer,
            };
            Some((subnet.subnet_id.clone(), read))
        };
        let listener = |listener: &wire::VpcListener| {
            Some(Listener {
                address: listener.address.parse().ok(),
                port: u16::try_from(listener.port).ok()?,
                scope: listener.scope(),
                vpc_id: listener.vpc_id.clone(),
            })
        };
        let task = |task: &wire::VpcTask| {
            let (address, via) = (task.address.parse().ok()?, task.via_block.parse().ok());
            Some(Task { address, subnet_id: task.subnet_id.clone(), via })
        };
        Self {
            subnets: message.vpcs.iter().flat_map(|layout| &layout.subnets).filter_map(subnet).collect(),
            listeners: message
                .vpcs
                .iter()
                .flat_map(|layout| &layout.listeners)
                .filter_map(listener)
                .collect(),
            tasks: message.vpc_tasks.iter().filter_map(task).collect(),
            ipv6: super::ipv6::Layout::from_message(message),
        }
    }

    /// Returns the VPC tasks whose addresses can be routed on this host without conflicting with a reserved address.
    pub(super) fn usable<'a>(&'a self, reserved: &'a Reserved) -> impl Iterator<Item = &'a Task> {
        self.tasks.iter().filter(|task| task.via.is_none() || !reserved.contains(task.address))
    }

    /// Returns the task addresses that need a separate route, keyed by the CIDR block of each task's instance.
    pub(super) fn routes(&self, reserved: &Reserved) -> BTreeMap<Block, Vec<Ipv4Addr>> {
        let mut routes: BTreeMap<Block, Vec<Ipv4Addr>> = BTreeMap::new();
        for (via, address) in self.usable(reserved).filter_map(|task| Some((task.via?, task.address))) {
            routes.entry(via).or_default().push(address);
        }
        routes
    }
}

// === impl Reserved ===

impl Reserved {
    pub(super) fn contains(&self, address: Ipv4Addr) -> bool {
        self.servers.contains(&address)
            || self.peers.contains(&address)
            || self.networks.iter().any(|network| network.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_hides_a_network_a_server_or_a_host() {
        let (via, address) = ("100.64.1.0/24".parse().unwrap(), |third| Ipv4Addr::new(10, 0, third, 5));
        let task = |third| Task { address: address(third), subnet_id: String::new(), via: Some(via) };
        let vpcs = Vpcs { tasks: (0..4).map(task).collect(), ..Vpcs::default() };
        let reserved = Reserved {
            networks: ["10.0.0.0/24".parse().unwrap()].into(),
            servers: [address(1)].into(),
            peers: [address(2)].into(),
        };
        assert_eq!(vpcs.routes(&reserved), [(via, vec![address(3)])].into());
    }
}
