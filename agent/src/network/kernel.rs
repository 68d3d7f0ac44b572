//! Reads and changes the kernel's links, routes and neighbour tables over netlink.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use berth_model::ec2::network::{Block, PublicKey, mac_address_for};
use berth_process::shutdown::{OnError, Shutdown};
use futures::TryStreamExt as _;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::AddressAttribute;
use rtnetlink::packet_route::link::{InfoData, InfoVeth, LinkAttribute, LinkFlags};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteScope};
use rtnetlink::{Handle, LinkUnspec, LinkVeth, LinkVxlan, LinkWireguard, RouteMessageBuilder};
use rustix::io::Errno;

use super::firewall::Firewall;
use super::link::{HOST_MAC, OVERLAY, TUNNEL, TaskLink, is_ours};
use super::plan::{Forwarding, Link, Neighbour, Observed, Route, Step, Subnet};
use super::{task_interface, tunnel};

/// The route protocol number that marks Berth's routes. No routing daemon uses it.
pub(super) const PROTOCOL: RouteProtocol = RouteProtocol::Other(190);
/// The name of the interface inside a task's network namespace.
pub(crate) const TASK_INTERFACE: &str = "eth0";

/// The overlay's VXLAN network identifier (VNI).
const OVERLAY_ID: u32 = 0xbe;
/// The UDP port of the VXLAN overlay. Source: RFC 7348.
pub(crate) const OVERLAY_PORT: u16 = 4789;
/// The size of the outer Ethernet, IP, UDP and VXLAN headers. Source: RFC 7348.
const OVERLAY_HEADERS: u32 = 50;
/// The default MTU, which is also the maximum. Other hosts may not support an MTU above it, even if this host does.
const ETHERNET_MTU: u32 = 1_500;
/// The lower bound for the underlying MTU, which is the minimum that IPv6 requires.
const MIN_MTU: u32 = 1_280;

/// Returns the MTU of the links to other hosts. Some clouds use less than Ethernet's 1,500 bytes.
fn underlying_mtu() -> u32 {
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    min_mtu(&routes, |link| {
        let text = std::fs::read_to_string(format!("/sys/class/net/{link}/mtu")).ok()?;
        text.trim().parse().ok()
    })
}

fn min_mtu(routes: &str, mtu: impl Fn(&str) -> Option<u32>) -> u32 {
    default_links(routes).filter_map(mtu).min().unwrap_or(ETHERNET_MTU).clamp(MIN_MTU, ETHERNET_MTU)
}

/// Returns the links that have a default route, from the text of `/proc/net/route`.
fn default_links(routes: &str) -> impl Iterator<Item = &str> {
    routes.lines().skip(1).filter_map(|line| {
        let mut columns = line.split_whitespace();
        let (link, destination) = (columns.next()?, columns.next()?);
        (destination == "00000000").then_some(link)
    })
}

/// The netlink connection, firewall state and WireGuard keys with which the agent configures the kernel.
pub(super) struct Kernel {
    handle: Handle,
    pub(super) firewall: Firewall,
    /// This host's WireGuard key pair, if it can use WireGuard.
    identity: Option<tunnel::Identity>,
}

// === impl Kernel ===

