//! Maps Compose's `ports` and `expose` to port mappings, and to the ports that load balancers publish.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::super::manifest::{DesiredService, ExposedPort, Families, Transport, checksum};
use super::{Scope, items, text};

/// The maximum number of published ports per service. It equals the controller's limit on target groups for a service
/// with network aliases.
const MAX_PUBLISHED_PORTS: usize = 250;
/// The range from which a published port is chosen when the file specifies none. It is below Linux's ephemeral ports.
const AUTO_PORT_RANGE: std::ops::Range<u16> = 20_000..32_000;

/// What the `ports` and `expose` of a service become.
#[derive(Default)]
pub(super) struct Ports {
    pub mappings: Vec<ecs::PortMapping>,
    /// The ports of load balancers.
    pub published: Vec<ExposedPort>,
    /// The ports that the agent of each task's host translates.
    pub translated: Vec<ExposedPort>,
}

/// Maps a service's `ports` and `expose`. `others` are the services converted so far.
pub(super) fn map(scope: &mut Scope<'_>, mode: ecs::NetworkMode, others: &[DesiredService]) -> Ports {
    let given = items(&scope.value["ports"]);
    if matches!(mode, ecs::NetworkMode::Host | ecs::NetworkMode::None) {
        if !given.is_empty() {
            scope.note("`ports` has no effect in this network mode");
        }
        return Ports::default();
    }

    // The container ports, each with whether it is UDP.
    let mut mapped = BTreeSet::new();
    let mut published: Vec<ExposedPort> = Vec::new();
    let others: Vec<&ExposedPort> =
        others.iter().flat_map(|other| other.exposed.iter().chain(&other.host_ports)).collect();
    let mut on_host = BTreeSet::new();

    // Stop as soon as there are too many published ports, because each search for a free port scans all the others.
    for entry in given {
        if published.len() > MAX_PUBLISHED_PORTS {
            break;
        }
        scope.check_keys(
            "ports.",
            entry,
            &["target", "published", "protocol", "host_ip", "app_protocol", "name", "mode"],
            &[],
        );

        let is_free = |at: u16| !others.iter().copied().chain(&published).any(|other| other.at == at);
        let port = match port(scope, entry, is_free) {
            Ok(port) => port,
            Err(error) => {
                scope.error(error);
                continue;
            }
        };

        if others.iter().any(|other| collides(other, &port)) {
            scope.error(format!("port {} is also published by another service", port.at));
            continue;
        }
        if mode == ecs::NetworkMode::Bridge && !port.host_addresses.is_empty() {
            scope.error("a host address in `ports` needs agents that run as root and have nftables");
            continue;
        }

        mapped.insert((port.port, port.transport == Transport::Udp));
        if entry["mode"] == "host" {
            on_host.insert(port.at);
        }
        if let Err(error) = merge(&mut published, port) {
            scope.error(error);
        }
    }
    if published.len() > MAX_PUBLISHED_PORTS {
        scope.error(format!(
            "more than {MAX_PUBLISHED_PORTS} published ports are not supported: use `network_mode: host`"
        ));
    }

    // Map `expose` only in `awsvpc` mode. Every port is reachable from the service's networks anyway, and in bridge
    // mode a mapping would also open it to the outside.
    if mode == ecs::NetworkMode::Awsvpc {
        for entry in items(&scope.value["expose"]).iter().map(text) {
            let (port, protocol) = entry.split_once('/').unwrap_or((&entry, "tcp"));
            if let Ok(port) = number(port) {
                mapped.insert((port, protocol == "udp"));
            }
        }
    }
    let mapping = |(port, is_udp): (u16, bool)| ecs::PortMapping {
        container_port: Some(port.into()),
        protocol: is_udp.then(|| ecs::TransportProtocol::Udp.into()),
        name: Some(format!("{}-{port}", if is_udp { "udp" } else { "port" })),
        ..Default::default()
    };
    let (translated, published) = published
        .into_iter()
        .partition(|port| on_host.contains(&port.at) && super::host_ports::can_translate(scope, mode, port));
    Ports { mappings: mapped.into_iter().map(mapping).collect(), published, translated }
}

