//! Corrects the kernel's IPv6 addresses, routes and neighbours over netlink. All neighbours are permanent, so Berth's
//! links need no neighbour discovery.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use berth_types::ec2::ipv6::{HOSTS, RANGE, address};
use berth_types::ec2::network::{Block, mac_address_for};
use berth_types::ec2::security_group::Ipv6Block;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags};
use rtnetlink::packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourState};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteType};
use rtnetlink::{Error, Handle, RouteMessageBuilder};

use super::{PROXY, failure, sysctl};
use crate::network::Failure;
use crate::network::dump::read_all;
use crate::network::kernel::{PROTOCOL, index, is_not_found, put_neighbour};
use crate::network::link::{HOST_MAC, OVERLAY};
use crate::network::plan::Desired;

/// The link that has the host's address, because it is the only one that always exists.
pub(super) const LOOPBACK: &str = "lo";
/// The default gateway of tasks.
const GATEWAY: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
/// The block of the next hops that stand for peers on the overlay.
const NEXT_HOPS: Ipv6Block = Ipv6Block::containing(Ipv6Addr::new(0xfe80, 0, 0, 0, 0xbe27, 0xbe, 0, 0), 96);

/// What one link should have.
#[derive(Default)]
struct Wanted {
    /// The destinations, each with its next hop.
    routes: BTreeMap<Ipv6Block, Option<Ipv6Addr>>,
    neighbours: BTreeMap<Ipv6Addr, [u8; 6]>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Path {
    link: u32,
    via: Option<Ipv6Addr>,
    source: Option<Ipv6Addr>,
}

/// What the kernel has, after everything unwanted was deleted.
struct Found {
    routes: BTreeMap<Ipv6Block, Path>,
    neighbours: BTreeSet<(u32, Ipv6Addr)>,
}

/// Configures the task's end of its link. `handle` belongs to the task's namespace.
pub(crate) async fn set_up_task(handle: &Handle, link: u32, own: Ipv6Addr) -> Result<(), Error> {
    add_address(handle, link, own).await?;
    put_neighbour(handle, link, GATEWAY.into(), HOST_MAC).await?;
    let to_all = RouteMessageBuilder::<Ipv6Addr>::new_static().gateway(GATEWAY).output_interface(link);
    handle.route().replace(to_all.build()).execute().await
}

/// Gives the host the address `own`, and routes to tasks and peers. Returns the failures of single links.
pub(super) async fn apply(
    handle: &Handle,
    own: Ipv6Addr,
    desired: &Desired,
    outward: Option<(&str, Vec<Block>)>,
) -> Result<Vec<Failure>, String> {
    let links = wanted(desired, outward);
    let found = prune(handle, Some(own), &links).await?;
    let mut failures = Vec::new();
    for (name, link) in &links {
        let enabled = if *name == LOOPBACK { Ok(()) } else { sysctl::enable(name) };
        let added = add_missing(handle, own, name, link, &found).await;
        let done = enabled.and_then(|()| added.map_err(|error| format!("add routes: {error}")));
        failures.extend(done.err().map(|error| failure(name, &error)));
    }
    Ok(failures)
}

pub(super) async fn remove(handle: &Handle) -> Result<(), String> {
    prune(handle, None, &BTreeMap::new()).await.map(drop)
}

fn wanted<'a>(desired: &'a Desired, outward: Option<(&'a str, Vec<Block>)>) -> BTreeMap<&'a str, Wanted> {
    let mut links: BTreeMap<&str, Wanted> = BTreeMap::new();
    links.entry(LOOPBACK).or_default().routes.insert(RANGE, None);
    for task in &desired.tasks {
        let Some(own) = task.ipv6 else { continue };
        let link = links.entry(&task.name).or_default();
        link.routes.insert(Ipv6Block::containing(own, 128), None);
        link.neighbours.insert(own, task.mac_address());
    }
    let Some(((name, peers), remote)) = outward.zip(desired.ipv6.as_ref()) else { return links };
    let link = links.entry(name).or_default();
    for peer in peers {
        let via = (name == OVERLAY).then(|| address(NEXT_HOPS, peer.first()));
        link.neighbours.extend(via.map(|via| (via, mac_address_for(peer.first()))));
        link.routes
            .extend(remote.get(&peer).into_iter().flatten().map(|to| (Ipv6Block::containing(*to, 128), via)));
    }
    links
}

async fn add_missing(
    handle: &Handle,
    own: Ipv6Addr,
    name: &str,
    wanted: &Wanted,
    found: &Found,
) -> Result<(), Error> {
    let link = index(handle, name).await?;
    for (neighbour, mac) in &wanted.neighbours {
        if !found.neighbours.contains(&(link, *neighbour)) {
            put_neighbour(handle, link, IpAddr::V6(*neighbour), *mac).await?;
        }
    }
    for (to, via) in &wanted.routes {
        let path = Path { link, via: *via, source: (*to != RANGE).then_some(own) };
        if found.routes.get(to) != Some(&path) {
            handle.route().replace(message(*to, path)).execute().await?;
        }
    }
    Ok(())
}

fn message(to: Ipv6Block, path: Path) -> RouteMessage {
    let mut route = RouteMessageBuilder::<Ipv6Addr>::new_static()
        .destination_prefix(to.first(), to.prefix())
        .output_interface(path.link)
        .protocol(PROTOCOL);
    if to == RANGE {
        // Packets for unknown tasks must not follow the host's default route.
        route = route.kind(RouteType::Unreachable);
    }
    if let Some(via) = path.via {
        route = route.gateway(via);
    }
    if let Some(source) = path.source {
        route = route.pref_source(source);
    }
    route.build()
}

async fn prune(
    handle: &Handle,
    own: Option<Ipv6Addr>,
    links: &BTreeMap<&str, Wanted>,
) -> Result<Found, String> {
    let failed = |what: &'static str| move |error: Error| format!("update {what}: {error}");
    let routes: BTreeSet<Ipv6Block> = links.values().flat_map(|link| link.routes.keys().copied()).collect();
    let neighbours: BTreeSet<Ipv6Addr> =
        links.values().flat_map(|link| link.neighbours.keys().copied()).collect();
    set_host_addresses(handle, own).await.map_err(failed("the host's addresses"))?;
    Ok(Found {
        routes: prune_routes(handle, &routes).await.map_err(failed("routes"))?,
        neighbours: prune_neighbours(handle, &neighbours).await.map_err(failed("neighbours"))?,
    })
}

async fn set_host_addresses(handle: &Handle, own: Option<Ipv6Addr>) -> Result<(), Error> {
    let link = index(handle, LOOPBACK).await?;
    let mut missing: BTreeSet<Ipv6Addr> = own.into_iter().flat_map(|own| [own, PROXY]).collect();
    let all = read_all(|| handle.address().dump().match_ifindex(link).execute()).await?;
    for entry in all {
        let found = entry.attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Address(IpAddr::V6(found)) if HOSTS.contains(*found) => Some(*found),
            _ => None,
        });
        if found.is_some_and(|found| !missing.remove(&found)) {
            handle.address().del(entry).execute().await?;
        }
    }
    for own in missing {
        add_address(handle, link, own).await?;
    }
    Ok(())
}

