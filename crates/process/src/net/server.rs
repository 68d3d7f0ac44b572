//! Servers for gRPC over HTTP/2 and for HTTP/1.1, with one accept loop and one task per connection.
//!
//! tonic's server is not used, for three reasons: a slow TLS handshake must not delay other connections, the shutdown
//! drain must track every connection's task, and a shutdown must end long-lived streams such as agent sessions and
//! watches.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tonic::service::Routes;
use tonic::transport::server::TcpConnectInfo;
use tower::ServiceExt;
use tracing::{debug, warn};

use super::{BoxedIo, CONNECTION_WINDOW_BYTES, Listen, STREAM_WINDOW_BYTES};
use crate::shutdown::{OnError, Shutdown};
use crate::tls;

/// A marker in the extensions of every request that arrived over TLS.
#[derive(Clone, Copy, Debug)]
pub struct Encrypted;

/// The TLS version of a request's connection, `1.2` or `1.3`. It is in the request's extensions.
#[derive(Clone, Copy, Debug)]
pub struct TlsVersion(pub &'static str);

/// An error that prevents a server from starting.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot serve TLS")]
    Tls(#[source] tls::Error),
    #[error("cannot read the listening address")]
    LocalAddress(#[source] io::Error),
}

/// The maximum number of open connections. At the limit the server stops accepting, and clients wait in the listen
/// backlog.
const CONNECTIONS_MAX: usize = 20_000;

/// The maximum number of concurrent streams per connection. Further calls wait at the client.
const STREAMS_MAX: u32 = 1_000;

/// The maximum size of a request's headers: ample room for a signed token and a trace context.
const HEADER_LIST_BYTES: u32 = 16 << 10;

/// The maximum size of an HTTP/1.1 connection's read buffer, which must hold the request headers.
const HTTP1_BUFFER_BYTES: usize = 64 << 10;

/// The interval of HTTP/2 pings. A dead peer is detected after this interval plus `KEEPALIVE_TIMEOUT`.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit of a TLS handshake. A slower client is assumed to be stalling, and is disconnected.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long calls may continue after shutdown begins. Unary calls take milliseconds, so only streams are cut off, and
/// their clients reconnect to another server.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// The delay after a failed accept (for example, out of file descriptors). Retrying immediately would busy-loop.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time limit for a client to send the headers of its next request. A slower client is disconnected.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// The HTTP version served on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/2 with prior knowledge, as gRPC requires.
    Http2,
    /// HTTP/1.1, which AWS clients use.
    Http1,
}

/// The state shared by all connections of a server.
struct Server {
    routes: Routes,
    protocol: Protocol,
    tls: Option<TlsAcceptor>,
    local_addr: SocketAddr,
    shutdown: Shutdown,
}

/// Serves `routes` for gRPC on `listen` until `shutdown`; see [`serve_as`].
pub async fn serve(
    routes: Routes,
    listen: impl Listen,
    tls: Option<&tls::Certificate>,
    shutdown: &Shutdown,
) -> Result<(), Error> {
    serve_as(Protocol::Http2, routes, listen, tls, shutdown).await
}

/// Serves `routes` on `listen` until `shutdown`. On shutdown the server stops accepting, gives running calls a grace
/// period, and then ends the remaining streams. Returns once accepting has stopped. Connections run as tasks of
/// `shutdown`, whose drain waits for them.
pub async fn serve_as(
    protocol: Protocol,
    routes: Routes,
    listen: impl Listen,
    tls: Option<&tls::Certificate>,
    shutdown: &Shutdown,
) -> Result<(), Error> {
    let tls = tls.map(tls::ServerCertificate::new).transpose().map_err(Error::Tls)?;
    serve_with(protocol, routes, listen, tls, shutdown).await
}

/// Like [`serve_as`], but with a certificate that can be replaced while the server runs.
pub async fn serve_with(
    protocol: Protocol,
    routes: Routes,
    mut listen: impl Listen,
    tls: Option<tls::ServerCertificate>,
    shutdown: &Shutdown,
) -> Result<(), Error> {
    let tls = tls.map(|certificate| certificate.config(protocol)).transpose().map_err(Error::Tls)?;
    let server = Arc::new(Server {
        routes: routes.prepare(),
        protocol,
        tls: tls.map(|config| TlsAcceptor::from(Arc::new(config))),
        local_addr: listen.local_addr().map_err(Error::LocalAddress)?,
        shutdown: shutdown.clone(),
    });
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let accepted = tokio::select! {
            biased;
            // Cancel-safe: the token stays cancelled.
            () = shutdown.token().cancelled() => return Ok(()),
            // Cancel-safe: an acquired permit is released, and `Listen::accept` is required to be cancel-safe.
            accepted = accept(&mut listen, &slots) => accepted,
        };
        match accepted {
            Ok((io, peer, slot)) => Arc::clone(&server).spawn_connection(io, peer, slot),
            Err(error) => {
                warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn accept(
    listen: &mut impl Listen,
    slots: &Arc<Semaphore>,
) -> io::Result<(BoxedIo, SocketAddr, OwnedSemaphorePermit)> {
    let slot = Arc::clone(slots).acquire_owned().await.expect("the semaphore is never closed");
    let (io, peer) = listen.accept().await?;
    Ok((io, peer, slot))
}

// === impl Server ===

impl Server {
    /// Spawns the task that serves a connection. Neither generic nor async, so that the HTTP server code is compiled
    /// once in this crate, not in every calling crate.
    fn spawn_connection(self: Arc<Self>, io: BoxedIo, peer: SocketAddr, slot: OwnedSemaphorePermit) {
        self.shutdown.clone().spawn("connection", OnError::Log, async move {
            self.serve_connection(io, peer).await;
            drop(slot);
            Ok::<(), Error>(())
        });
    }

    /// Serves one connection. Errors are the peer's concern, so they are logged only at debug level.
    async fn serve_connection(&self, io: BoxedIo, peer: SocketAddr) {
        match self.handshake(io).await {
            Ok((io, version)) => {
                if let Err(error) = self.serve_requests(io, peer, version).await {
                    debug!(%peer, %error, "connection ended");
                }
            }
            Err(error) => debug!(%peer, %error, "TLS handshake failed"),
        }
    }

    async fn handshake(&self, io: BoxedIo) -> io::Result<(BoxedIo, Option<TlsVersion>)> {
        let Some(tls) = &self.tls else {
            return Ok((io, None));
        };
        let stream = tokio::select! {
            biased;
            // Cancel-safe: the token stays cancelled.
            () = self.shutdown.token().cancelled() => return Err(io::ErrorKind::ConnectionAborted.into()),
            // Not cancel-safe, which is fine: cancelling the handshake also drops the connection.
            stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(io)) => stream??,
        };
        // rustls implements only these two versions.
        let is_latest = stream.get_ref().1.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_3);
        Ok((Box::new(stream), Some(TlsVersion(if is_latest { "1.3" } else { "1.2" }))))
    }

    async fn serve_requests(
        &self,
        io: BoxedIo,
        peer: SocketAddr,
        version: Option<TlsVersion>,
    ) -> Result<(), hyper::Error> {
        let addresses = TcpConnectInfo { local_addr: Some(self.local_addr), remote_addr: Some(peer) };
        let service = self.routes.clone().map_request(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(addresses.clone());
            if let Some(version) = version {
                request.extensions_mut().insert(version);
                request.extensions_mut().insert(Encrypted);
            }
            request
        });
        let (io, service) = (TokioIo::new(io), TowerToHyperService::new(service));
        match self.protocol {
            Protocol::Http2 => {
                let connection = http2().serve_connection(io, service);
                self.run(connection, http2::Connection::graceful_shutdown).await
            }
            Protocol::Http1 => {
                let connection = http1().serve_connection(io, service).with_upgrades();
                self.run(connection, http1::UpgradeableConnection::graceful_shutdown).await
            }
        }
    }

    async fn run<C: Future<Output = Result<(), hyper::Error>>>(
        &self,
        connection: C,
        wind_down: impl FnOnce(Pin<&mut C>),
    ) -> Result<(), hyper::Error> {
        let mut connection = pin!(connection);
        tokio::select! {
            biased;
            // Cancel-safe: the connection is polled by reference, and is polled again below.
            ended = &mut connection => return ended,
            // Cancel-safe: the token stays cancelled.
            () = self.shutdown.token().cancelled() => {}
        }
        wind_down(connection.as_mut());
        // After the grace period the connection is dropped, which ends its streams.
        tokio::time::timeout(SHUTDOWN_GRACE, connection).await.unwrap_or(Ok(()))
    }
}

fn http1() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .half_close(true)
        .max_buf_size(HTTP1_BUFFER_BYTES);
    builder
}

fn http2() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_LIST_BYTES)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    builder
}
