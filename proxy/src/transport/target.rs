//! Opens sockets to targets.
//!
//! A host without IPv6 reaches a task's IPv6 address at its IPv4 address. Otherwise its proxy would fail every request
//! to an IPv6 target group, and vote healthy tasks unhealthy.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use nix::libc::{EADDRNOTAVAIL, EAFNOSUPPORT, ENETUNREACH};
use tokio::net::{TcpStream, UdpSocket};

/// The start of all tasks' IPv6 addresses, which end with their IPv4 addresses. Source: the model's `ec2::ipv6`.
const TASK_PREFIX: [u16; 2] = [0xfdbe, 0x27be];

pub(crate) async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let ipv4 = match TcpStream::connect(address).await {
        Ok(stream) => return Ok(stream),
        Err(error) => fallback(address, error)?,
    };
    TcpStream::connect(ipv4).await
}

pub(crate) async fn connect_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    match open_udp(address).await {
        Ok(socket) => Ok(socket),
        Err(error) => open_udp(fallback(address, error)?).await,
    }
}

async fn open_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let any =
        if address.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    Ok(socket)
}

/// Returns the address to try after `error`, or else that error.
fn fallback(address: SocketAddr, error: io::Error) -> io::Result<SocketAddr> {
    match (address.ip(), error.raw_os_error()) {
        (IpAddr::V6(ip), Some(EADDRNOTAVAIL | EAFNOSUPPORT | ENETUNREACH))
            if ip.segments().starts_with(&TASK_PREFIX) =>
        {
            let [.., a, b, c, d] = ip.octets();
            Ok(SocketAddr::from(([a, b, c, d], address.port())))
        }
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_without_ipv6_falls_back_and_only_for_tasks() {
        let after =
            |address: &str, code| fallback(address.parse().unwrap(), io::Error::from_raw_os_error(code)).ok();
        assert_eq!(
            after("[fdbe:27be:1::a00:7]:80", EAFNOSUPPORT),
            Some(SocketAddr::from(([10, 0, 0, 7], 80)))
        );
        assert_eq!(after("[fdbe:27be:1::a00:7]:80", nix::libc::ECONNREFUSED), None);
        assert_eq!(after("[fd00::a00:7]:80", EAFNOSUPPORT), None);
    }
}
