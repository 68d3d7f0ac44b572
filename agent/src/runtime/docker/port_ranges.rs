//! Allocates contiguous free host ports for the port ranges of containers.
//!
//! A range is chosen when its container is created. It is written into the container's labels, which are its only
//! durable record. Docker binds the ports only when the container starts. Until then the range is reserved in memory,
//! so that containers created concurrently get different ranges. If another process takes one of the ports first, the
//! start fails with [`Error::PortTaken`], and the container is recreated with other ports.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv6Addr, TcpListener, UdpSocket};
use std::sync::Arc;

use berth_proto::AwsName;
use berth_proto::ecs::v1 as ecs;
use berth_types::core::port_range::PortRange;
use berth_types::ecs::resource::Requirements;
use parking_lot::Mutex;

use crate::runtime::{ContainerSpec, Error};

/// The file that holds the kernel's range of dynamic (ephemeral) ports.
const DYNAMIC_PORTS: &str = "/proc/sys/net/ipv4/ip_local_port_range";
/// The dynamic port range that ECS and Docker assume if the kernel's cannot be read.
const FALLBACK: (u16, u16) = (49_153, 65_535);

/// A container port range and the host port range of the same length that maps to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PublishedRange {
    pub(super) container: PortRange,
    pub(super) host: PortRange,
    pub(super) udp: bool,
}

/// The allocator of host port ranges. It tracks reservations and where the next search starts.
#[derive(Default)]
pub(super) struct RangeAllocator {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The reserved ranges, by container id, or by container name until the container has an id.
    reserved: BTreeMap<String, Vec<PublishedRange>>,
    /// The port after the last chosen range. Searching from here avoids reusing ports that were just released.
    next: u16,
}

/// A reservation of host port ranges for a container that is being created. Dropping it releases the ranges.
pub(super) struct RangeReservation {
    ranges: Arc<RangeAllocator>,
    key: String,
    pub(super) published: Vec<PublishedRange>,
}

/// The constraints on which host ports may be chosen.
pub(super) struct PortConstraints<'a> {
    /// The first and last port of the host's dynamic port range.
    pub(super) dynamic: (u16, u16),
    /// The ports that are in use or reserved elsewhere.
    pub(super) taken: &'a Requirements,
    /// Returns whether a host port is free, meaning that no process listens on it. The arguments are whether the
    /// protocol is UDP, and the port.
    pub(super) is_free: &'a dyn Fn(bool, u16) -> bool,
}

/// Returns whether a container needs host port ranges: it uses bridge mode and maps a port range.
pub(super) fn are_needed(container_spec: &ContainerSpec) -> bool {
    container_spec.network_mode == ecs::NetworkMode::Bridge && wanted(container_spec).next().is_some()
}

/// Returns the first and last port of the host's dynamic (ephemeral) port range.
pub(super) fn dynamic() -> (u16, u16) {
    let text = std::fs::read_to_string(DYNAMIC_PORTS).unwrap_or_default();
    let mut ports = text.split_whitespace().map(str::parse);
    match (ports.next(), ports.next()) {
        (Some(Ok(first)), Some(Ok(last))) if 0 < first && first < last => (first, last),
        _ => FALLBACK,
    }
}

/// Returns whether the port can be bound on all addresses of this host.
pub(super) fn is_free(udp: bool, port: u16) -> bool {
    // A socket on the IPv6 wildcard address covers IPv4 too.
    let address = (Ipv6Addr::UNSPECIFIED, port);
    let bound = if udp { UdpSocket::bind(address).map(drop) } else { TcpListener::bind(address).map(drop) };
    let bound = match bound {
        Err(error) if error.kind() != ErrorKind::AddrInUse => {
            // Fall back to IPv4 on a host without IPv6.
            let address = ("0.0.0.0", port);
            if udp { UdpSocket::bind(address).map(drop) } else { TcpListener::bind(address).map(drop) }
        }
        bound => bound,
    };
    bound.is_ok()
}

fn wanted(container_spec: &ContainerSpec) -> impl Iterator<Item = (PortRange, bool)> + '_ {
    container_spec.definition.port_mappings.iter().filter_map(|mapping| {
        let range = mapping.container_port_range.as_deref()?.parse().ok()?;
        Some((range, mapping.protocol() == ecs::TransportProtocol::Udp))
    })
}

// === impl RangeAllocator ===

impl RangeAllocator {
    /// Chooses and reserves a host port range for each of the container's port ranges.
    pub(super) fn choose(
        self: &Arc<Self>,
        container_spec: &ContainerSpec,
        port_constraints: &PortConstraints<'_>,
    ) -> Result<RangeReservation, Error> {
        let mut state = self.state.lock();
        // Release any ports that are still reserved by an abandoned attempt to create this container.
        state.reserved.remove(&container_spec.name);
        let mut published = Vec::new();
        for (container, udp) in wanted(container_spec) {
            let Some(host) = state.find(container, udp, port_constraints, &published) else {
                return Err(Error::Rejected(unavailable(container, udp, port_constraints.dynamic)));
            };
            state.next = host.first().saturating_add(host.extra_ports()).saturating_add(1);
            published.push(PublishedRange { container, host, udp });
        }
        state.reserved.insert(container_spec.name.clone(), published.clone());
        Ok(RangeReservation { ranges: self.clone(), key: container_spec.name.clone(), published })
    }

