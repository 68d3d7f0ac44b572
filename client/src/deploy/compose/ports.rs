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

/// Maps a service's `ports` and `expose` to port mappings, ports of load balancers and translated host ports. `others`
/// are the services converted so far.
pub(super) fn map(
    scope: &mut Scope<'_>,
    mode: ecs::NetworkMode,
    others: &[DesiredService],
) -> (Vec<ecs::PortMapping>, Vec<ExposedPort>, Vec<ExposedPort>) {
    let given = items(&scope.value["ports"]);
    if matches!(mode, ecs::NetworkMode::Host | ecs::NetworkMode::None) {
        if !given.is_empty() {
            scope.note("`ports` has no effect in this network mode");
        }
        return Default::default();
    }
    let (mut mapped, mut published) = (BTreeSet::new(), Vec::<ExposedPort>::new());
    let others: Vec<&ExposedPort> =
        others.iter().flat_map(|other| other.exposed.iter().chain(&other.host_ports)).collect();
    let mut on_host = BTreeSet::new();
    // Stop as soon as there are too many published ports, because each search for a free port scans all the others.
    for one in given {
        if published.len() > MAX_PUBLISHED_PORTS {
            break;
        }
        scope.check_keys(
            "ports.",
            one,
            &["target", "published", "protocol", "host_ip", "app_protocol", "name", "mode"],
            &[],
        );
        let is_free = |at: u16| !others.iter().copied().chain(&published).any(|other| other.at == at);
        let parsed = port(scope, one, is_free);
        let added = parsed.and_then(|port| {
            if others.iter().copied().any(|other| collides(other, &port)) {
                return Err(format!("port {} is also published by another service", port.at));
            }
            if mode == ecs::NetworkMode::Bridge && !port.host_addresses.is_empty() {
                return Err(
                    "a host address in `ports` needs agents that run as root and have nftables".to_owned()
                );
            }
            mapped.insert((port.port, port.transport == Transport::Udp));
            on_host.extend((one["mode"] == "host").then_some(port.at));
            merge(&mut published, port)
        });
        added.unwrap_or_else(|error| scope.error(error));
    }
    if published.len() > MAX_PUBLISHED_PORTS {
        scope.error(format!(
            "more than {MAX_PUBLISHED_PORTS} published ports are not supported: use `network_mode: host`"
        ));
    }
    // Map `expose` only in `awsvpc` mode. Every port is reachable from the service's networks anyway, and in bridge
    // mode a mapping would also open it to the outside.
    for one in items(&scope.value["expose"]).iter().filter(|_| mode == ecs::NetworkMode::Awsvpc).map(text) {
        let (port, protocol) = one.split_once('/').unwrap_or((&one, "tcp"));
        mapped.extend(number(port).ok().map(|port| (port, protocol == "udp")));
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
    (mapped.into_iter().map(mapping).collect(), published, translated)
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
            let sum = checksum(&format!("{}/{}/{port}", scope.target.prefix, scope.key));
            (
                AUTO_PORT_RANGE.start
                    + u16::from_str_radix(&sum[..4], 16).unwrap_or(0)
                        % (AUTO_PORT_RANGE.end - AUTO_PORT_RANGE.start),
                u16::MAX,
            )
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

fn collides(one: &ExposedPort, other: &ExposedPort) -> bool {
    let (ours, theirs) = (&one.host_addresses, &other.host_addresses);
    one.at == other.at && (ours.is_empty() || theirs.is_empty() || ours.iter().any(|it| theirs.contains(it)))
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
        (known.transport, known.is_plain) = (Transport::Both, true);
    } else if known.host_addresses.is_empty() || new.host_addresses.is_empty() {
        known.host_addresses.clear();
    } else {
        known.host_addresses.extend(new.host_addresses);
        known.host_addresses.sort();
        known.host_addresses.dedup();
    }
    Ok(())
}
