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

use super::answer::{self, Reply};
use super::table::Table;
use super::upstream::{Upstream, read_one, write};

/// Maximum numbers of concurrently forwarded UDP queries and of TCP connections. Further connections wait. Further UDP
/// queries are dropped, and the client retries them.
const QUESTIONS: usize = 1_024;
const CONNECTIONS: usize = 256;
/// The idle timeout of a TCP connection.
const SILENCE: Duration = Duration::from_secs(10);
/// How long queries in progress may take to finish after a new resolver has taken over.
const FAREWELL: Duration = Duration::from_secs(5);
/// Maximum length of a chain of DNS aliases.
const ALIASES: usize = 4;
/// Maximum size of a response over TCP.
const WHOLE: usize = 65_000;
/// Size of the receive buffer, which is larger than any query.
const BYTES: usize = 4_096;
/// Delay before retrying after a failure to accept a connection.
const RETRY: Duration = Duration::from_millis(100);

/// The UDP and TCP sockets that receive DNS queries.
pub(super) struct Sockets {
    pub(super) datagrams: UdpSocket,
    pub(super) connections: TcpListener,
}

/// The DNS server: resolves queries from its table, or forwards them upstream.
pub(super) struct Resolver {
    table: RwLock<Arc<Table>>,
    /// Whether this host has a working proxy to accept traffic for the endpoint addresses.
    pub(super) has_proxy: AtomicBool,
    upstream: Upstream,
    pub(super) entropy: Entropy,
    questions: Arc<Semaphore>,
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
        Ok(Self {
            datagrams: UdpSocket::from_std(datagrams)?,
            connections: TcpListener::from_std(connections)?,
        })
    }
}

// === impl Resolver ===

impl Resolver {
    pub(super) fn new(told: &wire::Names, entropy: Entropy) -> Arc<Self> {
        Arc::new(Self {
            table: RwLock::new(Arc::new(Table::new(told))),
            has_proxy: AtomicBool::new(false),
            upstream: Upstream::default(),
            entropy,
            questions: Arc::new(Semaphore::new(QUESTIONS)),
            connections: Arc::new(Semaphore::new(CONNECTIONS)),
            scope: Shutdown::new(),
        })
    }

