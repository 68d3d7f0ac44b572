//! Forwards queries for names that Berth does not serve to the host's DNS servers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use domain::base::Message;
use domain::base::iana::Rcode;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use resolv_conf::{Config, ScopedIp};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout};

use crate::endpoint::ADDRESS;

/// The file that lists the host's DNS servers. Source: resolv.conf(5).
const FILE: &str = "/etc/resolv.conf";
const PORT: u16 = 53;
/// The cap on `options timeout`. Source: resolv.conf(5).
const MAX_TIMEOUT_S: u32 = 30;
/// How long to wait for a server before also querying the next one. Clients give up after 5 s.
const HEAD_START: Duration = Duration::from_secs(2);
/// How long to wait for a DNS server that failed to respond within the last [`UNRESPONSIVE_PERIOD`]. Used instead of
/// [`HEAD_START`].
const SHORT_HEAD_START: Duration = Duration::from_millis(200);
const UNRESPONSIVE_PERIOD: Duration = Duration::from_secs(30);
/// Size of the receive buffer, which is larger than any DNS response.
const BUFFER_BYTES: usize = 1 << 16;

/// A client for the host's DNS servers, which reloads resolv.conf when the file changes.
#[derive(Debug, Default)]
pub(super) struct Upstream {
    settings: Mutex<(Option<FileVersion>, Settings)>,
    unresponsive_at: Mutex<BTreeMap<SocketAddr, Instant>>,
    rotation: AtomicUsize,
}

/// A file's modification time, inode and size, which show whether it has changed.
type FileVersion = (Option<SystemTime>, u64, u64);

/// The part of resolv.conf that applies to forwarded queries.
#[derive(Clone, Debug, Default)]
struct Settings {
    servers: Vec<SocketAddr>,
    timeout: Duration,
    rotate: bool,
    use_tcp: bool,
}

/// Returns the IPv4 addresses of the host's DNS servers.
pub(super) fn servers() -> Vec<Ipv4Addr> {
    let address =
        |server: SocketAddr| if let IpAddr::V4(address) = server.ip() { Some(address) } else { None };
    Upstream::default().settings().servers.into_iter().filter_map(address).collect()
}

// === impl Upstream ===

impl Upstream {
    fn settings(&self) -> Settings {
        let version = std::fs::metadata(FILE).ok().map(|file| (file.modified().ok(), file.ino(), file.len()));
        let mut known = self.settings.lock();
        if known.0 != version || version.is_none() {
            *known = (version, read(&std::fs::read(FILE).unwrap_or_default()));
            self.unresponsive_at.lock().clear();
        }
        known.1.clone()
    }

    /// Forwards a query to the host's DNS servers, and returns their response unchanged unless it has to be truncated
    /// for UDP.
    pub(super) async fn forward(&self, question: &[u8], over_tcp: bool) -> Option<Vec<u8>> {
        let settings = self.settings();
        let use_tcp = over_tcp || settings.use_tcp;
        let query = |server| async move {
            if use_tcp {
                query_over_tcp(server, question).await.ok()
            } else {
                query_over_udp(server, question).await.ok()
            }
        };
        let response = self.fail_over(settings, query).await?;
        if use_tcp == over_tcp { Some(response) } else { super::response::fit_datagram(question, response) }
    }

    /// Queries the servers in turn, and returns the first usable response, or else the last failure. A slow server's
    /// response is still accepted after the next server has been queried.
    async fn fail_over<F>(&self, settings: Settings, query: impl Fn(SocketAddr) -> F) -> Option<Vec<u8>>
    where
        F: Future<Output = Option<Vec<u8>>>,
    {
        let mut servers = settings.servers;
        if settings.rotate && !servers.is_empty() {
            let first = self.rotation.fetch_add(1, Ordering::Relaxed) % servers.len();
            servers.rotate_left(first);
        }
        let (mut servers, mut in_flight, mut failure) = (servers.into_iter(), FuturesUnordered::new(), None);
        loop {
            let next = servers.next();
            if let Some(server) = next {
                let response = timeout(settings.timeout, query(server));
                in_flight.push(async move { (server, response.await) });
            }
            let was_silent = next.is_some_and(|server| self.was_unresponsive(server));
            let head_start = if was_silent { SHORT_HEAD_START } else { HEAD_START };
            match timeout(head_start, in_flight.next()).await {
                Ok(None) => return failure,
                Ok(Some((server, Ok(response)))) => {
                    self.unresponsive_at.lock().remove(&server);
                    if response.as_deref().is_some_and(is_usable) {
                        return response;
                    }
                    failure = response.or(failure);
                }
                Ok(Some((server, Err(_)))) => self.mark_unresponsive(server),
                Err(_) => {
                    next.filter(|_| !was_silent).into_iter().for_each(|server| self.mark_unresponsive(server))
                }
            }
        }
    }

    fn was_unresponsive(&self, server: SocketAddr) -> bool {
        self.unresponsive_at.lock().get(&server).is_some_and(|at| at.elapsed() < UNRESPONSIVE_PERIOD)
    }

    fn mark_unresponsive(&self, server: SocketAddr) {
        self.unresponsive_at.lock().insert(server, Instant::now());
    }
}

/// Returns the host's DNS search domains.
pub(super) fn search_domains() -> Vec<String> {
    let (config, _skipped) = Config::parse_with_errors(&std::fs::read(FILE).unwrap_or_default());
    config.get_last_search_or_domain().cloned().collect()
}

