//! Reads and changes the kernel's links, routes and neighbour tables over netlink.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use berth_process::shutdown::{OnError, Shutdown};
use berth_types::ec2::network::{Block, PublicKey, mac_address_for};
use futures::TryStreamExt as _;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::AddressAttribute;
use rtnetlink::packet_route::link::{InfoData, InfoVeth, LinkAttribute, LinkFlags};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::{
    Handle, LinkUnspec, LinkVeth, LinkVxlan, LinkWireguard, NeighbourMessageBuilder, RouteMessageBuilder,
};
use rustix::io::Errno;

use super::dump::read_all;
use super::firewall::Firewall;
use super::link::{HOST_MAC, OVERLAY, TUNNEL, TaskLink, is_ours};
use super::mtu;
use super::plan::{Forwarding, Link, Neighbour, Observed, Route, Step, Subnet};
use super::{ipv6, task_interface, tunnel};

/// The route protocol number that marks Berth's routes. No routing daemon uses it.
pub(super) const PROTOCOL: RouteProtocol = RouteProtocol::Other(190);
/// The name of the interface inside a task's network namespace.
pub(crate) const TASK_INTERFACE: &str = "eth0";

/// The overlay's VXLAN network identifier (VNI).
pub(super) const OVERLAY_ID: u32 = 0xbe;
/// The UDP port of the VXLAN overlay. Source: RFC 7348.
pub(crate) const OVERLAY_PORT: u16 = 4789;

