//! Relays TCP connections unchanged. Each connection stays with one target for its lifetime.
//!
//! Between two plain sockets the kernel copies the bytes. A client's TLS is terminated here, and the decrypted bytes
//! are forwarded.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_proto::traffic::v1::Protocol;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::client::TlsStream;
use tracing::debug;

use crate::balancing::candidates::group_hash;
use crate::balancing::group::Group;
use crate::balancing::routes::Listener;
use crate::balancing::rule::Action;
use crate::balancing::target::{InFlight, Target};
use crate::limits;
use crate::server::abandoned::is_abandoned_write;
use crate::server::access_log::connection::TlsRecord;
use crate::server::tap::Tap;
use crate::tls::server::HTTP2;
use crate::tls::upstream::{self, TargetTransport};
use crate::traffic::Traffic;
use crate::transport::keepalive::{Activity, IdleTimer};
use crate::transport::proxy_protocol::proxy_header;
use crate::transport::socket::{HasSocket, Socket};
use crate::transport::splice::{Direction, Observer as _, Source};
use crate::transport::target::connect_tcp;
use crate::transport::timeout::IdleTimeout;

/// A connection to a target, in the clear or over TLS.
enum TargetStream {
    Plain(Socket),
    Tls(Box<TlsStream<Socket>>),
}

/// The target of one client connection.
struct Connected {
    target: TargetStream,
    busy: InFlight,
    /// Whether the client had to wait for a target.
    was_held: bool,
}

/// One of the two streams of a user-space copy. It records each read as activity, counts its bytes, and shares its socket
/// with the idle timeout check.
struct Side<'a, 't, E> {
    stream: &'a Mutex<E>,
    source: Source,
    idle_timeout: IdleTimeout,
    bytes_read: &'a mut u64,
    tap: &'a Mutex<Tap<'t>>,
}

/// Relays a client connection to a target until both sides have closed, or the idle timeout expires.
pub(crate) async fn serve(
    traffic: &Traffic,
    listener: &Listener,
    (at, peer): (SocketAddr, SocketAddr),
    (client, idle_timeout): (TcpStream, Duration),
) {
    let activity = if listener.is_service_connect { Activity::Payload } else { Activity::Packets };
    let (began, mut bytes, mut record) = (Instant::now(), [0; 2], None);
    let passed = async {
        let Some(secure) = &listener.tls else {
            if listener.is_secure {
                return Err(io::Error::other("the listener has no usable certificate"));
            }
            let Connected { target, busy, was_held } = connect(traffic, (at, peer), Protocol::Tcp).await?;
            if was_held && is_abandoned_write(&client) {
                return Err(io::Error::other("the client gave up while it was held"));
            }
            let idle = IdleTimer::new(idle_timeout, activity);
            let tap = Tap::new(busy.target(), was_held);
            return match target {
                TargetStream::Plain(target) => splice(Socket::new(client, None)?, target, idle, tap).await,
                TargetStream::Tls(target) => copy(client, *target, idle, &mut bytes, tap).await,
            };
        };
        let (client, certificate) = secure.accept(client).await.inspect_err(|_| {
            listener.counters.tls_errors.inc();
        })?;
        record = listener
            .access_log
            .as_ref()
            .map(|arn| (arn, TlsRecord::new(traffic, (client.get_ref().1, certificate), began)));
        // If the client negotiated HTTP/2, the proxy must negotiate it with a TLS target too.
        let is_http2 = client.get_ref().1.alpn_protocol() == Some(HTTP2);
        let protocol = if is_http2 { Protocol::Http2 } else { Protocol::Tcp };
        let Connected { target, busy, was_held } = connect(traffic, (at, peer), protocol).await?;
        let idle = IdleTimer::new(idle_timeout, activity);
        let tap = Tap::new(busy.target(), was_held);
        match target {
            TargetStream::Plain(target) => copy(client, target, idle, &mut bytes, tap).await,
            TargetStream::Tls(target) => copy(client, *target, idle, &mut bytes, tap).await,
        }
    };
    if let Err(error) = passed.await {
        debug!(%peer, %at, %error, "a TCP connection failed");
    }
    if let Some((arn, record)) = record {
        record.write(traffic, arn, (at, peer), bytes);
    }
}

/// Copies bytes in both directions in user space. Used instead of splice(2) when either side uses TLS.
pub(crate) async fn copy(
    client: impl HasSocket,
    target: impl HasSocket,
    mut idle_timer: IdleTimer,
    [from_client, from_target]: &mut [u64; 2],
    tap: Tap<'_>,
) -> io::Result<()> {
    let (client, target) = (Mutex::new(client), Mutex::new(target));
    let tap = Mutex::new(tap);
    let mut one = Side {
        stream: &client,
        source: Source::Client,
        idle_timeout: idle_timer.timeout.clone(),
        bytes_read: from_client,
        tap: &tap,
    };
    let mut other = Side {
        stream: &target,
        source: Source::Target,
        idle_timeout: idle_timer.timeout.clone(),
        bytes_read: from_target,
        tap: &tap,
    };
    let mut copying = pin!(copy_bidirectional(&mut one, &mut other));
    poll_fn(|context| match copying.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(result.map(drop)),
        Poll::Pending => {
            idle_timer.poll_expired(context, [client.lock().socket(), target.lock().socket()]).map(Ok)
        }
    })
    .await
}

