//! The packets of probes. They are ICMP echo requests, which the peer's kernel answers, whatever its agent's version
//! or load.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with, sockopt};

/// The first bytes of the payload of a probe that takes the path of tasks.
pub(crate) const PATH_MARKER: [u8; 4] = *b"brtP";
/// The first bytes of the payload of a probe that goes from host to host.
const HOST_MARKER: [u8; 4] = *b"brtH";

/// The size of an IP header without options. Source: RFC 791.
const IP_HEADER_BYTES: usize = 20;
/// The size of the smallest probe: the IP header, the ICMP header, the marker and two addresses.
pub(super) const SMALL_BYTES: usize = 40;
/// The size of the largest probe, which is the MTU of a task's interface.
const LARGE_BYTES: usize = 1_500;
/// The ICMP types. Source: RFC 792.
const REQUEST: u8 = 8;
const REPLY: u8 = 0;

/// The way that a probe takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// Between the hosts' own addresses.
    Host,
    /// The path of tasks.
    Path,
}

/// A probe, which its reply repeats. Hosts are named by the first address of their block, which NAT does not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Echo {
    pub(super) way: Way,
    pub(super) round: u16,
    pub(super) from: Ipv4Addr,
    pub(super) to: Ipv4Addr,
    /// The size of the whole IP packet.
    pub(super) bytes: usize,
}

/// A probe that this host received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Received {
    Request(Echo),
    Reply(Echo),
}

/// A raw ICMP socket that never blocks. It is wrapped in the standard library's type for datagrams.
#[derive(Debug)]
pub(super) struct Socket(UdpSocket);

/// Returns the size of the largest packet that the kernel sends to `address` in one piece, if it has a route.
pub(super) fn path_mtu(address: Ipv4Addr) -> Option<usize> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    // This only looks up the route, and sends nothing.
    socket.connect((address, 9)).ok()?;
    let mtu = usize::try_from(sockopt::ip_mtu(&socket).ok()?).ok()?;
    Some(mtu.clamp(SMALL_BYTES, LARGE_BYTES))
}

// === impl Socket ===

impl Socket {
    pub(super) fn open() -> io::Result<Self> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP))?;
        Ok(Self(UdpSocket::from(socket)))
    }

    /// Sends a probe. One that cannot be sent counts as lost.
    pub(super) fn send(&self, echo: Echo, address: Ipv4Addr) {
        let _ = self.0.send_to(&echo.request(), (address, 0));
    }

    /// Returns the probes among the next `limit` packets that have arrived.
    pub(super) fn receive(&self, limit: usize) -> Vec<Received> {
        let (mut buffer, mut received) = ([0; LARGE_BYTES], Vec::new());
        for _ in 0..limit {
            let Ok(length) = self.0.recv(&mut buffer) else { break };
            received.extend(buffer.get(..length).and_then(Received::from_packet));
        }
        received
    }
}

// === impl Echo ===

impl Echo {
    /// Returns the ICMP message, to which the kernel adds the IP header.
    fn request(self) -> Vec<u8> {
        // Each round and way has its own identifier, so that connection tracking translates each one anew.
        let (marker, identifier) = match self.way {
            Way::Host => (HOST_MARKER, self.round << 1),
            Way::Path => (PATH_MARKER, (self.round << 1) | 1),
        };
        let mut message = vec![REQUEST, 0, 0, 0];
        message.extend(identifier.to_be_bytes());
        message.extend(self.round.to_be_bytes());
        message.extend([marker, self.from.octets(), self.to.octets()].concat());
        message.resize(self.bytes.max(SMALL_BYTES) - IP_HEADER_BYTES, 0);
        // The checksum of RFC 1071. The padding is zero, and adds nothing.
        let (words, _) = message.as_chunks::<2>();
        let sum: u32 = words.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
        let sum = (sum >> 16) + (sum & 0xffff);
        let [_, _, high, low] = (!(sum + (sum >> 16))).to_be_bytes();
        message[2..4].copy_from_slice(&[high, low]);
        message
    }
}

// === impl Received ===

impl Received {
    /// Returns the probe in an IP packet, or `None` if it is any other ICMP message.
    fn from_packet(packet: &[u8]) -> Option<Self> {
        let (words, _) = packet.get(IP_HEADER_BYTES..)?.as_chunks::<4>();
        let [[kind, ..], [_, _, high, low], marker, from, to] = *words.first_chunk::<5>()?;
        let way = match marker {
            HOST_MARKER => Way::Host,
            PATH_MARKER => Way::Path,
            _ => return None,
        };
        let round = u16::from_be_bytes([high, low]);
        let echo = Echo { way, round, from: from.into(), to: to.into(), bytes: packet.len() };
        match kind {
            REQUEST => Some(Self::Request(echo)),
            REPLY => Some(Self::Reply(echo)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_of_any_size_has_a_valid_checksum_and_is_read_back() {
        for (bytes, round) in (SMALL_BYTES..=LARGE_BYTES).zip((0..=u16::MAX).rev().step_by(43)) {
            let way = if bytes < 700 { Way::Host } else { Way::Path };
            let echo =
                Echo { way, round, from: Ipv4Addr::new(10, 80, 255, 0), to: Ipv4Addr::BROADCAST, bytes };
            let message = echo.request();
            let (words, _) = message.as_chunks::<2>();
            let sum: u32 = words.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
            assert_eq!(sum % 0xffff, 0, "{echo:?}");
            let mut packet = [vec![0; IP_HEADER_BYTES], message].concat();
            assert_eq!(Received::from_packet(&packet), Some(Received::Request(echo)));
            packet[IP_HEADER_BYTES] = REPLY;
            assert_eq!(Received::from_packet(&packet), Some(Received::Reply(echo)));
            assert_eq!(Received::from_packet(&packet[..bytes % SMALL_BYTES]), None, "cut short");
            assert_eq!(Received::from_packet(&vec![0; bytes]), None, "another program's ping");
        }
    }
}
