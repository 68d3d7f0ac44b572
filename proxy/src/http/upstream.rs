//! Connections to targets, in the two versions of HTTP that they speak.

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::{fmt, io};

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::traffic::v1::Protocol;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::balancing::target::Way;
use crate::limits;
use crate::tls::upstream;
use crate::transport::socket::Socket;
use crate::transport::timeout::Watched;

/// A connection to a target.
#[derive(Debug)]
pub(crate) enum Connection {
    /// One request at a time.
    One(http1::SendRequest<Watched>),
    /// Many at a time. Clones are the same connection.
    Many(http2::SendRequest<Watched>, StreamLimit),
}

/// Reads the target's current limit of concurrent streams. The pool holds one clone and each request another, which counts the streams.
#[derive(Clone)]
pub(crate) struct StreamLimit(Arc<dyn Fn() -> usize + Send + Sync>);

/// Runs what a connection with HTTP/2 begins, until its scope ends.
#[derive(Clone, Debug)]
pub(crate) struct Spawner(pub(crate) Shutdown);

// === impl Connection ===

impl Connection {
    /// Opens one, over TLS or in the clear.
    pub(crate) async fn open(
        address: SocketAddr,
        (protocol, way, is_judged): (Protocol, &Way, bool),
        connections: &Shutdown,
    ) -> io::Result<Self> {
        let patience = if is_judged { limits::QUICK_CONNECT } else { limits::CONNECT };
        if let Way::ByHost(passage, host) = way {
            let stream = passage.enter(*host, address, patience).await?;
            return Self::begin(stream, address, protocol, connections).await;
        }
        let stream = timeout(patience, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        let multiplexed = is_http2(protocol).then_some(limits::UNREACHABLE_HTTP2);
        let stream = Socket::new(stream, if is_judged { Some(limits::UNREACHABLE) } else { multiplexed })?;
        if matches!(way, Way::Secure) {
            let stream = upstream::secure(stream, address, protocol).await?;
            return Self::begin(stream, address, protocol, connections).await;
        }
        Self::begin(stream, address, protocol, connections).await
    }

    async fn begin(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        address: SocketAddr,
        protocol: Protocol,
        connections: &Shutdown,
    ) -> io::Result<Self> {
        let stream = TokioIo::new(stream);
        let told = move |result: Result<(), hyper::Error>| {
            if let Err(error) = result {
                tracing::debug!(%address, %error, "a connection to a target ended");
            }
            Ok::<(), Infallible>(())
        };
        if is_http2(protocol) {
            let (sender, connection) =
                http2_builder(connections).handshake(stream).await.map_err(io::Error::other)?;
            let connection = Arc::new(Mutex::new(connection));
            let weak = Arc::downgrade(&connection);
            let limit = move || weak.upgrade().map_or(0, |open| open.lock().current_max_send_streams());
            let running = poll_fn(move |context| Pin::new(&mut *connection.lock()).poll(context));
            connections.spawn("connection to a target", OnError::Log, async move { told(running.await) });
            return Ok(Self::Many(sender, StreamLimit(Arc::new(limit))));
        }
        let (sender, connection) = http1_builder().handshake(stream).await.map_err(io::Error::other)?;
        let connection = connection.with_upgrades();
        connections.spawn("connection to a target", OnError::Log, async move { told(connection.await) });
        Ok(Self::One(sender))
    }

    /// Another end of the same connection, where it takes several requests at a time.
    pub(crate) fn shared(&self) -> Option<Self> {
        match self {
            Self::One(_) => None,
            Self::Many(sender, limit) => Some(Self::Many(sender.clone(), limit.clone())),
        }
    }

    /// Requests in progress on a connection that is in the pool.
    pub(crate) fn streams(&self) -> usize {
        match self {
            Self::One(_) => 0,
            Self::Many(_, limit) => Arc::strong_count(&limit.0) - 1,
        }
    }

    /// Whether a connection that is in the pool can start another request now.
    pub(crate) fn has_room(&self) -> bool {
        match self {
            Self::One(_) => true,
            Self::Many(_, limit) => self.streams() < limit.0().min(limits::STREAMS as usize),
        }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Many(_, one), Self::Many(_, other)) if Arc::ptr_eq(&one.0, &other.0))
    }

    pub(crate) async fn is_ready(&mut self) -> bool {
        match self {
            Self::One(sender) => sender.ready().await.is_ok(),
            Self::Many(sender, _) => sender.ready().await.is_ok(),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::One(sender) => sender.is_closed(),
            Self::Many(sender, _) => sender.is_closed(),
        }
    }

    pub(crate) async fn send(
        &mut self,
        request: Request<Watched>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Watched>>> {
        match self {
            Self::One(sender) => sender.try_send_request(request).await,
            Self::Many(sender, _) => sender.try_send_request(request).await,
        }
    }
}

/// HTTP/1.1 settings for requests and health checks. RFC 9112, section 5, has a proxy repair these two faults of a response.
pub(crate) fn http1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .preserve_header_case(true)
        .max_headers(limits::HEADERS)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true);
    builder
}

/// HTTP/2 settings for requests and health checks. Keep-alive and the adaptive window stay off: both send pings, and gRPC servers disconnect
/// clients that ping often.
pub(crate) fn http2_builder(scope: &Shutdown) -> http2::Builder<Spawner> {
    let mut builder = http2::Builder::new(Spawner(scope.clone()));
    builder
        // Until the target's settings arrive.
        .initial_max_send_streams(1)
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        // Clients that stop reading must not block the other streams.
        .initial_connection_window_size(limits::STREAM_WINDOW_BYTES * limits::STREAMS)
        .max_header_list_size(u32::try_from(limits::HEAD_BYTES).unwrap_or(u32::MAX));
    builder
}

/// Whether targets that speak this get HTTP/2.
pub(crate) fn is_http2(protocol: Protocol) -> bool {
    matches!(protocol, Protocol::Http2 | Protocol::Grpc)
}

// === impl StreamLimit ===

impl fmt::Debug for StreamLimit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StreamLimit").finish_non_exhaustive()
    }
}

// === impl Spawner ===

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Spawner {
    fn execute(&self, future: F) {
        self.0.spawn("stream", OnError::Log, async move {
            future.await;
            Ok::<(), Infallible>(())
        });
    }
}
