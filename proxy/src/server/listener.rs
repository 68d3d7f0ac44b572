//! The TCP listeners of the routing table. A socket stays bound while the table needs it, and open connections survive
//! table updates.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;

use berth_process::shutdown::{OnError, Shutdown};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{IpFreebind, Ipv6V6Only};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::limits;
use crate::server::connection;
use crate::traffic::{ClientPermit, Traffic};

/// The maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 4_096;

/// Accepts connections on `place` until `scope` is cancelled.
pub(crate) async fn serve(traffic: Traffic, place: SocketAddr, scope: Shutdown) -> Result<(), Infallible> {
    let token = scope.token().clone();
    let serving = async {
        let mut reported: Option<Instant> = None;
        let listener = inherit_or_bind(&traffic, place).await;
        info!(%place, "listening");
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => match admit(&traffic, &stream, peer) {
                    Some((at, Some(seat))) => {
                        if let Err(error) = dispatch(&traffic, (at, unscoped(peer)), (stream, seat), &scope) {
                            debug!(%peer, %error, "cannot set up a connection");
                        }
                    }
                    None => debug!(%place, %peer, "rejected a connection from a source that is not allowed"),
                    Some((_, None)) if reported.is_none_or(|at| at.elapsed() >= limits::WARNING_INTERVAL) => {
                        warn!(
                            %place,
                            clients = traffic.client_limit(),
                            "connection limit reached; rejecting new connections"
                        );
                        reported = Some(Instant::now());
                    }
                    Some((_, None)) => {}
                },
                Err(error) => {
                    warn!(%place, %error, "cannot accept a connection");
                    sleep(limits::BIND_RETRY).await;
                }
            }
        }
    };
    token.run_until_cancelled(serving).await;
    Ok(())
}

/// Returns the listener inherited from systemd, or else binds a new one, waiting until the port is free.
async fn inherit_or_bind(traffic: &Traffic, place: SocketAddr) -> TcpListener {
    let kept = traffic.sockets().take(place).and_then(|kept| {
        kept.set_nonblocking(true).ok()?;
        TcpListener::from_std(kept).ok()
    });
    if let Some(kept) = kept {
        return kept;
    }
    let listener = retry_bind(place, || bind(place)).await;
    traffic.sockets().store(place, &listener);
    listener
}

/// Retries a bind until it succeeds. The first retries are quick, because another socket of this process may be about
/// to release the port.
pub(crate) async fn retry_bind<T>(place: SocketAddr, attempt: impl Fn() -> io::Result<T>) -> T {
    let (began, mut reported) = (Instant::now(), None);
    loop {
        let error = match attempt() {
            Ok(made) => return made,
            Err(error) => error,
        };
        if place.is_ipv6() && error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT) {
            info!(%place, "not listening, because this host has no IPv6");
            return std::future::pending().await;
        }
        if began.elapsed() < limits::BIND_RETRY {
            sleep(limits::BIND_FIRST_RETRY).await;
            continue;
        }
        if reported.is_none_or(|at: Instant| at.elapsed() >= limits::WARNING_INTERVAL) {
            warn!(%place, %error, "cannot bind a listener port; retrying");
            reported = Some(Instant::now());
        }
        sleep(limits::BIND_RETRY).await;
    }
}

fn bind(place: SocketAddr) -> io::Result<TcpListener> {
    let socket = if place.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if place.is_ipv6() {
        // IPv4 clients have their own listener, with its own allowed sources.
        setsockopt(&socket, Ipv6V6Only, &true)?;
    }
    socket.set_reuseaddr(true)?;
    // Allow binding to a virtual IP that the host does not have yet.
    setsockopt(&socket, IpFreebind, &true)?;
    socket.bind(place)?;
    socket.listen(BACKLOG)
}

/// Removes the interface from a link-local address, because it means nothing to targets and in logs.
fn unscoped(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port())
}

/// Hands a client connection to the next serving thread, round robin.
fn dispatch(
    traffic: &Traffic,
    from: (SocketAddr, SocketAddr),
    (stream, seat): (TcpStream, ClientPermit),
    scope: &Shutdown,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = (stream.into_std()?, seat);
    let _spawns_there = traffic.threads().next();
    scope.spawn("connection", OnError::Log, connection::serve(traffic.clone(), from, stream, scope.clone()));
    Ok(())
}

/// Returns the address that the client connected to, and a connection permit unless the proxy is at its connection
/// limit. Returns `None` if the client is not allowed on that listener.
fn admit(
    traffic: &Traffic,
    stream: &TcpStream,
    peer: SocketAddr,
) -> Option<(SocketAddr, Option<ClientPermit>)> {
    let at = unscoped(stream.local_addr().ok()?);
    let routes = traffic.routes();
    let listener = routes.find(at)?;
    let admitted = routes.allows_client(listener, peer, at.ip()).then(|| (at, traffic.acquire_permit()));
    if !matches!(admitted, Some((_, Some(_)))) {
        listener.counters.rejected.inc();
    }
    admitted
}