/// Chooses a target for a client and connects to it. Sends the PROXY protocol header if the target group enables it.
async fn connect(
    traffic: &Traffic,
    (at, peer): (SocketAddr, SocketAddr),
    protocol: Protocol,
) -> io::Result<Connected> {
    let (mut tried, mut deadline) = (Vec::new(), None);
    for _ in 0..limits::ATTEMPTS {
        let routes = traffic.routes();
        let Some(group) = routes.find(at).and_then(|it| choose_group(it, traffic.entropy(), peer.ip()))
        else {
            break;
        };
        if group.must_hold() {
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + limits::TCP_HOLD_TIMEOUT);
            Box::pin(traffic.hold(group, deadline))
                .await
                .map_err(|error| io::Error::other(error.reason()))?;
            tried.clear();
            continue;
        }
        let target = match choose_target(group, traffic.entropy(), peer.ip(), &tried) {
            Some(target) => target,
            // The group has lost its last target since the check above.
            None if group.must_hold() => continue,
            None => break,
        };
        // The target was removed after the routing table was read, so choose again.
        let Some(busy) = target.begin_request() else { continue };
        let patience = if target.passive_health.is_some() {
            limits::QUICK_CONNECT_TIMEOUT
        } else {
            limits::CONNECT_TIMEOUT
        };
        let connected = match &target.transport {
            TargetTransport::Tunnel(tunnel, host) => tunnel
                .connect(*host, target.address, patience)
                .await
                .map(|stream| TargetStream::Tls(Box::new(stream))),
            TargetTransport::Plain | TargetTransport::Tls => {
                let connected = timeout(patience, connect_tcp(target.address)).await;
                let unreachable = target.passive_health.as_ref().map(|_| limits::UNREACHABLE_TIMEOUT);
                let connected = connected.map_err(io::Error::from).flatten();
                connected.and_then(|stream| Socket::new(stream, unreachable)).map(TargetStream::Plain)
            }
        };
        match &target.passive_health {
            Some(judge) => judge.record_outcome(connected.is_ok()),
            None => target.record_connection(connected.is_ok()),
        }
        let was_held = deadline.is_some();
        let mut stream = match connected {
            Ok(TargetStream::Plain(stream)) => stream,
            Ok(target) => return Ok(Connected { target, busy, was_held }),
            Err(_) => {
                group.counters.unreachable();
                tried.push(target.address);
                continue;
            }
        };
        stream.stream.set_nodelay(true)?;
        if group.sends_proxy_header {
            stream.write_all(&proxy_header(peer, at)).await?;
        }
        if matches!(target.transport, TargetTransport::Plain) {
            return Ok(Connected { target: TargetStream::Plain(stream), busy, was_held });
        }
        match upstream::connect_tls(stream, target.address, protocol).await {
            Ok(stream) => {
                return Ok(Connected { target: TargetStream::Tls(Box::new(stream)), busy, was_held });
            }
            Err(_) => tried.push(target.address),
        }
    }
    Err(io::Error::other("no target accepted the connection"))
}

/// Chooses the target for a new UDP flow, skipping the addresses in `tried`. Also returns whether the
/// target expects a PROXY protocol header.
pub(crate) fn choose(
    listener: &Listener,
    entropy: &Entropy,
    client: IpAddr,
    tried: &[SocketAddr],
) -> Option<(Arc<Target>, bool)> {
    let group = choose_group(listener, entropy, client)?;
    Some((choose_target(group, entropy, client, tried)?, group.sends_proxy_header))
}

fn choose_group<'a>(listener: &'a Listener, entropy: &Entropy, client: IpAddr) -> Option<&'a Arc<Group>> {
    let Action::Forward(forward) = &listener.default()?.action else { return None };
    // Connections have no cookies, so the client's address decides.
    forward.weighted(
        |total| if forward.sticky_s > 0 { group_hash(client) % total } else { entropy.below(total) },
    )
}

fn choose_target(
    group: &Group,
    entropy: &Entropy,
    client: IpAddr,
    tried: &[SocketAddr],
) -> Option<Arc<Target>> {
    let known = group.stickiness.as_ref().and_then(|_| group.for_client(client, tried));
    if known.is_some() && tried.is_empty() {
        group.counters.count_request();
    }
    known.or_else(|| group.next(tried, entropy))
}

async fn splice(
    mut client: Socket,
    mut target: Socket,
    mut idle_timer: IdleTimer,
    mut tap: Tap<'_>,
) -> io::Result<()> {
    let mut there = Direction::new(Source::Client);
    let mut back = Direction::new(Source::Target);
    let mut is_reversed = false;
    poll_fn(|context| {
        // Alternate which direction of the connection is copied first, because a busy direction can use up the task's
        // Tokio budget.
        is_reversed = !is_reversed;
        let mut is_finished = true;
        for is_back in [is_reversed, !is_reversed] {
            let (direction, from, to) =
                if is_back { (&mut back, &target, &mut client) } else { (&mut there, &client, &mut target) };
            is_finished &= direction.poll_copy(context, from, to, &idle_timer.timeout, &mut tap)?.is_ready();
        }
        if is_finished {
            return Poll::Ready(Ok(()));
        }
        idle_timer.poll_expired(context, [&client.stream, &target.stream]).map(Ok)
    })
    .await
}

// === impl Side ===

impl<E: HasSocket> AsyncRead for Side<'_, '_, E> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        let read = Pin::new(&mut *this.stream.lock()).poll_read(context, buffer);
        let bytes = &buffer.filled()[before..];
        *this.bytes_read += bytes.len() as u64;
        if !bytes.is_empty() {
            match this.source {
                Source::Client => this.tap.lock().record_request(),
                Source::Target => this.tap.lock().record_reply(bytes),
            }
        }
        read.map_ok(|()| this.idle_timeout.record_activity())
    }
}

impl<E: HasSocket> AsyncWrite for Side<'_, '_, E> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream.lock()).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_shutdown(context)
    }
}
