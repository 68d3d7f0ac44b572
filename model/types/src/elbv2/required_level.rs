//! The feature level that each load balancing command requires.

use super::attribute::{ACCESS_LOGS, TLS_HEADERS};
use super::{Command, LoadBalancer, TargetGroup, health, ipv6, log, login, trust_store};

// === impl Command ===

impl Command {
    /// Returns the feature level that the command requires. See `berth_state::level`.
    pub fn level(&self) -> u32 {
        match self {
            Self::PutBalancer(balancer) if needs_level_23(balancer) => ipv6::LEVEL,
            Self::CreateGroup(group) | Self::PutGroup(group)
                if group.is_ipv6() || expects_server_errors(group) =>
            {
                ipv6::LEVEL
            }
            Self::NoteHealth(notes) if notes.iter().any(|note| !note.verdicts_v6.is_empty()) => ipv6::LEVEL,
            Self::PutTrustStore(_) | Self::DeleteTrustStore(_) => trust_store::LEVEL,
            Self::PutBalancer(balancer) if balancer.has_mutual_tls() => trust_store::LEVEL,
            Self::CreateLoginKey(_) => login::LEVEL,
            Self::PutBalancer(balancer) if balancer.logins().next().is_some() => login::LEVEL,
            Self::NoteHealth(_) => health::LEVEL,
            Self::PutBalancer(balancer) if balancer.has_fields_of_level_16() => 16,
            Self::PutBalancer(balancer) if !balancer.spec.host_addresses.is_empty() => 12,
            Self::PutBalancer(balancer) if balancer.jwks_endpoints().next().is_some() => 6,
            Self::HoldAddresses(_) => 5,
            Self::PutBalancer(balancer)
                if balancer.address.is_some() || balancer.settings.attributes.contains_key(ACCESS_LOGS) =>
            {
                5
            }
            Self::CreateGroup(group) | Self::PutGroup(group) if group.is_secure() => 5,
            Self::PutBalancer(balancer) if balancer.needs_level_4() => 4,
            Self::CreateGroup(group) if group.needs_level_4() => 4,
            Self::PutGroup(_) => 4,
            Self::PutBalancer(_) | Self::CreateGroup(_) | Self::DeleteBalancer(_) | Self::DeleteGroup(_) => 3,
        }
    }
}

fn needs_level_23(balancer: &LoadBalancer) -> bool {
    let attributes = balancer.attributes();
    balancer.is_dualstack()
        || balancer.capacity_units.is_some()
        || balancer.spec.enable_prefix_for_ipv6_source_nat.is_some()
        || attributes.flag(TLS_HEADERS)
        || attributes.flag(log::CONNECTIONS.enabled)
        || (balancer.is_network() && attributes.flag(ACCESS_LOGS))
}

/// Returns whether a health check accepts a 5xx status. An older controller would then accept no status at all.
fn expects_server_errors(group: &TargetGroup) -> bool {
    group
        .spec
        .matcher
        .iter()
        .flat_map(|it| it.http_code().split([',', '-']))
        .any(|code| code.starts_with('5'))
}
