//! The sockets of the table. Each is taken as long as the table needs it; connections that are open outlive tables.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};

use berth_process::shutdown::{OnError, Shutdown};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpFreebind;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::http::server;
use crate::limits;
use crate::traffic::{Seat, Traffic};

/// Connections that wait to be accepted.
const BACKLOG: u32 = 4_096;

/// Serves a socket until its scope ends.
pub(crate) async fn serve(traffic: Traffic, place: SocketAddrV4, scope: Shutdown) -> Result<(), Infallible> {
    let token = scope.token().clone();
    let serving = async {
        let mut told: Option<Instant> = None;
        let listener = take(&traffic, place).await;
        info!(%place, "listening");
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => match admit(&traffic, &stream, peer) {
                    Some((at, Some(seat))) => {
                        if let Err(error) = hand_over(&traffic, (at, peer), (stream, seat), &scope) {
                            debug!(%peer, %error, "cannot set up a connection");
                        }
                    }
                    None => debug!(%place, %peer, "rejected a connection from a source that is not allowed"),
                    Some((_, None)) if told.is_none_or(|at| at.elapsed() >= limits::BIND_TOLD) => {
                        warn!(
                            %place,
                            clients = traffic.client_limit(),
                            "connection limit reached; rejecting new connections"
                        );
                        told = Some(Instant::now());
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

/// Takes a socket, as soon as nobody else has its port.
async fn take(traffic: &Traffic, place: SocketAddrV4) -> TcpListener {
    let kept = traffic.sockets().take(place).and_then(|kept| {
        kept.set_nonblocking(true).ok()?;
        TcpListener::from_std(kept).ok()
    });
    if let Some(kept) = kept {
        return kept;
    }
    let listener = patiently(place, || bind(place)).await;
    traffic.sockets().keep(place, &listener);
    listener
}

/// What comes of an attempt that succeeds, as soon as one does. Soon at first: another socket of this process may be about to go.
pub(crate) async fn patiently<T>(place: SocketAddrV4, attempt: impl Fn() -> io::Result<T>) -> T {
    let (began, mut told) = (Instant::now(), None);
    loop {
        let error = match attempt() {
            Ok(made) => return made,
            Err(error) => error,
        };
        if began.elapsed() < limits::BIND_RETRY {
            sleep(limits::BIND_AGAIN).await;
            continue;
        }
        if told.is_none_or(|at: Instant| at.elapsed() >= limits::BIND_TOLD) {
            warn!(%place, %error, "cannot bind a listener port; retrying");
            told = Some(Instant::now());
        }
        sleep(limits::BIND_RETRY).await;
    }
}

fn bind(place: SocketAddrV4) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    // The address may come later.
    setsockopt(&socket, IpFreebind, &true)?;
    socket.bind(place.into())?;
    socket.listen(BACKLOG)
}

/// Gives a client to the next thread.
fn hand_over(
    traffic: &Traffic,
    from: (SocketAddrV4, SocketAddr),
    (stream, seat): (TcpStream, Seat),
    scope: &Shutdown,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = (stream.into_std()?, seat);
    let _spawns_there = traffic.threads().next();
    scope.spawn("connection", OnError::Log, server::serve(traffic.clone(), from, stream, scope.clone()));
    Ok(())
}

/// The address that a client connected to, unless it is not allowed there, and its seat, unless the proxy is full.
fn admit(traffic: &Traffic, stream: &TcpStream, peer: SocketAddr) -> Option<(SocketAddrV4, Option<Seat>)> {
    let SocketAddr::V4(at) = stream.local_addr().ok()? else { return None };
    let routes = traffic.routes();
    let listener = routes.find(at)?;
    let admitted = listener.lets_in(peer, (*at.ip()).into()).then(|| (at, traffic.seat()));
    if !matches!(admitted, Some((_, Some(_)))) {
        listener.counters.rejected.inc();
    }
    admitted
}