impl Kernel {
    pub(super) fn connect(shutdown: &Shutdown) -> std::io::Result<Self> {
        let (connection, handle, _unasked) = rtnetlink::new_connection()?;
        let token = shutdown.token().clone();
        shutdown.spawn("netlink", OnError::Log, async move {
            token.run_until_cancelled(connection).await;
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(Self { handle, firewall: Firewall::default(), identity: None })
    }

    /// Loads or creates this host's WireGuard key, and returns the public key. If the host cannot use WireGuard, the
    /// error says what is missing.
    pub(super) async fn load_identity(&mut self, dir: &Path) -> Result<PublicKey, String> {
        let identity = tunnel::Identity::open(dir).await?;
        self.check_tunnels().await?;
        let public_key = identity.public_key;
        self.identity = Some(identity);
        Ok(public_key)
    }

    async fn check_tunnels(&self) -> Result<(), String> {
        // The link already exists if a previous agent process left it for tasks that are still running.
        if self.index(TUNNEL).await.is_ok() {
            return Ok(());
        }
        if self.handle.link().add(LinkWireguard::new(TUNNEL).build()).execute().await.is_err() {
            return tunnel::check_program().await;
        }
        let index = self.index(TUNNEL).await.map_err(|error| error.to_string())?;
        self.handle.link().del(index).execute().await.map_err(|error| error.to_string())
    }

    /// Reads Berth's links, routes, neighbours and tunnels from the kernel, along with the host's own networks.
    pub(super) async fn observe(&self) -> Result<Observed, String> {
        let read = |what: &'static str| move |error: rtnetlink::Error| format!("read {what}: {error}");
        let mut observed = Observed::default();
        let names = self.links(&mut observed).await.map_err(read("links"))?;
        let name = |index: u32| names.iter().find(|(known, _)| *known == index).map(|(_, name)| name.clone());
        let mut addresses = self.handle.address().get().execute();
        while let Some(message) = addresses.try_next().await.map_err(read("addresses"))? {
            let own = message.attributes.iter().find_map(|attribute| match attribute {
                AddressAttribute::Local(IpAddr::V4(own)) => Some(*own),
                _ => None,
            });
            let (Some(own), Some(link)) = (own, name(message.header.index)) else { continue };
            match observed.links.get_mut(&link) {
                Some(ours) => ours.address = ours.address.or(Some(own)),
                None => {
                    let block = Block::containing(own, message.header.prefix_len);
                    observed.subnets.push(Subnet { block, own, link });
                }
            }
        }
        let all = RouteMessageBuilder::<Ipv4Addr>::new().build();
        let mut routes = self.handle.route().get(all).execute();
        while let Some(message) = routes.try_next().await.map_err(read("routes"))? {
            observed.routes.extend(route(&message, &name));
            observed.foreign.extend(foreign_route(&message));
        }
        for family in [AddressFamily::Inet, AddressFamily::Bridge] {
            let mut neighbours = self.handle.neighbours().get().set_address_family(family).execute();
            while let Some(message) = neighbours.try_next().await.map_err(read("neighbours"))? {
                note_neighbour(&mut observed, &message, &name);
            }
        }
        if observed.links.contains_key(TUNNEL) {
            observed.tunnels = tunnel::observe().await;
        }
        Ok(observed)
    }

    /// Records Berth's network interfaces in `observed`, and returns the index and name of every interface.
    async fn links(&self, observed: &mut Observed) -> Result<Vec<(u32, String)>, rtnetlink::Error> {
        let mut names = Vec::new();
        let mut links = self.handle.link().get().execute();
        while let Some(message) = links.try_next().await? {
            let name = message.attributes.iter().find_map(|attribute| match attribute {
                LinkAttribute::IfName(name) => Some(name.clone()),
                _ => None,
            });
            let Some(name) = name else { continue };
            let index = message.header.index;
            if is_ours(&name) {
                let is_up = message.header.flags.contains(LinkFlags::Up);
                observed.links.insert(name.clone(), Link { index, is_up, address: None });
            }
            names.push((index, name));
        }
        Ok(names)
    }

    /// Applies one step of a plan to the kernel.
    pub(super) async fn apply(&self, step: &Step, observed: &Observed) -> Result<(), String> {
        let done = match step {
            Step::AddTaskLink(link) => return self.add_task_link(link).await,
            Step::RemoveLink(name) => match observed.links.get(name) {
                Some(link) => self.handle.link().del(link.index).execute().await,
                None => Ok(()),
            },
            Step::AddTunnel(own) => return self.add_tunnel(*own).await,
            Step::SetTunnels(tunnels) => match &self.identity {
                Some(identity) => return identity.set(tunnels).await,
                None => return Err("this host has no WireGuard key".to_owned()),
            },
            Step::AddOverlay(own) => self.add_overlay(*own).await,
            Step::AddressLink(name, own) => self.address(name, *own).await,
            Step::SetLinkUp(name) => self.set_link_up(name).await,
            Step::RemoveRoute(route) => match self.route(route).await {
                Ok(message) => self.handle.route().del(message).execute().await,
                Err(error) => Err(error),
            },
            Step::PutRoute(route) => match self.route(route).await {
                Ok(message) => self.handle.route().add(message).replace().execute().await,
                Err(error) => Err(error),
            },
            Step::PutNeighbour(neighbour) => self.put_neighbour(neighbour).await,
            Step::RemoveNeighbour(neighbour) => self.remove_neighbour(neighbour).await,
            Step::PutForwarding(forwarding) => self.put_forwarding(forwarding).await,
            Step::RemoveForwarding(forwarding) => self.remove_forwarding(forwarding).await,
        };
        match done {
            // The object to remove has already disappeared.
            Err(error) if is_removal(step) && is_not_found(&error) => Ok(()),
            done => done.map_err(|error| error.to_string()),
        }
    }

    async fn add_task_link(&self, link: &TaskLink) -> Result<(), String> {
        let inside = LinkUnspec::new_with_name(TASK_INTERFACE)
            .address(link.mac_address().to_vec())
            .setns_by_pid(link.pid)
            .build();
        let outside = LinkVeth::new(&link.name, TASK_INTERFACE)
            .set_info_data(InfoData::Veth(InfoVeth::Peer(inside)))
            .address(HOST_MAC.to_vec())
            .up()
            .build();
        let made = self.handle.link().add(outside).execute().await;
        made.map_err(|error| {
            format!("create an interface in the network namespace of process {}: {error}", link.pid)
        })?;
        let configured = task_interface::configure(link).await;
        if configured.is_err()
            && let Ok(index) = self.index(&link.name).await
        {
            // Delete the half-configured link, which the next reconciliation would mistake for a complete one.
            let _ = self.handle.link().del(index).execute().await;
        }
        configured
    }

    async fn add_overlay(&self, own: Ipv4Addr) -> Result<(), rtnetlink::Error> {
        let link = LinkVxlan::new(OVERLAY, OVERLAY_ID)
            .port(OVERLAY_PORT)
            .learning(false)
            .address(mac_address_for(own).to_vec())
            .mtu(underlying_mtu() - OVERLAY_HEADERS)
            .up()
            .build();
        self.handle.link().add(link).execute().await?;
        self.address(OVERLAY, own).await
    }

    async fn add_tunnel(&self, own: Ipv4Addr) -> Result<(), String> {
        let reported = |error: rtnetlink::Error| format!("create {TUNNEL}: {error}");
        match self.handle.link().add(LinkWireguard::new(TUNNEL).build()).execute().await {
            Err(error) if is_any(&error, &[Errno::OPNOTSUPP]) => tunnel::start().await?,
            made => made.map_err(reported)?,
        }
        let index = self.index(TUNNEL).await.map_err(reported)?;
        let link =
            LinkUnspec::new_with_index(index).mtu(underlying_mtu() - tunnel::OVERHEAD_BYTES).up().build();
        self.handle.link().change(link).execute().await.map_err(reported)?;
        self.address(TUNNEL, own).await.map_err(reported)
    }

    async fn address(&self, link: &str, own: Ipv4Addr) -> Result<(), rtnetlink::Error> {
        let index = self.index(link).await?;
        self.handle.address().add(index, IpAddr::V4(own), 32).replace().execute().await
    }

    async fn set_link_up(&self, name: &str) -> Result<(), rtnetlink::Error> {
        let index = self.index(name).await?;
        self.handle.link().change(LinkUnspec::new_with_index(index).up().build()).execute().await
    }

    async fn put_neighbour(&self, neighbour: &Neighbour) -> Result<(), rtnetlink::Error> {
        let index = self.index(&neighbour.link).await?;
        let request = self.handle.neighbours().add(index, IpAddr::V4(neighbour.address));
        request.link_layer_address(&neighbour.mac).replace().execute().await
    }

    async fn remove_neighbour(&self, neighbour: &Neighbour) -> Result<(), rtnetlink::Error> {
        let mut message = NeighbourMessage::default();
        message.header.family = AddressFamily::Inet;
        message.header.ifindex = self.index(&neighbour.link).await?;
        let address = NeighbourAddress::Inet(neighbour.address);
        message.attributes.push(NeighbourAttribute::Destination(address));
        self.handle.neighbours().del(message).execute().await
    }

    async fn put_forwarding(&self, forwarding: &Forwarding) -> Result<(), rtnetlink::Error> {
        let index = self.index(OVERLAY).await?;
        let request = self.handle.neighbours().add_bridge(index, &forwarding.mac);
        let request = request.destination(IpAddr::V4(forwarding.host)).flags(NeighbourFlags::Own);
        request.replace().execute().await
    }

    async fn remove_forwarding(&self, forwarding: &Forwarding) -> Result<(), rtnetlink::Error> {
        let mut message = NeighbourMessage::default();
        message.header.family = AddressFamily::Bridge;
        message.header.ifindex = self.index(OVERLAY).await?;
        message.header.flags = NeighbourFlags::Own;
        message.attributes.push(NeighbourAttribute::LinkLayerAddress(forwarding.mac.to_vec()));
        let host = NeighbourAddress::Inet(forwarding.host);
        message.attributes.push(NeighbourAttribute::Destination(host));
        self.handle.neighbours().del(message).execute().await
    }

    async fn route(&self, route: &Route) -> Result<RouteMessage, rtnetlink::Error> {
        let index = self.index(&route.link).await?;
        let builder = RouteMessageBuilder::<Ipv4Addr>::new()
            .destination_prefix(route.to.first(), route.to.prefix())
            .output_interface(index)
            .protocol(PROTOCOL);
        Ok(match route.via {
            // An overlay gateway is not in any of this host's subnets, so the route needs `onlink`.
            Some(via) if route.link == OVERLAY => builder.gateway(via).onlink().build(),
            Some(via) => builder.gateway(via).build(),
            None => builder.scope(RouteScope::Link).build(),
        })
    }

    async fn index(&self, name: &str) -> Result<u32, rtnetlink::Error> {
        index(&self.handle, name).await
    }
}

/// Returns the index of the link with this name.
pub(super) async fn index(handle: &Handle, name: &str) -> Result<u32, rtnetlink::Error> {
    let mut found = handle.link().get().match_name(name).execute();
    found.try_next().await?.map(|message| message.header.index).ok_or(rtnetlink::Error::RequestFailed)
}

fn route(message: &RouteMessage, name: &impl Fn(u32) -> Option<String>) -> Option<Route> {
    if message.header.protocol != PROTOCOL {
        return None;
    }
    let (mut to, mut via, mut link) = (None, None, None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(address)) => to = Some(*address),
            RouteAttribute::Gateway(RouteAddress::Inet(address)) => via = Some(*address),
            RouteAttribute::Oif(index) => link = name(*index),
            _ => {}
        }
    }
    let to = Block::containing(to?, message.header.destination_prefix_length);
    Some(Route { to, via, link: link? })
}

