//! Serves DNS queries from tasks over UDP and TCP.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use parking_lot::RwLock;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::response::{self, Reply};
use super::table::Table;
use super::upstream::{Upstream, read_one, write};

/// Maximum numbers of concurrently forwarded UDP queries and of TCP connections. Further connections wait. Further UDP
/// queries are dropped, and the client retries them.
const MAX_FORWARDED_QUERIES: usize = 1_024;
const MAX_CONNECTIONS: usize = 256;
/// The idle timeout of a TCP connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long queries in progress may take to finish after a new resolver has taken over.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a chain of DNS aliases.
const MAX_ALIAS_CHAIN: usize = 4;
/// Maximum size of a response over TCP.
const MAX_TCP_BYTES: usize = 65_000;
/// Size of the receive buffer, which is larger than any query.
const BUFFER_BYTES: usize = 4_096;
/// Delay before retrying after a failure to accept a connection.
const RETRY: Duration = Duration::from_millis(100);

/// The UDP and TCP sockets that receive DNS queries.
pub(super) struct Sockets {
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
}

/// The DNS server: resolves queries from its table, or forwards them upstream.
pub(super) struct Resolver {
    table: RwLock<Arc<Table>>,
    /// Whether this host has a working proxy to accept traffic for the endpoint addresses.
    pub(super) has_proxy: AtomicBool,
    upstream: Upstream,
    pub(super) entropy: Entropy,
    queries: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    /// Tracks the queries and connections in progress, so that they can be drained.
    pub(super) scope: Shutdown,
}

// === impl Sockets ===

impl Sockets {
    pub(super) fn new(
        datagrams: std::net::UdpSocket,
        connections: std::net::TcpListener,
    ) -> io::Result<Self> {
        datagrams.set_nonblocking(true)?;
        connections.set_nonblocking(true)?;
        Ok(Self { udp: UdpSocket::from_std(datagrams)?, tcp: TcpListener::from_std(connections)? })
    }
}

// === impl Resolver ===

impl Resolver {
    pub(super) fn new(reported: &wire::Names, entropy: Entropy) -> Arc<Self> {
        Arc::new(Self {
            table: RwLock::new(Arc::new(Table::new(reported))),
            has_proxy: AtomicBool::new(false),
            upstream: Upstream::default(),
            entropy,
            queries: Arc::new(Semaphore::new(MAX_FORWARDED_QUERIES)),
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            scope: Shutdown::new(),
        })
    }