fn number(text: &str) -> Result<u16, String> {
    text.parse()
        .ok()
        .filter(|port| *port > 0)
        .ok_or_else(|| format!("{text:?} is not a port from 1 to 65535"))
}

fn port(scope: &mut Scope<'_>, given: &Value, is_free: impl Fn(u16) -> bool) -> Result<ExposedPort, String> {
    let port = number(&text(&given["target"]))?;
    let transport = match text(&given["protocol"]).to_lowercase().as_str() {
        "" | "tcp" => Transport::Tcp,
        "udp" => Transport::Udp,
        other => return Err(format!("the protocol {other} in `ports` is not supported")),
    };

    let published = text(&given["published"]);
    let (first, last) = match published.split_once('-').unwrap_or((&published, &published)) {
        ("" | "0", _) => {
            // The search starts at a port that depends only on the service, so that each apply finds the same one.
            let sum = checksum(&format!("{}/{}/{port}", scope.target.prefix, scope.key));
            let hash = u16::from_str_radix(&sum[..4], 16).unwrap_or(0);
            let offset = hash % (AUTO_PORT_RANGE.end - AUTO_PORT_RANGE.start);
            (AUTO_PORT_RANGE.start + offset, u16::MAX)
        }
        (first, last) => (number(first)?, number(last)?),
    };

    let host = text(&given["host_ip"]);
    let (host_addresses, families) = match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        _ if host.is_empty() => (Vec::new(), Families::Unspecified),
        Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => (Vec::new(), Families::Ipv4),
        Ok(IpAddr::V4(address)) => (vec![address.to_string()], Families::Ipv4),
        Ok(address) if address.is_unspecified() => (Vec::new(), Families::Both),
        Ok(address) if address.is_loopback() => {
            scope.note("ports on ::1 are published on 127.0.0.1 too");
            (vec![Ipv4Addr::LOCALHOST.to_string(), address.to_string()], Families::Both)
        }
        Ok(address) => (vec![address.to_string()], Families::Both),
        Err(_) => return Err(format!("the host address {host} in `ports` is not an IP address")),
    };

    let at = (first..=last).find(|at| is_free(*at)).unwrap_or(first);
    let is_plain = given["app_protocol"] != "http" || transport == Transport::Udp;
    Ok(ExposedPort { port, at, health_path: String::new(), is_plain, transport, host_addresses, families })
}

/// A port without host addresses listens on all of them.
fn collides(first: &ExposedPort, second: &ExposedPort) -> bool {
    let shares_address = first.host_addresses.is_empty()
        || second.host_addresses.is_empty()
        || first.host_addresses.iter().any(|address| second.host_addresses.contains(address));
    first.at == second.at && shares_address
}

/// Adds a published port, merging it with an existing entry for the same port: one listener serves all protocols and
/// addresses.
fn merge(published: &mut Vec<ExposedPort>, new: ExposedPort) -> Result<(), String> {
    let Some(known) = published.iter_mut().find(|known| known.at == new.at) else {
        published.push(new);
        return Ok(());
    };
    if known.port != new.port
        || (known.transport != new.transport && known.host_addresses != new.host_addresses)
    {
        return Err(format!(
            "publishing port {} twice with different container ports or host addresses is not supported",
            new.at
        ));
    }

    // One load balancer serves both entries, and must not open IPv6 wider than either asks for.
    known.families = match (known.host_addresses.is_empty(), new.host_addresses.is_empty()) {
        _ if known.transport != new.transport && known.transport != Transport::Both => {
            known.families.min(new.families)
        }
        (true, false) => known.families,
        (false, true) => new.families,
        _ => known.families.max(new.families),
    };

    if known.transport != new.transport {
        known.transport = Transport::Both;
        known.is_plain = true;
    } else if known.host_addresses.is_empty() || new.host_addresses.is_empty() {
        known.host_addresses.clear();
    } else {
        known.host_addresses.extend(new.host_addresses);
        known.host_addresses.sort();
        known.host_addresses.dedup();
    }
    Ok(())
}
