//! Holds virtual IPv6 addresses, and announces them with neighbour advertisements.
//!
//! Each is held by the host that holds the IPv4 address of the same load balancer, so ARP settles conflicts and
//! takeovers for both families.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv6Addr, SocketAddrV6};
use std::time::Duration;

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::sockopt::Ipv6MulticastHops;
use nix::sys::socket::{SockaddrStorage, setsockopt};
use rtnetlink::packet_route::address::AddressFlags;
use rtnetlink::{AddressMessageBuilder, Handle};
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with};
use tracing::{debug, info};

use super::arp::MacAddress;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// The type of a neighbour advertisement, room for the checksum, and the flag Override. Source: RFC 4861, section 4.4.
const ADVERTISEMENT: &[u8] = &[136, 0, 0, 0, 0x20, 0, 0, 0];
/// The type and length of the option with the target's link-layer address.
const LINK_ADDRESS_OPTION: &[u8] = &[2, 1];
/// Neighbours ignore an advertisement with any other hop limit.
const HOP_LIMIT: i32 = 255;

/// The virtual IPv6 addresses on this host, each with the index of its interface.
#[derive(Debug, Default)]
pub(super) struct Ipv6Addresses(BTreeMap<Ipv6Addr, u32>);

// === impl Ipv6Addresses ===

impl Ipv6Addresses {
    /// Adds or renews the `wanted` addresses, advertises those that map to true, and removes all others. A failure
    /// affects only its own address.
    pub(super) async fn set(
        &mut self,
        kernel: &Handle,
        wanted: &BTreeMap<Ipv6Addr, bool>,
        lifetime: Duration,
    ) -> Result<(), String> {
        let released: Vec<_> = self.0.extract_if(.., |address, _| !wanted.contains_key(address)).collect();
        for (address, index) in released {
            let message = AddressMessageBuilder::<Ipv6Addr>::new().ifindex(index).address(address, 128);
            if let Err(error) = kernel.address().del(message.build()).execute().await {
                debug!(%address, %error, "cannot remove a virtual IP; it expires by itself");
            }
            info!(%address, "no longer holding a virtual IP");
        }
        let mut result = Ok(());
        for (address, is_due) in wanted {
            if let Err(error) = self.hold(kernel, *address, *is_due, lifetime).await {
                result = Err(format!("cannot hold {address}: {error}"));
            }
        }
        result
    }

    async fn hold(
        &mut self,
        kernel: &Handle,
        address: Ipv6Addr,
        is_due: bool,
        lifetime: Duration,
    ) -> io::Result<()> {
        let (index, mac) = link(address)?;
        let message = AddressMessageBuilder::<Ipv6Addr>::new()
            .ifindex(index)
            .address(address, 128)
            // The preferred lifetime is 0, so that the host does not use the address for its own connections.
            .lifetimes(0, u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX))
            // Duplicate address detection would delay a failover, and fail while the last holder's address expires.
            .flags(AddressFlags::NoDad | AddressFlags::NoPrefixRoute);
        kernel.address().replace(message.build()).execute().await.map_err(io::Error::other)?;
        let is_new = self.0.insert(address, index).is_none();
        if is_new {
            info!(%address, "acquired a virtual IP");
        }
        if (is_new || is_due)
            && let Err(error) = advertise(index, mac, address)
        {
            debug!(%address, %error, "cannot send a neighbour advertisement");
        }
        Ok(())
    }
}

/// Returns the index and the Ethernet address of the interface in the subnet of `address`.
fn link(address: Ipv6Addr) -> io::Result<(u32, MacAddress)> {
    let all: Vec<_> = getifaddrs()?.collect();
    let ipv6 = |given: &Option<SockaddrStorage>| Some(given.as_ref()?.as_sockaddr_in6()?.ip().to_bits());
    let reaches = |(own, mask): (u128, u128)| mask != u128::MAX && (own & mask) == (address.to_bits() & mask);
    let near = all.iter().find(|one| ipv6(&one.address).zip(ipv6(&one.netmask)).is_some_and(reaches));
    let mut same =
        all.iter().filter(|one| near.is_some_and(|near| near.interface_name == one.interface_name));
    let found = same.find_map(|one| {
        let link = one.address.as_ref()?.as_link_addr()?;
        u32::try_from(link.ifindex()).ok().zip(link.addr())
    });
    found.ok_or_else(|| io::Error::other("no network interface is in its subnet"))
}

/// Sends an unsolicited neighbour advertisement. The kernel adds the checksum. Source: RFC 4861, section 7.2.6.
fn advertise(index: u32, mac: MacAddress, address: Ipv6Addr) -> io::Result<()> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::INET6, SocketType::RAW, flags, Some(ipproto::ICMPV6))?;
    setsockopt(&socket, Ipv6MulticastHops, &HOP_LIMIT)?;
    // The kernel would log its own copy as a duplicate address.
    rustix::net::sockopt::set_ipv6_multicast_loop(&socket, false)?;
    let message = [ADVERTISEMENT, &address.octets(), LINK_ADDRESS_OPTION, &mac].concat();
    sendto(&socket, &message, SendFlags::empty(), &SocketAddrV6::new(ALL_NODES, 0, 0, index))?;
    Ok(())
}
