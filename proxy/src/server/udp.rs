//! UDP load balancing. A client's packets go to one target while that target is registered and healthy. Replies are
//! sent from the address that the client used.
//!
//! Source addresses can be spoofed, so there are at most [`limits::FLOWS`] flows, and a new flow evicts the one that
//! has been idle longest.

use std::convert::Infallible;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use berth_process::shutdown::{OnError, Shutdown};
use nix::cmsg_space;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::sockopt::{IpFreebind, Ipv4PacketInfo, Ipv6RecvPacketInfo, Ipv6V6Only};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::oneshot;
use tracing::{debug, info};

use crate::balancing::target::InFlight;
use crate::limits;
use crate::server::listener::retry_bind;
use crate::server::tcp;
use crate::traffic::Traffic;
use crate::traffic::flows::{Endpoints, Flow};
use crate::transport::target::connect_udp;
use crate::transport::timeout::IdleTimeout;

/// The size of a receive buffer, which is larger than any UDP packet.
const BUFFER_BYTES: usize = 1 << 16;

/// Receives and forwards UDP packets on `place` until `scope` is cancelled.
pub(crate) async fn serve(traffic: Traffic, place: SocketAddr, scope: Shutdown) -> Result<(), Infallible> {
    let token = scope.token().clone();
    let serving = async {
        let socket = retry_bind(place, || bind(place)).await;
        let (outside, port) = (Arc::new(socket), place.port());
        info!(%place, "listening for UDP");
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let received = outside.async_io(Interest::READABLE, || receive(&outside, &mut buffer)).await;
            let passed = match received {
                Ok((length, ends)) => {
                    forward_packet(&traffic, port, (&buffer[..length], ends), (&outside, &scope)).await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = passed {
                debug!(port, %error, "dropped a UDP packet");
            }
        }
    };
    token.run_until_cancelled(serving).await;
    Ok(())
}

fn bind(place: SocketAddr) -> io::Result<UdpSocket> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let family = if place.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, SocketType::DGRAM, flags, None)?;
    // Allow binding to a virtual IP that the host does not have yet.
    setsockopt(&socket, IpFreebind, &true)?;
    if place.is_ipv4() {
        setsockopt(&socket, Ipv4PacketInfo, &true)?;
    } else {
        setsockopt(&socket, Ipv6V6Only, &true)?;
        setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
    }
    rustix::net::bind(&socket, &place)?;
    UdpSocket::from_std(socket.into())
}

/// Forwards a UDP packet to the client's target. Chooses another target if that one was removed or is unhealthy.
async fn forward_packet(
    traffic: &Traffic,
    port: u16,
    (datagram, ends): (&[u8], Endpoints),
    (outside, scope): (&Arc<UdpSocket>, &Shutdown),
) -> io::Result<()> {
    let known = traffic.flows().find(port, ends);
    let flow = match known {
        Some(known) if known.target().is_healthy() && !known.target().is_draining() => known,
        known => {
            let busy = choose(traffic, port, ends)
                .ok_or_else(|| io::Error::other("no target is available or the source is not allowed"))?;
            match known.filter(|known| known.target().address == busy.target().address) {
                Some(same) => same,
                None => open(traffic, (port, ends), busy, (outside, scope)).await?,
            }
        }
    };
    flow.timeout.record_activity();
    flow.socket.send(datagram).await.map(drop)
}

fn choose(traffic: &Traffic, port: u16, (client, own): Endpoints) -> Option<InFlight> {
    // Retry if the chosen target was removed after the routing table was read. The retry reads the updated table, which
    // no longer contains that target.
    (0..limits::ATTEMPTS).find_map(|_| {
        let routes = traffic.routes();
        let listener = routes.find_udp(SocketAddr::new(own, port))?;
        if !routes.allows_client(listener, client, own) {
            return None;
        }
        let (target, _) = tcp::choose(listener, traffic.entropy(), client.ip(), &[])?;
        target.begin_request()
    })
}