/// Returns the destination and gateway of a route that Berth did not create. Destinations wider than /8, such as
/// `0.0.0.0/1`, act as default routes and are skipped.
fn foreign_route(message: &RouteMessage) -> impl Iterator<Item = Block> {
    let prefix = message.header.destination_prefix_length;
    let attributes = message.attributes.iter().filter(|_| message.header.protocol != PROTOCOL);
    attributes.filter_map(move |attribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet(to)) if prefix >= 8 => {
            Some(Block::containing(*to, prefix))
        }
        RouteAttribute::Gateway(RouteAddress::Inet(via)) => Some(Block::containing(*via, 32)),
        _ => None,
    })
}

fn note_neighbour(
    observed: &mut Observed,
    message: &NeighbourMessage,
    name: &impl Fn(u32) -> Option<String>,
) {
    let Some(link) = name(message.header.ifindex).filter(|name| is_ours(name)) else { return };
    let (mut address, mut mac) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(found)) => address = Some(*found),
            // Netlink neighbour entries of the `AF_BRIDGE` family do not state their IP version, so the address arrives
            // as raw bytes.
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
                address = <[u8; 4]>::try_from(bytes.as_slice()).ok().map(Ipv4Addr::from);
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = <[u8; 6]>::try_from(bytes.as_slice()).ok(),
            _ => {}
        }
    }
    let (Some(address), Some(mac)) = (address, mac) else { return };
    if message.header.family == AddressFamily::Bridge {
        observed.forwarding.insert(Forwarding { mac, host: address });
    } else if message.header.state == NeighbourState::Permanent {
        observed.neighbours.insert(Neighbour { link, address, mac });
    }
}