/// The netlink connection, firewall state and WireGuard keys with which the agent configures the kernel.
pub(super) struct Kernel {
    pub(super) handle: Handle,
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
        self.handle.link().del_ifindex(index).execute().await.map_err(|error| error.to_string())
    }

    /// Reads Berth's links, routes, neighbours and tunnels from the kernel, along with the host's own networks.
    pub(super) async fn observe(&self) -> Result<Observed, String> {
        let read = |what: &'static str| move |error: rtnetlink::Error| format!("read {what}: {error}");
        let mut observed = Observed::default();
        let mut mtus = BTreeMap::new();
        let names = self.links(&mut observed, &mut mtus).await.map_err(read("links"))?;
        let name = |index: u32| names.iter().find(|(known, _)| *known == index).map(|(_, name)| name.clone());
        let addresses = read_all(|| self.handle.address().dump().execute()).await;
        for message in addresses.map_err(read("addresses"))? {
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
        let routes =
            read_all(|| self.handle.route().dump().match_family(AddressFamily::Inet).execute()).await;
        for message in routes.map_err(read("routes"))? {
            observed.routes.extend(route(&message, &name));
            observed.foreign.extend(foreign_route(&message));
            observed.paths.extend(path(&message, &mtus));
        }
        for family in [AddressFamily::Inet, AddressFamily::Bridge] {
            let neighbours = read_all(|| self.handle.neighbour().dump().match_family(family).execute()).await;
            for message in neighbours.map_err(read("neighbours"))? {
                note_neighbour(&mut observed, &message, &name);
            }
        }
        if observed.links.contains_key(TUNNEL) {
            observed.tunnels = tunnel::observe().await;
        }
        Ok(observed)
    }

    /// Records Berth's network interfaces in `observed`, and the MTU of every interface in `mtus`. Returns the index and
    /// name of every interface.
    async fn links(
        &self,
        observed: &mut Observed,
        mtus: &mut BTreeMap<u32, u32>,
    ) -> Result<Vec<(u32, String)>, rtnetlink::Error> {
        let mut names = Vec::new();
        for message in read_all(|| self.handle.link().dump().execute()).await? {
            let name = message.attributes.iter().find_map(|attribute| match attribute {
                LinkAttribute::IfName(name) => Some(name.clone()),
                _ => None,
            });
            let Some(name) = name else { continue };
            let index = message.header.index;
            let mtu = message.attributes.iter().find_map(|attribute| match attribute {
                LinkAttribute::Mtu(mtu) => Some(*mtu),
                _ => None,
            });
            mtus.extend(mtu.map(|mtu| (index, mtu)));
            if is_ours(&name) {
                observed.mtus.extend(mtu.map(|mtu| (name.clone(), mtu)));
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
            Step::AddTaskLink(link, mtu) => return self.add_task_link(link, *mtu).await,
            Step::RemoveLink(name) => match observed.links.get(name) {
                Some(link) => self.handle.link().del_ifindex(link.index).execute().await,
                None => Ok(()),
            },
            Step::AddTunnel(own) => return self.add_tunnel(*own).await,
            Step::SetTunnels(tunnels) => match &self.identity {
                Some(identity) => return identity.set(tunnels).await,
                None => return Err("this host has no WireGuard key".to_owned()),
            },
            Step::AddOverlay(own) => self.add_overlay(*own).await,
            Step::AddressLink(name, own) => self.address(name, *own).await,
            Step::SetMtu(name, mtu) => self.set_mtu(name, *mtu).await,
            Step::SetLinkUp(name) => self.set_link_up(name).await,
            Step::RemoveRoute(route) => match self.route(route).await {
                Ok(message) => self.handle.route().del(message).execute().await,
                Err(error) => Err(error),
            },
            Step::PutRoute(route) => match self.route(route).await {
                Ok(message) => self.handle.route().replace(message).execute().await,
                Err(error) => Err(error),
            },
            Step::PutNeighbour(neighbour) => self.put_neighbour(neighbour).await,
            Step::RemoveNeighbour(neighbour) => self.remove_neighbour(neighbour).await,
            Step::PutForwarding(forwarding) => self.put_forwarding(forwarding).await,
            Step::RemoveForwarding(forwarding) => self.remove_forwarding(forwarding).await,
        };
        match done {
            // A removal counts as successful if the object is already gone.
            Err(error) if is_removal(step) && is_not_found(&error) => Ok(()),
            done => done.map_err(|error| error.to_string()),
        }
    }

    async fn add_task_link(&self, link: &TaskLink, mtu: u32) -> Result<(), String> {
        let inside = LinkUnspec::new_with_name(TASK_INTERFACE)
            .address(link.mac_address().to_vec())
            .mtu(mtu)
            .setns_by_pid(link.pid)
            .build();
        let outside = LinkVeth::new(&link.name, TASK_INTERFACE)
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(inside)]))
            .address(HOST_MAC.to_vec())
            .mtu(mtu)
            .up()
            .build();
        let made = self.handle.link().add(outside).execute().await;
        made.map_err(|error| {
            format!("create an interface in the network namespace of process {}: {error}", link.pid)
        })?;
        // A link-local address would lead to the host past all rules, so IPv6 stays off until the link has rules for it.
        let configured = match ipv6::sysctl::disable(&link.name) {
            Ok(()) => task_interface::configure(link).await,
            failed => failed,
        };
        if configured.is_err()
            && let Ok(index) = self.index(&link.name).await
        {
            // Delete the half-configured link, which the next reconciliation would mistake for a complete one.
            let _ = self.handle.link().del_ifindex(index).execute().await;
        }
        configured
    }

    async fn add_overlay(&self, own: Ipv4Addr) -> Result<(), rtnetlink::Error> {
        let link = LinkVxlan::new(OVERLAY, OVERLAY_ID)
            .port(OVERLAY_PORT)
            .learning(false)
            .address(mac_address_for(own).to_vec())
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
        let link = LinkUnspec::new_with_ifindex(index).up().build();
        self.handle.link().change(link).execute().await.map_err(reported)?;
        self.address(TUNNEL, own).await.map_err(reported)
    }

    async fn address(&self, link: &str, own: Ipv4Addr) -> Result<(), rtnetlink::Error> {
        let index = self.index(link).await?;
        self.handle.address().replace_ip(index, IpAddr::V4(own), 32).execute().await
    }

    async fn set_mtu(&self, name: &str, mtu: u32) -> Result<(), rtnetlink::Error> {
        let index = self.index(name).await?;
        self.handle.link().change(LinkUnspec::new_with_ifindex(index).mtu(mtu).build()).execute().await
    }

    async fn set_link_up(&self, name: &str) -> Result<(), rtnetlink::Error> {
        let index = self.index(name).await?;
        self.handle.link().change(LinkUnspec::new_with_ifindex(index).up().build()).execute().await
    }

    async fn put_neighbour(&self, neighbour: &Neighbour) -> Result<(), rtnetlink::Error> {
        let index = self.index(&neighbour.link).await?;
        put_neighbour(&self.handle, index, neighbour.address.into(), neighbour.mac).await
    }

    async fn remove_neighbour(&self, neighbour: &Neighbour) -> Result<(), rtnetlink::Error> {
        let index = self.index(&neighbour.link).await?;
        self.handle.neighbour().del_neigh(index, neighbour.address.into()).execute().await
    }

    async fn put_forwarding(&self, forwarding: &Forwarding) -> Result<(), rtnetlink::Error> {
        self.handle.neighbour().replace(self.forwarding(forwarding).await?).execute().await
    }

    async fn remove_forwarding(&self, forwarding: &Forwarding) -> Result<(), rtnetlink::Error> {
        self.handle.neighbour().del(self.forwarding(forwarding).await?).execute().await
    }

    async fn forwarding(&self, forwarding: &Forwarding) -> Result<NeighbourMessage, rtnetlink::Error> {
        let message = NeighbourMessageBuilder::new()
            .family(AddressFamily::Bridge)
            .ifindex(self.index(OVERLAY).await?)
            .flags(NeighbourFlags::Own)
            .link_layer_address(&forwarding.mac)
            .destination(forwarding.host.into());
        Ok(message.build())
    }

    async fn route(&self, route: &Route) -> Result<RouteMessage, rtnetlink::Error> {
        let index = self.index(&route.link).await?;
        let builder = RouteMessageBuilder::<Ipv4Addr>::new_static()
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
    let mut found = handle.link().dump().match_name(name).execute();
    found.try_next().await?.map(|message| message.header.index).ok_or(rtnetlink::Error::RequestFailed)
}

