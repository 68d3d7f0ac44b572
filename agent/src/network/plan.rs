//! Plans the steps that bring the kernel's links and routes from their observed state to the desired state. Does no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

use berth_types::ec2::network::{Block, PublicKey, mac_address_for};

use super::fleet::Peer;
use super::link::{OVERLAY, TUNNEL, TaskLink};
use super::mtu::{self, Path};
use super::tunnel::{self, TunnelPeer, Tunnels};

/// The desired state of the task network on this host.
#[derive(Clone, Debug, Default)]
pub(super) struct Desired {
    pub(super) tasks: Vec<TaskLink>,
    /// This instance's address block.
    pub(super) block: Option<Block>,
    /// The other instances on the task network. `None` until a controller has sent them; until then, existing routes to
    /// peers are left alone.
    pub(super) peers: Option<Vec<Peer>>,
    /// Whether even peers in this host's subnet are reached over the VXLAN overlay.
    pub(super) overlay_only: bool,
    /// Whether peers may be reached only through WireGuard tunnels.
    pub(super) encrypted: bool,
    /// This host's WireGuard public key, if it can use WireGuard.
    pub(super) public_key: Option<PublicKey>,
    /// Whether this host is behind NAT, so that it must keep its tunnels open.
    pub(super) behind_nat: bool,
    /// The MTU of the network between the hosts, if the operator set it.
    pub(super) mtu: Option<u32>,
    /// Task addresses that lie outside the CIDR block of the task's instance, and so need separate routes. Keyed by the
    /// instance's block.
    pub(super) routed: BTreeMap<Block, Vec<Ipv4Addr>>,
    /// Task addresses on this host that must not be routed to their task, because the host needs the same address for
    /// another purpose.
    pub(super) hidden: BTreeSet<Ipv4Addr>,
    /// The IPv6 addresses of each peer and its tasks, keyed by the peer's block. `None` if this host needs no IPv6.
    pub(super) ipv6: Option<BTreeMap<Block, BTreeSet<Ipv6Addr>>>,
}

/// The kernel's current state: Berth's links, routes and tunnels, and the networks that this host is in.
#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    /// Berth's links, by name.
    pub(super) links: BTreeMap<String, Link>,
    /// The MTU of each of Berth's links, by name.
    pub(super) mtus: BTreeMap<String, u32>,
    pub(super) paths: Vec<Path>,
    pub(super) routes: BTreeSet<Route>,
    pub(super) neighbours: BTreeSet<Neighbour>,
    /// The forwarding database entries of the VXLAN overlay.
    pub(super) forwarding: BTreeSet<Forwarding>,
    /// The WireGuard configuration. `None` if it is missing, or has settings that Berth never uses.
    pub(super) tunnels: Option<Tunnels>,
    pub(super) subnets: Vec<Subnet>,
    /// The destinations and gateways of routes that Berth did not create. The destinations of default routes are left
    /// out.
    pub(super) foreign: BTreeSet<Block>,
}

/// A network link that Berth created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) is_up: bool,
    /// The link's first IPv4 address.
    pub(super) address: Option<Ipv4Addr>,
}

/// A network that this host has an address in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subnet {
    pub(super) block: Block,
    pub(super) own: Ipv4Addr,
    pub(super) link: String,
}

/// A route to a task on this host, or to the tasks of another host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) to: Block,
    pub(super) via: Option<Ipv4Addr>,
    pub(super) link: String,
}

/// A permanent neighbour entry, which maps an IP address to a MAC address without ARP.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Neighbour {
    pub(super) link: String,
    pub(super) address: Ipv4Addr,
    pub(super) mac: [u8; 6],
}

/// A VXLAN forwarding entry, which maps an overlay MAC address to its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Forwarding {
    pub(super) mac: [u8; 6],
    pub(super) host: Ipv4Addr,
}

