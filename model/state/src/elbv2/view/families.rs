//! Places a rendered listener on the addresses of its load balancer.
//!
//! Each family gets listeners of its own, with its own allowed sources. A proxy that predates IPv6 skips those with an
//! IPv6 address, so it fails closed.

use core::net::{Ipv4Addr, Ipv6Addr};

use berth_proto::traffic::v1 as wire;
use berth_types::elbv2::attribute::DENY_PUBLIC_IPV6;
use berth_types::elbv2::ipv6::{IPV4, IPV6, WITHOUT_PUBLIC_IPV4};
use berth_types::elbv2::{Listener, LoadBalancer};

pub(super) fn on_ipv4(balancer: &LoadBalancer, mut listener: wire::Listener) -> Vec<wire::Listener> {
    listener.is_internal |= balancer.spec.ip_address_type() == WITHOUT_PUBLIC_IPV4;
    if balancer.address.is_some() || balancer.spec.host_addresses.is_empty() {
        return vec![listener];
    }
    let bound = |address: &String| wire::Listener {
        address: address.clone(),
        is_host_address: true,
        ..listener.clone()
    };
    balancer.spec.host_addresses.iter().filter(|it| it.parse::<Ipv4Addr>().is_ok()).map(bound).collect()
}

/// `sources` returns the IPv6 blocks that may connect, or `None` if all may.
pub(super) fn on_ipv6(
    balancer: &LoadBalancer,
    listener: &wire::Listener,
    sources: impl FnOnce() -> Option<Vec<String>>,
) -> Vec<wire::Listener> {
    if !balancer.is_dualstack() {
        return Vec::new();
    }
    let sources = sources();
    // A client falls back to IPv4 if the port is closed, but not if a proxy accepts and then drops it.
    if sources.as_ref().is_some_and(Vec::is_empty) {
        return Vec::new();
    }
    let bound = |address: Ipv6Addr| wire::Listener {
        address: address.to_string(),
        is_host_address: balancer.address.is_none(),
        is_internal: listener.is_internal || balancer.attributes().flag(DENY_PUBLIC_IPV6),
        is_restricted: sources.is_some(),
        sources: sources.clone().unwrap_or_default(),
        ..listener.clone()
    };
    balancer.ipv6_listen_addresses().into_iter().map(bound).collect()
}

/// Reduces the rules of a Network Load Balancer's listener to the one that applies. They test only the client's
/// family, which is that of the listener.
pub(super) fn with_rule_of_family(stored: &Listener, mut listener: wire::Listener) -> wire::Listener {
    let family = if listener.address.contains(':') { IPV6 } else { IPV4 };
    let first = stored.rules.iter().find(|(_, rule)| {
        let mut sources = rule.spec.conditions.iter().filter_map(|it| it.source_ip_config.as_ref());
        sources.any(|it| it.ip_address_type() == family)
    });
    let priority = first.map_or(0, |(priority, _)| *priority);
    listener.rules.retain(|rule| rule.priority == priority);
    for rule in &mut listener.rules {
        rule.conditions.clear();
    }
    listener
}