    pub(super) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }

    /// Replaces the DNS table, effective from the next query.
    pub(super) fn learn(&self, told: &wire::Names) {
        *self.table.write() = Arc::new(Table::new(told));
    }

    /// Applies an incremental update to the DNS table.
    pub(super) fn update(&self, news: &wire::Names) {
        Arc::make_mut(&mut *self.table.write()).update(news);
    }

    /// Waits a few seconds at most for the queries in progress to finish.
    pub(super) async fn finish(&self) {
        let _ = self.scope.drain(FAREWELL).await;
    }

    /// Serves queries on both sockets. Never returns.
    pub(super) async fn serve(self: Arc<Self>, sockets: Arc<Sockets>) -> Infallible {
        let datagrams = Arc::clone(&self).serve_datagrams(Arc::clone(&sockets));
        tokio::join!(datagrams, self.serve_connections(&sockets.connections)).0
    }

    async fn serve_datagrams(self: Arc<Self>, sockets: Arc<Sockets>) -> Infallible {
        let mut question = Vec::with_capacity(BYTES);
        loop {
            question.clear();
            // A receive error only means that an earlier response could not reach its client, so ignore it.
            let Ok((_, peer)) = sockets.datagrams.recv_buf_from(&mut question).await else { continue };
            match self.look_up_for(peer, &question, None) {
                Reply::Nothing => {}
                Reply::Said(answer) => {
                    let _ = sockets.datagrams.send_to(&answer, peer).await;
                }
                reply @ (Reply::Elsewhere | Reply::Alias { .. } | Reply::Target(_)) => {
                    let Ok(permit) = Arc::clone(&self.questions).try_acquire_owned() else { continue };
                    let (resolver, sockets, question) =
                        (Arc::clone(&self), Arc::clone(&sockets), question.clone());
                    self.scope.spawn("DNS query", OnError::Log, async move {
                        if let Some(answer) = resolver.pursue(peer, &question, reply, false).await {
                            let _ = sockets.datagrams.send_to(&answer, peer).await;
                        }
                        drop(permit);
                        Ok::<(), Infallible>(())
                    });
                }
            }
        }
    }

    async fn serve_connections(self: Arc<Self>, listener: &TcpListener) -> Infallible {
        loop {
            let permit = Arc::clone(&self.connections).acquire_owned().await;
            let Ok((stream, _)) = listener.accept().await else {
                sleep(RETRY).await;
                continue;
            };
            let resolver = Arc::clone(&self);
            self.scope.spawn("DNS queries", OnError::Log, async move {
                // The connection ends with an error when the client has no more queries.
                let _ = resolver.converse(stream).await;
                drop(permit);
                Ok::<(), Infallible>(())
            });
        }
    }

    async fn converse(&self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let question = timeout(SILENCE, read_one(&mut stream)).await??;
            let peer = stream.peer_addr()?;
            let reply = self.look_up_for(peer, &question, Some(WHOLE));
            let Some(answer) = self.pursue(peer, &question, reply, true).await else { return Ok(()) };
            timeout(SILENCE, write(&mut stream, &answer)).await??;
        }
    }

    /// Looks up a query locally. The aliases of the client's networks take precedence over all other names.
    fn look_up_for(&self, client: SocketAddr, question: &[u8], limit: Option<usize>) -> Reply {
        let aliased = match client {
            SocketAddr::V4(client) => answer::for_client(question, &self.table.read(), *client.ip()),
            SocketAddr::V6(_) => None,
        };
        aliased.map_or_else(|| self.look_up(client, question, limit), Reply::Said)
    }

    fn look_up(&self, client: SocketAddr, question: &[u8], limit: Option<usize>) -> Reply {
        let table = self.table();
        if let SocketAddr::V4(client) = client
            && let Some(reply) =
                answer::from_hosted_zones(question, (&table, *client.ip()), self.entropy.u64(), limit)
        {
            return reply;
        }
        let has_proxy = self.has_proxy.load(Ordering::Relaxed);
        answer::answer(question, (&table, has_proxy), self.entropy.u64(), limit)
    }

    /// Completes a lookup by following aliases and forwarding to the upstream servers, and returns the final response.
    async fn pursue(
        &self,
        client: SocketAddr,
        question: &[u8],
        reply: Reply,
        over_tcp: bool,
    ) -> Option<Vec<u8>> {
        let (mut reply, mut asked, mut aliases) = (reply, question.to_vec(), Vec::new());
        let found = loop {
            // A CNAME record has a TTL of its own, but a Route 53 alias does not.
            let (name, ttl_s) = match reply {
                Reply::Said(answer) => break Some(answer),
                Reply::Nothing => break None,
                Reply::Elsewhere => break self.upstream.ask(&asked, over_tcp).await,
                Reply::Alias { name, ttl_s } => (name, Some(ttl_s)),
                Reply::Target(name) => (name, None),
            };
            let next = answer::follow(&asked, &name).filter(|_| aliases.len() < ALIASES);
            aliases.push((asked, name, ttl_s));
            let Some(next) = next else { break None };
            reply = self.look_up(client, &next, Some(WHOLE));
            asked = next;
        };
        if aliases.is_empty() {
            return found.or_else(|| answer::failed(question));
        }
        let join = |found: Option<Vec<u8>>, (asked, name, ttl_s): (Vec<u8>, String, Option<u32>)| {
            Some(match ttl_s {
                Some(ttl_s) => answer::joined(&asked, (&name, ttl_s), found.as_deref()),
                None => answer::flattened(&asked, found.as_deref()),
            })
        };
        let joined = aliases.into_iter().rev().fold(found, join)?;
        if over_tcp { Some(joined) } else { answer::fit_datagram(question, joined) }
    }
}