/// One change to the kernel's network state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    RemoveLink(String),
    /// Creates a task's veth pair with this MTU, and configures the task's end.
    AddTaskLink(TaskLink, u32),
    /// Creates the VXLAN link with this address.
    AddOverlay(Ipv4Addr),
    /// Creates the WireGuard link with this address and no peers.
    AddTunnel(Ipv4Addr),
    /// Restores the address of the VXLAN or WireGuard link.
    AddressLink(&'static str, Ipv4Addr),
    /// Sets the MTU of the VXLAN or WireGuard link.
    SetMtu(&'static str, u32),
    SetLinkUp(String),
    /// Replaces the whole WireGuard configuration.
    SetTunnels(Tunnels),
    RemoveRoute(Route),
    RemoveNeighbour(Neighbour),
    RemoveForwarding(Forwarding),
    PutNeighbour(Neighbour),
    PutForwarding(Forwarding),
    PutRoute(Route),
}

/// The desired state as kernel table entries, so that it can be compared with the observed state.
#[derive(Default)]
struct Tables {
    routes: BTreeSet<Route>,
    neighbours: BTreeSet<Neighbour>,
    forwarding: BTreeSet<Forwarding>,
    tunnel_peers: BTreeSet<TunnelPeer>,
    /// The blocks of the peers that `outward` leads to.
    reached: Vec<Block>,
    /// The link that is needed to reach other hosts, if any: the overlay or the WireGuard link.
    outward: Option<&'static str>,
}

/// Returns the steps from the observed state to the desired state, in dependency order.
pub(super) fn plan(desired: &Desired, observed: &Observed) -> Vec<Step> {
    let tables = tables(desired, observed);
    if let Some(name) = tables.outward.filter(|name| observed.is_of_another_block(name, desired.block)) {
        let rest = plan(desired, &observed.without_link(name));
        return std::iter::once(Step::RemoveLink(name.to_owned())).chain(rest).collect();
    }
    let keeps_peers = desired.peers.is_none();
    let is_wanted = |name: &str| match name {
        OVERLAY | TUNNEL => tables.outward == Some(name) || keeps_peers,
        name => desired.tasks.iter().any(|task| task.name == name),
    };
    let is_of_peer = |link: &str| desired.tasks.iter().all(|task| task.name != link);
    // Deleting a link also deletes its routes and neighbours, so they need no separate step.
    let goes_alone = |link: &str| !observed.links.contains_key(link) || is_wanted(link);
    let stays = |link: &str| keeps_peers && is_of_peer(link);
    let mut steps: Vec<Step> =
        observed.links.keys().filter(|name| !is_wanted(name)).cloned().map(Step::RemoveLink).collect();
    let routes = observed.routes.difference(&tables.routes);
    let routes = routes.filter(|route| goes_alone(&route.link) && !stays(&route.link));
    // A route whose destination is still wanted is replaced in one step rather than removed first.
    let destinations: BTreeSet<Block> = tables.routes.iter().map(|new| new.to).collect();
    let routes = routes.filter(|route| !destinations.contains(&route.to));
    steps.extend(routes.cloned().map(Step::RemoveRoute));
    let neighbours = observed.neighbours.difference(&tables.neighbours);
    let neighbours = neighbours.filter(|one| goes_alone(&one.link) && !stays(&one.link));
    steps.extend(neighbours.cloned().map(Step::RemoveNeighbour));
    if is_wanted(OVERLAY) && !keeps_peers {
        steps.extend(observed.forwarding.difference(&tables.forwarding).copied().map(Step::RemoveForwarding));
    }
    steps.extend(links(desired, observed, tables.outward));
    steps.extend(tunnels(desired, observed, &tables).map(Step::SetTunnels));
    steps.extend(tables.neighbours.difference(&observed.neighbours).cloned().map(Step::PutNeighbour));
    steps.extend(tables.forwarding.difference(&observed.forwarding).copied().map(Step::PutForwarding));
    steps.extend(tables.routes.difference(&observed.routes).cloned().map(Step::PutRoute));
    steps
}

/// Returns the overlay or the WireGuard link, and the blocks of the peers that it leads to.
pub(super) fn outward(desired: &Desired, observed: &Observed) -> Option<(&'static str, Vec<Block>)> {
    let tables = tables(desired, observed);
    Some((tables.outward?, tables.reached))
}

/// Returns the steps that create missing links and repair existing ones.
///
/// A task's link keeps its first MTU, because a sandbox reads it only once. If the path shrinks later, the packet filter
/// clamps the task's TCP segments, and the host fragments or rejects other large packets.
fn links(desired: &Desired, observed: &Observed, outward: Option<&'static str>) -> Vec<Step> {
    let peers = desired.peers.iter().flatten().filter(|peer| !observed.is_own(peer.address));
    let underlying =
        desired.mtu.unwrap_or_else(|| mtu::to_peers(&observed.paths, peers.map(|it| it.address)));
    // A host without peers leaves room for the headers that it will need when the first one joins.
    let expected = if desired.encrypted { Some(TUNNEL) } else { desired.overlay_only.then_some(OVERLAY) };
    let mtu = mtu::inside(outward.or(expected), underlying);
    // A link with less has no IPv6. The host fragments the encapsulated packets instead.
    let mtu = if desired.ipv6.is_some() { mtu.max(mtu::LOWEST) } else { mtu };
    let mut steps = Vec::new();
    for task in &desired.tasks {
        match observed.links.get(&task.name) {
            None => steps.push(Step::AddTaskLink(task.clone(), mtu)),
            Some(link) if !link.is_up => steps.push(Step::SetLinkUp(task.name.clone())),
            Some(_) => {}
        }
    }
    let Some((name, block)) = outward.zip(desired.block) else { return steps };
    match observed.links.get(name) {
        None if name == TUNNEL => steps.push(Step::AddTunnel(block.first())),
        None => steps.push(Step::AddOverlay(block.first())),
        Some(link) => {
            if !link.is_up {
                steps.push(Step::SetLinkUp(name.to_owned()));
            }
            if link.address != Some(block.first()) {
                steps.push(Step::AddressLink(name, block.first()));
            }
        }
    }
    // This also corrects `wireguard-go`, which sets its own MTU shortly after it has created the link.
    if observed.mtus.get(name) != Some(&mtu) {
        steps.push(Step::SetMtu(name, mtu));
    }
    steps
}

/// Returns the desired WireGuard configuration if it differs from the observed one.
fn tunnels(desired: &Desired, observed: &Observed, tables: &Tables) -> Option<Tunnels> {
    let own = desired.public_key.filter(|_| tables.outward == Some(TUNNEL))?;
    let tunnels = Tunnels { own, port: tunnel::PORT, peers: tables.tunnel_peers.clone() };
    observed.tunnels.as_ref().is_none_or(|actual| !tunnels.is_met_by(actual)).then_some(tunnels)
}

fn tables(desired: &Desired, observed: &Observed) -> Tables {
    let mut tables = Tables::default();
    for task in desired.tasks.iter().filter(|task| !desired.hidden.contains(&task.address)) {
        let to = Block::containing(task.address, 32);
        tables.routes.insert(Route { to, via: None, link: task.name.clone() });
        let (link, address) = (task.name.clone(), task.address);
        tables.neighbours.insert(Neighbour { link, address, mac: task.mac_address() });
    }
    for peer in desired.peers.iter().flatten() {
        tables.add_peer(*peer, desired, observed);
    }
    tables
}

// === impl Desired ===

impl Desired {
    /// Returns the address blocks to route to a peer. Excludes addresses that a task on this host still uses.
    fn peer_blocks(&self, peer: Peer) -> BTreeSet<Block> {
        let routed = self.routed.get(&peer.block).into_iter().flatten();
        let remote = routed.filter(|address| self.tasks.iter().all(|task| task.address != **address));
        remote.map(|address| Block::containing(*address, 32)).chain([peer.block]).collect()
    }
}

// === impl Observed ===

impl Observed {
    /// Returns whether the link is left from an earlier container instance on this host. It then has the wrong MAC address
    /// too.
    fn is_of_another_block(&self, link: &str, block: Option<Block>) -> bool {
        let address = self.links.get(link).and_then(|link| link.address);
        address.zip(block).is_some_and(|(address, block)| address != block.first())
    }

    /// Returns the state after the removal of the overlay or the WireGuard link.
    fn without_link(&self, name: &str) -> Self {
        let mut left = self.clone();
        left.links.remove(name);
        left.mtus.remove(name);
        left.routes.retain(|route| route.link != name);
        left.neighbours.retain(|neighbour| neighbour.link != name);
        if name == OVERLAY {
            left.forwarding.clear();
        } else {
            left.tunnels = None;
        }
        left
    }

    /// Returns whether the address leads to this host.
    fn is_own(&self, address: Ipv4Addr) -> bool {
        address.is_loopback() || self.subnets.iter().any(|subnet| subnet.own == address)
    }
}

// === impl Step ===

impl Step {
    /// Returns the name of the link that this step affects.
    pub(super) fn link(&self) -> &str {
        match self {
            Self::RemoveLink(name) | Self::SetLinkUp(name) => name,
            Self::AddTaskLink(task, _) => &task.name,
            Self::RemoveRoute(route) | Self::PutRoute(route) => &route.link,
            Self::RemoveNeighbour(one) | Self::PutNeighbour(one) => &one.link,
            Self::AddressLink(name, _) | Self::SetMtu(name, _) => name,
            Self::AddOverlay(_) | Self::RemoveForwarding(_) | Self::PutForwarding(_) => OVERLAY,
            Self::AddTunnel(_) | Self::SetTunnels(_) => TUNNEL,
        }
    }
}

// === impl Tables ===

impl Tables {
    fn add_peer(&mut self, peer: Peer, desired: &Desired, observed: &Observed) {
        let own = desired.block;
        let is_here = observed.is_own(peer.address) || own.is_some_and(|own| own.overlaps(peer.block));
        if is_here {
            return;
        }
        if desired.encrypted {
            return self.add_tunnel(peer, desired);
        }
        let is_between = |subnet: &&Subnet| {
            !desired.overlay_only && subnet.block.prefix() < 32 && subnet.block.contains(peer.address)
        };
        let between = observed.subnets.iter().find(is_between);
        if let Some(subnet) = between {
            self.add_routes(&desired.peer_blocks(peer), Some(peer.address), &subnet.link);
            // IPv6 takes the overlay even here, because the hosts' network may carry only IPv4.
            if desired.ipv6.is_none() {
                return;
            }
        }
        if own.is_none() {
            // An instance without an address block has no overlay address.
            return;
        }
        self.outward = Some(OVERLAY);
        self.reached.push(peer.block);
        let gateway = peer.block.first();
        let mac = mac_address_for(gateway);
        let link = OVERLAY.to_owned();
        if between.is_none() {
            self.add_routes(&desired.peer_blocks(peer), Some(gateway), OVERLAY);
        }
        self.neighbours.insert(Neighbour { link, address: gateway, mac });
        self.forwarding.insert(Forwarding { mac, host: peer.address });
    }

    /// Adds a WireGuard tunnel to a peer. Unless both hosts have a key, the peer gets no route at all.
    fn add_tunnel(&mut self, peer: Peer, desired: &Desired) {
        let (Some(_), Some(_), Some(public_key)) = (desired.block, desired.public_key, peer.public_key)
        else {
            return;
        };
        self.outward = Some(TUNNEL);
        self.reached.push(peer.block);
        let blocks = desired.peer_blocks(peer);
        self.add_routes(&blocks, None, TUNNEL);
        // The side behind NAT opens the tunnel and keeps it open. If both are behind NAT, they can only meet at their
        // private addresses.
        let is_dialled = !peer.behind_nat || desired.behind_nat;
        let host = is_dialled.then_some(SocketAddrV4::new(peer.address, tunnel::PORT));
        let keepalive_s = if desired.behind_nat && !peer.behind_nat { tunnel::KEEPALIVE_S } else { 0 };
        let ipv6 = desired.ipv6.as_ref().and_then(|all| all.get(&peer.block)).cloned().unwrap_or_default();
        self.tunnel_peers.insert(TunnelPeer { public_key, host, keepalive_s, blocks, ipv6 });
    }

    fn add_routes(&mut self, blocks: &BTreeSet<Block>, via: Option<Ipv4Addr>, link: &str) {
        self.routes.extend(blocks.iter().map(|to| Route { to: *to, via, link: link.to_owned() }));
    }
}

#[cfg(test)]
mod tests;
