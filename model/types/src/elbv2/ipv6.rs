//! The IP address types of load balancers and target groups.

use core::net::Ipv6Addr;

use super::{LoadBalancer, TargetGroup};

/// The feature level that adds IPv6 to load balancing.
pub const LEVEL: u32 = 23;

pub const IPV4: &str = "ipv4";
pub const IPV6: &str = "ipv6";
pub const DUALSTACK: &str = "dualstack";
pub const WITHOUT_PUBLIC_IPV4: &str = "dualstack-without-public-ipv4";

// === impl LoadBalancer ===

impl LoadBalancer {
    /// Returns whether the IP address type includes IPv6.
    pub fn is_dualstack(&self) -> bool {
        [DUALSTACK, WITHOUT_PUBLIC_IPV4].contains(&self.spec.ip_address_type())
    }

    /// Returns the IPv6 addresses that the load balancer listens on. `::` stands for all addresses of the hosts.
    pub fn ipv6_listen_addresses(&self) -> Vec<Ipv6Addr> {
        if !self.is_dualstack() {
            Vec::new()
        } else if self.address.is_some() {
            self.address_v6.into_iter().collect()
        } else if self.spec.host_addresses.is_empty() {
            vec![Ipv6Addr::UNSPECIFIED]
        } else {
            self.spec.host_addresses.iter().filter_map(|text| text.parse().ok()).collect()
        }
    }
}

// === impl TargetGroup ===

impl TargetGroup {
    /// Returns whether proxies connect to the targets over IPv6.
    pub fn is_ipv6(&self) -> bool {
        self.spec.ip_address_type() == IPV6
    }
}
