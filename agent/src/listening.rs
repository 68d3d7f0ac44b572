//! Finds listening TCP ports by reading the kernel's socket tables, so the application sees no probe traffic.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The state of a listening socket. Source: `include/net/tcp_states.h`, `TCP_LISTEN`.
const LISTEN: &str = "0A";

/// A listening socket.
#[derive(Debug, PartialEq, Eq)]
struct Listener {
    address: SocketAddr,
    /// The connections that the kernel has completed, and that the application has not accepted.
    backlog: u32,
}

/// Returns the TCP ports with a listener on a non-loopback address in the network namespace of a process.
pub(crate) fn ports(process: u32) -> BTreeSet<u16> {
    let open = read(process).into_iter().filter(|listener| !listener.address.ip().is_loopback());
    open.map(|listener| listener.address.port()).collect()
}

/// Returns the addresses at which connections are accepted in the network namespace of a process. A server such as gunicorn
/// opens its port before it loads the application, and leaves connections waiting until then.
pub(crate) fn accepting(process: u32) -> Vec<SocketAddr> {
    let served = read(process).into_iter().filter(|listener| listener.backlog == 0);
    served.map(|listener| listener.address).collect()
}

fn read(process: u32) -> Vec<Listener> {
    let read =
        |table: &str| std::fs::read_to_string(format!("/proc/{process}/net/{table}")).unwrap_or_default();
    ["tcp", "tcp6"].into_iter().flat_map(|table| listeners(&read(table)).collect::<Vec<_>>()).collect()
}

/// Returns the listening sockets in a socket table, whose lines look like
/// `0: 00000000:1F90 00000000:0000 0A 00000000:00000002 …`.
fn listeners(table: &str) -> impl Iterator<Item = Listener> {
    table.lines().skip(1).filter_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        let (local, _remote, state) = (columns.next()?, columns.next()?, columns.next()?);
        let (_, backlog) = columns.next().filter(|_| state == LISTEN)?.split_once(':')?;
        let (address, port) = local.rsplit_once(':')?;
        Some(Listener {
            address: SocketAddr::new(self::address(address)?, u16::from_str_radix(port, 16).ok()?),
            backlog: u32::from_str_radix(backlog, 16).ok()?,
        })
    })
}

/// Parses an address from the kernel's socket table: hexadecimal four-byte words, each in native byte order.
fn address(text: &str) -> Option<IpAddr> {
    let word = |at: usize| u32::from_str_radix(text.get(at * 8..at * 8 + 8)?, 16).ok().map(u32::to_ne_bytes);
    if text.len() == 8 {
        return Some(Ipv4Addr::from(word(0)?).into());
    }
    let words: Vec<u8> = (0..4).map(word).collect::<Option<Vec<_>>>()?.concat();
    let whole: [u8; 16] = words.try_into().ok()?;
    Some(Ipv6Addr::from(whole).to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_endian = "little")]
    #[test]
    fn listening_sockets_are_read_with_their_addresses() {
        let line =
            |local: &str, state: &str| format!("   0: {local} 00000000:0000 {state} 00000000:00000000\n");
        let table = [
            "  sl  local_address rem_address   st\n".to_owned(),
            line("00000000:1F90", "0A"),
            line("0100007F:1F91", "0A"),
            line("00000000:1F92", "01"),
            line("00000000000000000000000000000000:1F93", "0A"),
            line("00000000000000000000000001000000:1F94", "0A"),
            line("0000000000000000FFFF00000100007F:1F95", "0A"),
        ];
        let found = Vec::from_iter(listeners(&table.concat()).map(|listener| listener.address.to_string()));
        assert_eq!(found, ["0.0.0.0:8080", "127.0.0.1:8081", "[::]:8083", "[::1]:8084", "127.0.0.1:8085"]);
        assert_eq!(listeners("").count(), 0);
    }

    #[test]
    fn finds_a_listener_of_this_process() {
        let listener = std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(ports(std::process::id()).contains(&port));
    }

    #[test]
    fn a_listener_with_a_waiting_connection_is_not_accepting() {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        assert!(!ports(std::process::id()).contains(&address.port()), "loopback does not count");
        let _client = std::net::TcpStream::connect(address).unwrap();
        assert!(!accepting(std::process::id()).contains(&address));
        listener.accept().unwrap();
        assert!(accepting(std::process::id()).contains(&address));
    }
}
