//! Telling the neighbours of a link which host has an address, and hearing when another one says that it does. Source: RFC 826 and RFC 5227.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{LinkAddr, MsgFlags, recvfrom, sendto};
use rustix::net::{AddressFamily, Protocol, RawProtocol, SocketFlags, SocketType, socket_with};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Of Ethernet.
pub(crate) type Hardware = [u8; 6];

/// What frames of this kind have as their type. Source: RFC 826.
const KIND: u16 = 0x0806;
/// Ethernet and IPv4, and the lengths of their addresses.
const BETWEEN: [u8; 6] = [0, 1, 8, 0, 6, 4];
const EVERYBODY: Hardware = [0xff; 6];
/// Of the frame, and in it: where a sender stands.
const BYTES: usize = 56;
const SENDER: usize = 22;
/// Where the padding starts, which other hosts ignore. Proxies put this marker and the revision of their assignment there.
const PADDING: usize = 42;
const MARKER: &[u8] = b"berth1";

/// A host's statement that it has an address.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) sender: Hardware,
    pub(crate) address: Ipv4Addr,
    /// 0 unless it comes from a proxy with a controller session.
    pub(crate) revision: u64,
}

/// Hears and tells what there is to say of addresses, on all links. To the runtime it is like any socket for datagrams.
#[derive(Debug)]
pub(crate) struct Neighbours(UdpSocket);

// === impl Neighbours ===

impl Neighbours {
    pub(crate) fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let protocol = RawProtocol::new(KIND.to_be().into()).map(Protocol::from_raw);
        let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, protocol)?;
        Ok(Self(UdpSocket::from_std(socket.into())?))
    }

    /// Says on a link that its host has an address now.
    pub(crate) fn tell(&self, link: &LinkAddr, address: Ipv4Addr, revision: u64) -> io::Result<()> {
        let frame = announcement(link.addr().unwrap_or_default(), address, revision);
        sendto(self.0.as_raw_fd(), &frame, link, MsgFlags::empty())?;
        Ok(())
    }

    /// The next claim, and the index of the link that it came on. Cancel-safe: a frame is taken only once it is there.
    pub(crate) async fn hear(&self) -> io::Result<(Claim, usize)> {
        let mut frame = [0; BYTES];
        loop {
            let reading = || Ok(recvfrom::<LinkAddr>(self.0.as_raw_fd(), &mut frame)?);
            let (length, link) = self.0.async_io(Interest::READABLE, reading).await?;
            if let Some(said) = claim(&frame[..length.min(BYTES)]).zip(link.map(|link| link.ifindex())) {
                return Ok(said);
            }
        }
    }
}

/// To everybody: a question about the own address, which those that know it learn from.
fn announcement(own: Hardware, address: Ipv4Addr, revision: u64) -> Vec<u8> {
    let mut frame = [&EVERYBODY[..], &own, &KIND.to_be_bytes(), &BETWEEN, &[0, 1]].concat();
    for target in [own, [0; 6]] {
        frame.extend(target);
        frame.extend(address.octets());
    }
    frame.extend(MARKER);
    frame.extend(revision.to_be_bytes());
    frame
}

/// Who sent a frame, and which address it has. Nothing where it is of another kind, or its sender has none yet.
pub(crate) fn claim(frame: &[u8]) -> Option<Claim> {
    let begins = [&KIND.to_be_bytes()[..], &BETWEEN].concat();
    if !frame.get(12..)?.starts_with(&begins) {
        return None;
    }
    let sender = frame.get(SENDER..SENDER + 6)?.try_into().ok()?;
    let address: [u8; 4] = frame.get(SENDER + 6..SENDER + 10)?.try_into().ok()?;
    let address = Ipv4Addr::from(address);
    let revision = frame.get(PADDING..BYTES).and_then(|rest| rest.strip_prefix(MARKER)?.try_into().ok());
    let revision = revision.map_or(0, u64::from_be_bytes);
    (!address.is_unspecified()).then_some(Claim { sender, address, revision })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_told_is_heard_and_nothing_else_is() {
        let (own, address) = ([2, 0, 0, 0, 0, 9], Ipv4Addr::new(10, 0, 0, 7));
        let frame = announcement(own, address, 7);
        assert_eq!((frame.len(), claim(&frame)), (BYTES, Some(Claim { sender: own, address, revision: 7 })));
        assert_eq!(claim(&frame[..PADDING]), Some(Claim { sender: own, address, revision: 0 }));
        for length in 0..32 {
            assert_eq!(claim(&frame[..length]), None, "{length} bytes");
        }
        assert_eq!(claim(&announcement(own, Ipv4Addr::UNSPECIFIED, 7)), None, "a probe claims nothing");
        assert_eq!(claim(&[&frame[..13], &[0], &frame[14..]].concat()), None, "another kind");
    }
}
