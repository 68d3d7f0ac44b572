//! Version 2 of the PROXY protocol, which passes the client's address to a target. Source: the PROXY protocol, section
//! 2.2.

use std::net::{IpAddr, SocketAddr};

/// The complete PROXY protocol header for the proxy's own connections, such as health checks: command LOCAL and no
/// addresses.
pub(crate) const LOCAL: &[u8; 16] = b"\r\n\r\n\0\r\nQUIT\n\x20\x00\x00\x00";

/// The starts of PROXY protocol headers: the signature, command PROXY, TCP over a family, and the length of the addresses.
const PROXY_IPV4: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c";
const PROXY_IPV6: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x21\x00\x24";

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