/// Parses resolv.conf. Like glibc, skips invalid lines and defaults to a server on localhost. Omits this resolver's own
/// address.
fn read(text: &[u8]) -> Settings {
    let (config, _skipped) = Config::parse_with_errors(String::from_utf8_lossy(text).as_bytes());
    let mut servers: Vec<_> = config.nameservers.iter().map(socket_address).collect();
    if servers.is_empty() {
        servers.push((Ipv4Addr::LOCALHOST, PORT).into());
    }
    servers.retain(|server| server.ip() != IpAddr::V4(ADDRESS));
    let timeout = Duration::from_secs(config.timeout.clamp(1, MAX_TIMEOUT_S).into());
    Settings { servers, timeout, rotate: config.rotate, use_tcp: config.use_vc }
}

fn socket_address(server: &ScopedIp) -> SocketAddr {
    let ScopedIp::V6(address, Some(zone)) = server else { return (IpAddr::from(server), PORT).into() };
    let index = zone.parse().or_else(|_| nix::net::if_::if_nametoindex(zone.as_str()));
    SocketAddrV6::new(*address, PORT, 0, index.unwrap_or(0)).into()
}

/// Returns whether a DNS response is usable. A server error is not, and nor is the empty response of a server that does
/// not recurse. In those cases the next server is worth trying.
fn is_usable(response: &[u8]) -> bool {
    Message::from_octets(response).is_ok_and(|message| {
        let header = message.header();
        match header.rcode() {
            Rcode::SERVFAIL | Rcode::NOTIMP | Rcode::REFUSED => false,
            Rcode::NOERROR => {
                header.ra() || header.aa() || header.tc() || message.header_counts().ancount() > 0
            }
            _ => true,
        }
    })
}

/// Sends a query over UDP. Each query uses a new source port, which an attacker would have to guess to spoof the
/// response.
async fn query_over_udp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let any: SocketAddr = if server.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0_u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut response = Vec::with_capacity(BUFFER_BYTES);
    loop {
        response.clear();
        socket.recv_buf(&mut response).await?;
        // The first two bytes are the message id, which must match the query's.
        if response.get(..2) == question.get(..2) {
            return Ok(response);
        }
    }
}

async fn query_over_tcp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    write(&mut stream, question).await?;
    read_one(&mut stream).await
}

/// Writes a length-prefixed DNS message. Source: RFC 1035, section 4.2.2.
pub(super) async fn write(stream: &mut TcpStream, message: &[u8]) -> std::io::Result<()> {
    let length = u16::try_from(message.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}

/// Reads a length-prefixed DNS message, the counterpart of [`write()`].
pub(super) async fn read_one(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resolver_never_forwards_to_itself() {
        let text =
            b"search prod\nnameserver 169.254.170.2\nnameserver 10.0.0.2\nnameserver fd00::1 # second\n";
        assert_eq!(servers(text), ["10.0.0.2:53", "[fd00::1]:53"]);
    }

    fn servers(text: &[u8]) -> Vec<String> {
        read(text).servers.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn invalid_lines_are_skipped_as_in_glibc() {
        let tails: [&[u8]; 6] =
            [b"\noptions retry:2", b" 10.0.0.3", b"\ndomain a b", b"\nnameserver x", b" # \xe9", b"\r\nfoo"];
        for tail in tails {
            assert_eq!(servers(&[b"nameserver 10.0.0.2", tail].concat()), ["10.0.0.2:53"], "{tail:?}");
        }
        assert_eq!(servers(b"options ndots:5\n"), ["127.0.0.1:53"]);
        assert_eq!(servers(b"nameserver fe80::1%lo"), ["[fe80::1%1]:53"]);
    }

    /// Runs two consecutive lookups against two servers. For each lookup, returns which server responded and the
    /// simulated time in milliseconds.
    async fn lookups(options: &str, delays_and_codes: [(u64, u8); 2]) -> Vec<(u8, u128)> {
        let settings =
            read(format!("nameserver 10.0.0.1\nnameserver 10.0.0.2\noptions {options}").as_bytes());
        let (upstream, first, mut seen) = (Upstream::default(), settings.servers[0], Vec::new());
        let query = |server| async move {
            let (seconds, code) = delays_and_codes[usize::from(server != first)];
            let _ = timeout(Duration::from_secs(seconds), std::future::pending::<()>()).await;
            Some(vec![u8::from(server != first), 0, 0x80, 0x80 | code, 0, 0, 0, 0, 0, 0, 0, 0])
        };
        for _ in 0..2 {
            let start = Instant::now();
            let response = upstream.fail_over(settings.clone(), query).await.unwrap();
            seen.push((response[0], start.elapsed().as_millis()));
        }
        seen
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_server_is_queried_when_one_fails_or_is_silent() {
        let (good, silent) = ((0, 0), (99, 0));
        for code in [2, 4, 5] {
            assert_eq!(lookups("", [(0, code), good]).await, [(1, 0), (1, 0)]);
        }
        assert_eq!(lookups("", [(0, 3), good]).await, [(0, 0), (0, 0)], "NXDOMAIN is final");
        assert_eq!(lookups("", [silent, good]).await, [(1, 2_000), (1, 200)]);
        assert_eq!(lookups("timeout:1 rotate", [silent, good]).await, [(1, 1_000), (1, 0)]);
        assert_eq!(lookups("", [(4, 0), silent]).await, [(0, 4_000), (0, 4_000)]);
    }
}
