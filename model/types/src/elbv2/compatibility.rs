//! Reduces the routing table for proxies that support an older version of the table format (an older table level) than
//! the controllers do.

use std::collections::BTreeSet;

use berth_proto::traffic::v1 as wire;

/// The routing table format version that adds listener rules. An older proxy gets only the listeners that it can serve
/// correctly without rules.
const WITH_RULES: u32 = 1;
/// The routing table format version that adds UDP listeners.
const WITH_UDP: u32 = 2;
/// The routing table format version that adds TLS to targets, and listeners that are bound to a specific address.
const WITH_ADDRESSES: u32 = 3;

/// The routing table format version that adds JWT validation to rules.
const WITH_JWT: u32 = 4;

/// The routing table format version that adds listeners for Service Connect names.
const WITH_SERVICE_CONNECT: u32 = 5;

/// The routing table format version that adds mTLS tunnels, which reach a target through the proxy on its host.
const WITH_TUNNELS: u32 = 6;

/// The routing table format version from which a proxy receives incremental updates instead of whole tables.
pub const WITH_UPDATES: u32 = 7;

/// Returns the routing table for a proxy that supports the format version `level`, without the parts that the proxy
/// would serve incorrectly. If the proxy may not receive private keys (`has_keys` is false), certificates and
/// everything that needs them are removed too.
pub fn downgrade_table(mut table: wire::Table, level: u32, has_keys: bool) -> wire::Table {
    if !has_keys {
        table.certificates.clear();
        table.listeners.retain(|listener| listener.tls.is_none());
    }
    if level < WITH_TUNNELS || !has_keys {
        let is_passed = |group: &wire::TargetGroup| group.is_judged_by_answers && group.is_secure;
        let passed = table.target_groups.extract_if(.., |group| is_passed(group));
        let passed: BTreeSet<String> = passed.map(|group| group.arn).collect();
        table.listeners.retain(|listener| {
            !listener.is_passage && !forwarded_groups(listener).any(|group| passed.contains(group))
        });
    }
    if level < WITH_SERVICE_CONNECT {
        table.listeners.retain(|listener| !listener.is_of_names);
        table.target_groups.retain(|group| !group.is_judged_by_answers);
    }
    if level < WITH_JWT {
        table.listeners.retain(|listener| listener.rules.iter().all(|rule| rule.token.is_none()));
    }
    if level < WITH_ADDRESSES {
        let is_checked =
            |group: &wire::TargetGroup| group.health_check.as_ref().is_some_and(|it| it.is_secure);
        let secure = table.target_groups.iter().filter(|group| group.is_secure || is_checked(group));
        let secure: BTreeSet<&str> = secure.map(|group| group.arn.as_str()).collect();
        table.listeners.retain(|listener| {
            let is_plain = forwarded_groups(listener).all(|group| !secure.contains(group));
            is_plain && listener.address.is_empty()
        });
    }
    if level < WITH_UDP {
        table.listeners.retain(|listener| !listener.is_datagram);
    }
    if level < WITH_RULES {
        table.listeners.retain(|listener| {
            let is_open = !listener.is_restricted && !listener.is_internal;
            let is_http = listener.tls.is_none() && listener.stream_idle_timeout_s == 0;
            is_open && is_http && listener.rules.len() == 1 && !listener.shares.is_empty()
        });
    }
    table
}

/// Returns the ARNs of the target groups that a listener forwards to.
fn forwarded_groups(listener: &wire::Listener) -> impl Iterator<Item = &str> {
    let forwards = listener.rules.iter().filter_map(|rule| match &rule.action {
        Some(wire::rule::Action::Forward(forward)) => Some(&forward.shares),
        _ => None,
    });
    forwards.chain([&listener.shares]).flatten().map(|share| share.target_group.as_str())
}