fn is_removal(step: &Step) -> bool {
    matches!(
        step,
        Step::RemoveLink(_) | Step::RemoveRoute(_) | Step::RemoveNeighbour(_) | Step::RemoveForwarding(_)
    )
}

fn is_not_found(error: &rtnetlink::Error) -> bool {
    let absent = [Errno::NOENT, Errno::NODEV, Errno::SRCH];
    matches!(error, rtnetlink::Error::RequestFailed) || is_any(error, &absent)
}

/// Returns whether the kernel responded with one of these error codes.
fn is_any(error: &rtnetlink::Error, codes: &[Errno]) -> bool {
    let rtnetlink::Error::NetlinkError(message) = error else { return false };
    codes.iter().any(|code| message.raw_code() == -code.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mtu_follows_the_default_route_within_bounds() {
        let routes = "\
Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT
ens4\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\t0\t0
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
";
        let links = |ens4: u32| move |link: &str| Some(if link == "ens4" { ens4 } else { 576 });
        assert_eq!(min_mtu(routes, links(1_460)), 1_460);
        assert_eq!(min_mtu(routes, links(9_001)), 1_500, "others may have less");
        assert_eq!(min_mtu(routes, links(68)), 1_280);
        assert_eq!(min_mtu("", links(1_460)), 1_500);
    }
}
