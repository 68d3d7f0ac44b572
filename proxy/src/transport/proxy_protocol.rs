//! Version 2 of the PROXY protocol, which passes the client's address to a target. Source: the PROXY protocol, section
//! 2.2.

use std::net::{IpAddr, SocketAddr};

/// The complete PROXY protocol header for the proxy's own connections, such as health checks: command LOCAL and no
/// addresses.
pub(crate) const LOCAL: &[u8; 16] = b"\r\n\r\n\0\r\nQUIT\n\x20\x00\x00\x00";

/// The start of a PROXY protocol header: the signature, command PROXY, TCP over IPv4, and the length of the addresses.
const PROXY: &[u8; 16] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c";

/// Builds the PROXY protocol header for a connection from `peer` to `own`. An IPv6 address is sent as 0.0.0.0.
pub(crate) fn proxy_header(peer: SocketAddr, own: SocketAddr) -> Vec<u8> {
    let octets = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(address) => address.octets(),
        IpAddr::V6(_) => [0; 4],
    };
    let mut text = PROXY.to_vec();
    text.extend(octets(peer).into_iter().chain(octets(own)));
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