/// Adds a permanent neighbour to a link, or corrects it.
pub(super) async fn put_neighbour(
    handle: &Handle,
    link: u32,
    address: IpAddr,
    mac: [u8; 6],
) -> Result<(), rtnetlink::Error> {
    let message = NeighbourMessageBuilder::new().ifindex(link).destination(address).link_layer_address(&mac);
    handle.neighbour().replace(message.build()).execute().await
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

/// Returns the destination and MTU of a route that Berth did not create, given the MTU of each link.
fn path(message: &RouteMessage, mtus: &BTreeMap<u32, u32>) -> Option<mtu::Path> {
    if message.header.protocol == PROTOCOL || message.header.kind != RouteType::Unicast {
        return None;
    }
    let (mut to, mut limits) = (Ipv4Addr::UNSPECIFIED, Vec::<u32>::new());
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(address)) => to = *address,
            RouteAttribute::Oif(index) => limits.extend(mtus.get(index)),
            RouteAttribute::MultiPath(hops) => {
                limits.extend(hops.iter().filter_map(|hop| mtus.get(&hop.interface_index)));
            }
            RouteAttribute::Metrics(metrics) => {
                limits.extend(metrics.iter().filter_map(|metric| match metric {
                    RouteMetric::Mtu(mtu) => Some(*mtu),
                    _ => None,
                }))
            }
            _ => {}
        }
    }
    let to = Block::containing(to, message.header.destination_prefix_length);
    Some(mtu::Path { to, mtu: limits.into_iter().min()? })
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

pub(super) fn is_not_found(error: &rtnetlink::Error) -> bool {
    let absent = [Errno::NOENT, Errno::NODEV, Errno::SRCH];
    matches!(error, rtnetlink::Error::RequestFailed) || is_any(error, &absent)
}

/// Returns whether the kernel responded with one of these error codes.
pub(super) fn is_any(error: &rtnetlink::Error, codes: &[Errno]) -> bool {
    let rtnetlink::Error::NetlinkError(message) = error else { return false };
    codes.iter().any(|code| message.code == -code.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_the_lower_mtu_of_its_route_and_its_link() {
        let mtus = BTreeMap::from([(2, 1_460)]);
        let mut route = RouteMessageBuilder::<Ipv4Addr>::new_static().output_interface(2).build();
        let to = Block::containing(Ipv4Addr::UNSPECIFIED, 0);
        assert_eq!(path(&route, &mtus), Some(mtu::Path { to, mtu: 1_460 }));
        route.attributes.push(RouteAttribute::Metrics(vec![RouteMetric::Mtu(1_400)]));
        assert_eq!(path(&route, &mtus), Some(mtu::Path { to, mtu: 1_400 }));
        route.header.protocol = PROTOCOL;
        assert_eq!(path(&route, &mtus), None);
    }
}