    /// Releases a container's reservation, once Docker has bound the ports or they are not needed.
    pub(super) fn release(&self, runtime_id: &str) {
        self.state.lock().reserved.remove(runtime_id);
    }
}

fn unavailable(inside: PortRange, udp: bool, (first, last): (u16, u16)) -> String {
    let protocol = if udp { "udp" } else { "tcp" };
    let ports = inside.ports().len();
    format!(
        "{ports} contiguous host ports unavailable for protocol {protocol}, dynamic port range {first}-{last}"
    )
}

// === impl State ===

impl State {
    fn find(
        &self,
        inside: PortRange,
        udp: bool,
        port_constraints: &PortConstraints<'_>,
        published: &[PublishedRange],
    ) -> Option<PortRange> {
        let (first, last) = port_constraints.dynamic;
        let taken = if udp { &port_constraints.taken.udp_ports } else { &port_constraints.taken.tcp_ports };
        let promised = |port: u16| {
            let others = self.reserved.values().flatten().chain(published);
            others.filter(|other| other.udp == udp).any(|other| other.host.ports().contains(&port))
        };
        let is_free =
            |port: u16| !taken.contains(port) && !promised(port) && (port_constraints.is_free)(udp, port);
        let start = if (first..=last).contains(&self.next) { self.next } else { first };
        find_contiguous((start, last), inside.extra_ports(), is_free)
            .or_else(|| find_contiguous((first, last), inside.extra_ports(), is_free))
    }
}

/// Returns the first range of `further + 1` consecutive free ports between `first` and `last`.
fn find_contiguous(
    (first, last): (u16, u16),
    further: u16,
    is_free: impl Fn(u16) -> bool,
) -> Option<PortRange> {
    let mut start = first;
    loop {
        let range = PortRange::new(start, further).filter(|range| range.ports().last() <= Some(last))?;
        match range.ports().find(|port| !is_free(*port)) {
            None => return Some(range),
            Some(busy) => start = busy.checked_add(1)?,
        }
    }
}

// === impl RangeReservation ===

impl RangeReservation {
    /// Transfers the reservation to the created container, which holds it until it starts or is removed.
    pub(super) fn transfer_to(mut self, runtime_id: &str) {
        let mut state = self.ranges.state.lock();
        if let Some(published) = state.reserved.remove(&self.key) {
            state.reserved.insert(runtime_id.to_owned(), published);
        }
        drop(state);
        // Clear the key of the port reservation, so that `drop` does not release any ports.
        self.key = String::new();
    }
}

impl Drop for RangeReservation {
    fn drop(&mut self) {
        self.ranges.release(&self.key);
    }
}

// === impl PublishedRange ===

impl PublishedRange {
    /// Formats ranges as a comma-separated label value, with entries such as `8000-8010:49200-49210/tcp`.
    pub(super) fn to_label(ranges: &[Self]) -> String {
        let text = |range: &Self| {
            format!("{}:{}/{}", range.container, range.host, if range.udp { "udp" } else { "tcp" })
        };
        ranges.iter().map(text).collect::<Vec<_>>().join(",")
    }

    /// Parses the ranges in a label value, and skips invalid entries.
    pub(super) fn from_label(text: &str) -> Vec<Self> {
        let parse = |text: &str| {
            let (ports, protocol) = text.split_once('/')?;
            let (container, host) = ports.split_once(':')?;
            let (container, host): (PortRange, PortRange) = (container.parse().ok()?, host.parse().ok()?);
            (container.extra_ports() == host.extra_ports()).then_some(Self {
                container,
                host,
                udp: protocol == "udp",
            })
        };
        text.split(',').filter_map(parse).collect()
    }

    /// Returns the (container port, host port) pairs of the range.
    pub(super) fn pairs(self) -> impl Iterator<Item = (u16, u16)> {
        self.container.ports().zip(self.host.ports())
    }

    pub(super) fn protocol(self) -> ecs::TransportProtocol {
        if self.udp { ecs::TransportProtocol::Udp } else { ecs::TransportProtocol::Tcp }
    }

    /// Returns the ECS network binding of this range when it is published on `bind_ip`.
    pub(super) fn binding(self, bind_ip: String) -> ecs::NetworkBinding {
        ecs::NetworkBinding {
            bind_ip: Some(bind_ip),
            protocol: Some(self.protocol().into()),
            container_port_range: Some(self.container.to_string()),
            host_port_range: Some(self.host.to_string()),
            ..Default::default()
        }
    }

    /// Returns Docker's key for a container port, such as `80/tcp`.
    pub(super) fn key(self, port: u16) -> String {
        format!("{port}/{}", self.protocol().aws_name())
    }
}

#[cfg(test)]
mod tests;