    pub(super) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }

    /// Replaces the DNS table, effective from the next query.
    pub(super) fn replace_table(&self, reported: &wire::Names) {
        *self.table.write() = Arc::new(Table::new(reported));
    }

    /// Applies an incremental update to the DNS table.
    pub(super) fn update(&self, news: &wire::Names) {
        Arc::make_mut(&mut *self.table.write()).update(news);
    }

    /// Waits a few seconds at most for the queries in progress to finish.
    pub(super) async fn finish(&self) {
        let _ = self.scope.drain(DRAIN_TIMEOUT).await;
    }

    /// Serves queries on both sockets. Never returns.
    pub(super) async fn serve(self: Arc<Self>, sockets: Arc<Sockets>) -> Infallible {
        let datagrams = Arc::clone(&self).serve_udp(Arc::clone(&sockets));
        tokio::join!(datagrams, self.serve_tcp(&sockets.tcp)).0
    }

    async fn serve_udp(self: Arc<Self>, sockets: Arc<Sockets>) -> Infallible {
        let mut question = Vec::with_capacity(BUFFER_BYTES);
        loop {
            question.clear();
            // A receive error only means that an earlier response could not reach its client, so ignore it.
            let Ok((_, peer)) = sockets.udp.recv_buf_from(&mut question).await else { continue };
            match self.look_up_for(peer, &question, None) {
                Reply::Ignore => {}
                Reply::Response(response) => {
                    let _ = sockets.udp.send_to(&response, peer).await;
                }
                reply @ (Reply::Forward | Reply::Alias { .. } | Reply::Target(_)) => {
                    let Ok(permit) = Arc::clone(&self.queries).try_acquire_owned() else { continue };
                    let (resolver, sockets, question) =
                        (Arc::clone(&self), Arc::clone(&sockets), question.clone());
                    self.scope.spawn("DNS query", OnError::Log, async move {
                        if let Some(response) = resolver.complete_lookup(peer, &question, reply, false).await
                        {
                            let _ = sockets.udp.send_to(&response, peer).await;
                        }
                        drop(permit);
                        Ok::<(), Infallible>(())
                    });
                }
            }
        }
    }

    async fn serve_tcp(self: Arc<Self>, listener: &TcpListener) -> Infallible {
        loop {
            let permit = Arc::clone(&self.connections).acquire_owned().await;
            let Ok((stream, _)) = listener.accept().await else {
                sleep(RETRY).await;
                continue;
            };
            let resolver = Arc::clone(&self);
            self.scope.spawn("DNS queries", OnError::Log, async move {
                // The connection ends with an error when the client has no more queries.
                let _ = resolver.serve_connection(stream).await;
                drop(permit);
                Ok::<(), Infallible>(())
            });
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let question = timeout(IDLE_TIMEOUT, read_one(&mut stream)).await??;
            let peer = stream.peer_addr()?;
            let reply = self.look_up_for(peer, &question, Some(MAX_TCP_BYTES));
            let Some(response) = self.complete_lookup(peer, &question, reply, true).await else {
                return Ok(());
            };
            timeout(IDLE_TIMEOUT, write(&mut stream, &response)).await??;
        }
    }

    /// Looks up a query locally. The aliases of the client's networks take precedence over all other names.
    fn look_up_for(&self, client: SocketAddr, question: &[u8], limit: Option<usize>) -> Reply {
        let aliased = match client {
            SocketAddr::V4(client) => response::for_client(question, &self.table.read(), *client.ip(), limit),
            SocketAddr::V6(_) => None,
        };
        aliased.map_or_else(|| self.look_up(client, question, limit), Reply::Response)
    }

    fn look_up(&self, client: SocketAddr, question: &[u8], limit: Option<usize>) -> Reply {
        let table = self.table();
        if let SocketAddr::V4(client) = client
            && let Some(reply) =
                response::from_hosted_zones(question, (&table, *client.ip()), self.entropy.u64(), limit)
        {
            return reply;
        }
        let has_proxy = self.has_proxy.load(Ordering::Relaxed);
        response::respond(question, (&table, has_proxy), self.entropy.u64(), limit)
    }

    /// Completes a lookup by following aliases and forwarding to the upstream servers, and returns the final response.
    async fn complete_lookup(
        &self,
        client: SocketAddr,
        question: &[u8],
        reply: Reply,
        over_tcp: bool,
    ) -> Option<Vec<u8>> {
        let (mut reply, mut requested, mut aliases) = (reply, question.to_vec(), Vec::new());
        let found = loop {
            // A CNAME record has a TTL of its own, but a Route 53 alias does not.
            let (name, ttl_s) = match reply {
                Reply::Response(answer) => break Some(answer),
                Reply::Ignore => break None,
                Reply::Forward => break self.upstream.forward(&requested, over_tcp).await,
                Reply::Alias { name, ttl_s } => (name, Some(ttl_s)),
                Reply::Target(name) => (name, None),
            };
            let next = response::target_query(&requested, &name).filter(|_| aliases.len() < MAX_ALIAS_CHAIN);
            aliases.push((requested, name, ttl_s));
            let Some(next) = next else { break None };
            reply = self.look_up(client, &next, Some(MAX_TCP_BYTES));
            requested = next;
        };
        if aliases.is_empty() {
            return found.or_else(|| response::server_failure(question));
        }
        let join = |found: Option<Vec<u8>>, (requested, name, ttl_s): (Vec<u8>, String, Option<u32>)| {
            Some(match ttl_s {
                Some(ttl_s) => response::cname_response(&requested, (&name, ttl_s), found.as_deref()),
                None => response::flattened(&requested, found.as_deref()),
            })
        };
        let joined = aliases.into_iter().rev().fold(found, join)?;
        if over_tcp { Some(joined) } else { response::fit_datagram(question, joined) }
    }
}