async fn open(
    traffic: &Traffic,
    (port, endpoints): (u16, Endpoints),
    in_flight: InFlight,
    (outside, scope): (&Arc<UdpSocket>, &Shutdown),
) -> io::Result<Arc<Flow>> {
    let socket = connect_udp(in_flight.target().address).await?;
    let flow =
        Arc::new(Flow { endpoints, in_flight, socket, timeout: IdleTimeout::new(limits::UDP_FLOW_IDLE) });
    let (end, ended) = oneshot::channel();
    traffic.flows().insert(port, &flow, end);
    let (own, outside, port_ends) = (Arc::clone(&flow), Arc::clone(outside), scope.token().clone());
    scope.spawn("UDP flow", OnError::Log, async move {
        let target_leaves = own.target().scope.token().clone();
        let answering = own.timeout.unless_idle(own.relay_replies(&outside, &own.timeout));
        let is_left = tokio::select! {
            // Check first whether the target was removed, so that its last replies are relayed even if the client
            // already has a new UDP flow.
            biased;
            // Cancel-safe: both tokens stay cancelled.
            () = target_leaves.cancelled() => true,
            () = port_ends.cancelled() => true,
            // Cancel-safe: this `select!` runs only once.
            _ = ended => false,
            // Cancel-safe: a packet is read only when it is ready, and is forwarded immediately.
            _ = answering => false,
        };
        if is_left {
            // Relay the replies to requests that the target has already received.
            let last = IdleTimeout::new(limits::UDP_DRAIN_IDLE);
            last.unless_idle(own.relay_replies(&outside, &last)).await;
        }
        Ok::<(), Infallible>(())
    });
    Ok(flow)
}

/// Receives the next UDP packet. Returns its length, its source address and its destination IP.
fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Endpoints)> {
    let mut control = cmsg_space!(in6_pktinfo);
    let mut parts = [IoSliceMut::new(buffer)];
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
    let own = message.cmsgs()?.find_map(|said| match said {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(IpAddr::V4(Ipv4Addr::from(u32::from_be(info.ipi_spec_dst.s_addr))))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            Some(IpAddr::from(info.ipi6_addr.s6_addr)).filter(|own| !own.is_multicast())
        }
        _ => None,
    });
    let client = message.address.and_then(|address| {
        let ipv4 = address.as_sockaddr_in().map(|it| SocketAddr::V4((*it).into()));
        ipv4.or_else(|| address.as_sockaddr_in6().map(|it| SocketAddr::V6((*it).into())))
    });
    let ends = client.zip(own);
    Ok((
        message.bytes,
        ends.ok_or_else(|| io::Error::other("the packet has no source or destination address"))?,
    ))
}

fn send(socket: &UdpSocket, datagram: &[u8], (client, own): Endpoints) -> io::Result<()> {
    let (parts, client) = ([IoSlice::new(datagram)], SockaddrStorage::from(client));
    let send_from = |from: ControlMessage<'_>| {
        sendmsg(socket.as_raw_fd(), &parts, &[from], MsgFlags::empty(), Some(&client))
    };
    match own {
        IpAddr::V4(own) => send_from(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
            ipi_ifindex: 0,
            ipi_spec_dst: in_addr { s_addr: u32::from(own).to_be() },
            ipi_addr: in_addr { s_addr: 0 },
        }))?,
        IpAddr::V6(own) => send_from(ControlMessage::Ipv6PacketInfo(&in6_pktinfo {
            ipi6_ifindex: 0,
            ipi6_addr: in6_addr { s6_addr: own.octets() },
        }))?,
    };
    Ok(())
}

// === impl Flow ===

impl Flow {
    /// Relays the target's replies to the client for as long as the future is polled.
    async fn relay_replies(&self, outside: &UdpSocket, idle_timeout: &IdleTimeout) {
        loop {
            if self.socket.readable().await.is_err() {
                return;
            }
            let mut datagram = Vec::with_capacity(BUFFER_BYTES);
            // A closed port on the target shows up as an error here. Ignore it: health checks judge the target.
            if self.socket.try_recv_buf(&mut datagram).is_err() {
                continue;
            }
            idle_timeout.record_activity();
            let sent =
                outside.async_io(Interest::WRITABLE, || send(outside, &datagram, self.endpoints)).await;
            if let Err(error) = sent {
                debug!(%error, "dropped a UDP response");
            }
        }
    }
}