async fn add_address(handle: &Handle, link: u32, own: Ipv6Addr) -> Result<(), Error> {
    let mut request = handle.address().replace_ip(link, IpAddr::V6(own), 128);
    // The address is unique, and could not be used during duplicate address detection.
    request.message_mut().header.flags = AddressHeaderFlags::NoDad;
    request.execute().await
}

async fn prune_routes(
    handle: &Handle,
    wanted: &BTreeSet<Ipv6Block>,
) -> Result<BTreeMap<Ipv6Block, Path>, Error> {
    let all = read_all(|| handle.route().dump().match_family(AddressFamily::Inet6).execute()).await?;
    let mut kept = BTreeMap::new();
    for entry in all {
        let Some((to, path)) = own_route(&entry) else { continue };
        if wanted.contains(&to) {
            kept.insert(to, path);
        } else {
            handle.route().del(message(to, path)).execute().await.or_else(ignore_missing)?;
        }
    }
    Ok(kept)
}

fn own_route(entry: &RouteMessage) -> Option<(Ipv6Block, Path)> {
    let (mut to, mut path) = (None, Path::default());
    for attribute in entry.attributes.iter().filter(|_| entry.header.protocol == PROTOCOL) {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet6(found)) => to = Some(*found),
            RouteAttribute::Gateway(RouteAddress::Inet6(found)) => path.via = Some(*found),
            RouteAttribute::PrefSource(RouteAddress::Inet6(found)) => path.source = Some(*found),
            RouteAttribute::Oif(link) => path.link = *link,
            _ => {}
        }
    }
    Some((Ipv6Block::containing(to?, entry.header.destination_prefix_length), path))
}

async fn prune_neighbours(
    handle: &Handle,
    wanted: &BTreeSet<Ipv6Addr>,
) -> Result<BTreeSet<(u32, Ipv6Addr)>, Error> {
    let all = read_all(|| handle.neighbour().dump().match_family(AddressFamily::Inet6).execute()).await?;
    let mut kept = BTreeSet::new();
    for entry in all {
        let found = entry.attributes.iter().find_map(|attribute| match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(found)) => Some(*found),
            _ => None,
        });
        let Some(found) = found.filter(|_| entry.header.state == NeighbourState::Permanent) else { continue };
        if wanted.contains(&found) {
            kept.insert((entry.header.ifindex, found));
        } else if NEXT_HOPS.contains(found) {
            handle.neighbour().del(entry).execute().await.or_else(ignore_missing)?;
        }
    }
    Ok(kept)
}

fn ignore_missing(error: Error) -> Result<(), Error> {
    if is_not_found(&error) { Ok(()) } else { Err(error) }
}
