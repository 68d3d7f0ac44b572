//! Sends and receives ARP packets, to announce this host's virtual IPs and to detect other hosts that claim them.
//! Source: RFC 826 and RFC 5227.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{LinkAddr, MsgFlags, recvfrom, sendto};
use rustix::net::{AddressFamily, Protocol, RawProtocol, SocketFlags, SocketType, socket_with};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// An Ethernet (MAC) address.
pub(crate) type MacAddress = [u8; 6];

/// The EtherType of ARP. Source: RFC 826.
const ETHERTYPE_ARP: u16 = 0x0806;
/// The start of the ARP header: hardware type Ethernet, protocol type IPv4, and the lengths of their addresses.
const ETHERNET_IPV4: [u8; 6] = [0, 1, 8, 0, 6, 4];
const BROADCAST: MacAddress = [0xff; 6];
/// The length of an ARP announcement frame, including the marker and revision in its padding.
const FRAME_BYTES: usize = 56;
const SENDER: usize = 22;
/// The offset of the ARP operation in the frame.
const OPERATION: usize = 20;
const TARGET: usize = 38;
const REQUEST: [u8; 2] = [0, 1];
/// The offset of the ARP frame's padding, which other hosts ignore. Proxies fill it with `MARKER` and the revision at
/// which they were assigned their virtual IPs.
const PADDING: usize = 42;
const MARKER: &[u8] = b"berth1";

/// An ARP request or reply. In a probe, `source` is 0.0.0.0. In the reply to a probe, `target` is 0.0.0.0.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Packet {
    pub(crate) is_request: bool,
    pub(crate) sender: MacAddress,
    pub(crate) source: Ipv4Addr,
    pub(crate) target: Ipv4Addr,
    /// The revision of the sender's virtual IP assignment. 0 unless the sender is a proxy with a controller session.
    pub(crate) revision: u64,
}

/// A raw socket for ARP on all interfaces. It is wrapped in a `UdpSocket` only so that Tokio can poll it.
#[derive(Debug)]
pub(crate) struct ArpSocket(UdpSocket);

// === impl ArpSocket ===

impl ArpSocket {
    pub(crate) fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let protocol = RawProtocol::new(ETHERTYPE_ARP.to_be().into()).map(Protocol::from_raw);
        let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, protocol)?;
        Ok(Self(UdpSocket::from_std(socket.into())?))
    }

    /// Broadcasts a gratuitous ARP on `link`, announcing that this host has `address`.
    pub(crate) fn announce(&self, link: &LinkAddr, address: Ipv4Addr, revision: u64) -> io::Result<()> {
        let frame = announcement(link.addr().unwrap_or_default(), address, revision);
        sendto(self.0.as_raw_fd(), &frame, link, MsgFlags::empty())?;
        Ok(())
    }

    /// Sends an ARP probe, which checks whether another host has `address` without changing any ARP cache.
    pub(crate) fn probe(&self, link: &LinkAddr, address: Ipv4Addr) -> io::Result<()> {
        let frame = request(link.addr().unwrap_or_default(), Ipv4Addr::UNSPECIFIED, address);
        sendto(self.0.as_raw_fd(), &frame, link, MsgFlags::empty())?;
        Ok(())
    }

    /// Returns the next ARP packet and the index of the interface that received it. Cancel-safe: a frame is read only
    /// when it is ready.
    pub(crate) async fn receive(&self) -> io::Result<(Packet, usize)> {
        let mut frame = [0; FRAME_BYTES];
        loop {
            let reading = || Ok(recvfrom::<LinkAddr>(self.0.as_raw_fd(), &mut frame)?);
            let (length, link) = self.0.async_io(Interest::READABLE, reading).await?;
            if let Some(said) = parse(&frame[..length.min(FRAME_BYTES)]).zip(link.map(|link| link.ifindex()))
            {
                return Ok(said);
            }
        }
    }
}

/// Builds a gratuitous ARP: a broadcast request for the sender's own address, which updates existing ARP cache entries.
fn announcement(own: MacAddress, address: Ipv4Addr, revision: u64) -> Vec<u8> {
    let mut frame = request(own, address, address);
    frame.extend(MARKER);
    frame.extend(revision.to_be_bytes());
    frame
}

fn request(own: MacAddress, source: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let header = [&BROADCAST[..], &own, &ETHERTYPE_ARP.to_be_bytes(), &ETHERNET_IPV4, &REQUEST].concat();
    [&header[..], &own, &source.octets(), &[0; 6], &target.octets()].concat()
}

/// Parses an Ethernet frame. Returns `None` if it is truncated or not ARP for IPv4.
pub(crate) fn parse(frame: &[u8]) -> Option<Packet> {
    let begins = [&ETHERTYPE_ARP.to_be_bytes()[..], &ETHERNET_IPV4].concat();
    if !frame.get(12..)?.starts_with(&begins) {
        return None;
    }
    let sender = frame.get(SENDER..SENDER + 6)?.try_into().ok()?;
    let address = |at: usize| <[u8; 4]>::try_from(frame.get(at..at + 4)?).ok().map(Ipv4Addr::from);
    let is_request = frame.get(OPERATION..SENDER)? == REQUEST;
    let revision =
        frame.get(PADDING..FRAME_BYTES).and_then(|rest| rest.strip_prefix(MARKER)?.try_into().ok());
    let revision = revision.map_or(0, u64::from_be_bytes);
    Some(Packet { is_request, sender, source: address(SENDER + 6)?, target: address(TARGET)?, revision })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcements_and_probes_parse_and_other_frames_do_not() {
        let (own, address) = ([2, 0, 0, 0, 0, 9], Ipv4Addr::new(10, 0, 0, 7));
        let frame = announcement(own, address, 7);
        let packet = |source, revision| {
            Some(Packet { is_request: true, sender: own, source, target: address, revision })
        };
        assert_eq!((frame.len(), parse(&frame)), (FRAME_BYTES, packet(address, 7)));
        assert_eq!(parse(&frame[..PADDING]), packet(address, 0));
        for length in 0..PADDING {
            assert_eq!(parse(&frame[..length]), None, "{length} bytes");
        }
        assert_eq!(parse(&request(own, Ipv4Addr::UNSPECIFIED, address)), packet(Ipv4Addr::UNSPECIFIED, 0));
        assert_eq!(parse(&[&frame[..13], &[0], &frame[14..]].concat()), None, "another kind");
    }
}
