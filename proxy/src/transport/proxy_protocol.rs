//! The PROXY protocol, which passes a client's address on. Targets get version 2, and a load balancer in front may send
//! either version. Source: the PROXY protocol, section 2.

use std::net::{IpAddr, SocketAddr};

use parking_lot::Mutex;
use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::limits;

static WARNED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// The complete PROXY protocol header for the proxy's own connections, such as health checks: command LOCAL and no
/// addresses.
pub(crate) const LOCAL: &[u8; 16] = b"\r\n\r\n\0\r\nQUIT\n\x20\x00\x00\x00";

/// The starts of PROXY protocol headers: the signature, command PROXY, TCP over a family, and the length of the addresses.
const PROXY_IPV4: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c";
const PROXY_IPV6: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x21\x00\x24";

/// Reads the header with which a load balancer begins a connection, and nothing after it. Returns the client, which is
/// `peer` for a health check, or `None` if there is no valid header.
pub(crate) async fn read_client(stream: &mut TcpStream, peer: SocketAddr) -> Option<SocketAddr> {
    let read = async {
        let (mut bytes, mut consumed) = (vec![0; limits::PROXY_HEADER_BYTES], 0);
        loop {
            let end = consumed + stream.peek(&mut bytes[consumed..]).await.ok().filter(|count| *count > 0)?;
            let (client, length) = match ProxyHeader::parse(&bytes[..end], ParseConfig::default()) {
                Ok((header, length)) => (Some(header.proxied_address().map_or(peer, |it| it.source)), length),
                Err(Error::BufferTooShort) if end < bytes.len() => (None, end),
                Err(_) => {
                    warn_of(peer);
                    return None;
                }
            };
            consumed += stream.read_exact(bytes.get_mut(consumed..length)?).await.ok()?;
            if let Some(client) = client {
                return Some(SocketAddr::new(client.ip().to_canonical(), client.port()));
            }
        }
    };
    timeout(limits::PROXY_HEADER_TIMEOUT, read).await.ok()?
}

fn warn_of(peer: SocketAddr) {
    let mut warned_at = WARNED_AT.lock();
    if warned_at.is_none_or(|at| at.elapsed() >= limits::WARNING_INTERVAL) {
        *warned_at = Some(Instant::now());
        tracing::warn!(%peer, "rejected a connection without a PROXY protocol header; see `berth ingress describe`");
    }
}

/// Builds the PROXY protocol header for a connection from `peer` to `own`.
pub(crate) fn proxy_header(peer: SocketAddr, own: SocketAddr) -> Vec<u8> {
    let wide = |address: IpAddr| match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    };
    let mut text = match (peer.ip(), own.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => [PROXY_IPV4, &from.octets(), &to.octets()].concat(),
        (from, to) => [PROXY_IPV6, &wide(from), &wide(to)].concat(),
    };
    text.extend(peer.port().to_be_bytes().into_iter().chain(own.port().to_be_bytes()));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_carries_both_addresses_and_ports() {
        let address = |text: &str| text.parse().expect("the address is valid");
        let text = proxy_header(address("192.0.2.1:258"), address("10.0.0.1:80"));
        assert_eq!(text[..12], *b"\r\n\r\n\0\r\nQUIT\n");
        assert_eq!(text[12..], [0x21, 0x11, 0, 12, 192, 0, 2, 1, 10, 0, 0, 1, 1, 2, 0, 80]);
    }
}
