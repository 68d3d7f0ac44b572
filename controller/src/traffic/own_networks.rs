//! Lists the public addresses of a region's hosts and tasks, so that internal listeners can tell them from the internet.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_state::ingress::view::public_addresses;
use berth_state::state::State;
use berth_types::ec2::network::{Block, is_private};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::elbv2::LoadBalancer;
use berth_types::elbv2::attribute::DENY_PUBLIC_IPV6;

/// Returns CIDR blocks. Without an internal listener there are none, so that a new host does not wake every proxy.
pub(super) fn list(region: &State) -> Vec<String> {
    if !region.elb().balancers().any(has_internal_listeners) {
        return Vec::new();
    }

    let public = |block: Block| (!is_private(block)).then(|| block.to_string());
    let mut blocks = BTreeSet::new();
    for host in region.instances().filter(|host| host.status != InstanceStatus::Inactive) {
        let registered =
            host.address.into_iter().chain(host.network.map(|network| network.address)).map(IpAddr::V4);
        blocks.extend(registered.chain(public_addresses(region, host)).filter_map(|address| match address {
            IpAddr::V4(address) => public(Block::containing(address, 32)),
            IpAddr::V6(address) => Some(format!("{address}/128")),
        }));
        if let Some(network) = host.network
            && let Some(block) = public(network.block)
        {
            blocks.insert(block);
        }
    }
    blocks.into_iter().collect()
}

fn has_internal_listeners(balancer: &LoadBalancer) -> bool {
    balancer.spec.scheme() == "internal"
        || balancer.spec.ip_address_type() == "dualstack-without-public-ipv4"
        || (balancer.is_dualstack() && balancer.attributes().flag(DENY_PUBLIC_IPV6))
}
