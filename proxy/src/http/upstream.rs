//! HTTP/1.1 and HTTP/2 connections to targets.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::traffic::v1::Protocol;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::{http1, http2};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::http::interim::Interim;
use crate::http::relay::head::{HeaderCase, write_request};
use crate::http::relay::target::{self, Exchange};
use crate::limits;
use crate::tls::upstream::{self, TargetTransport};
use crate::transport::protocol::is_http2;
use crate::transport::socket::{Socket, Stream};
use crate::transport::target::connect_tcp;
use crate::transport::timeout::{IdleTimeout, TrackedBody};

#[derive(Debug)]
pub(crate) enum Connection {
    /// An HTTP/1.1 connection that the relay drives. No task polls it while it is idle.
    Direct(Stream),
    /// An HTTP/1.1 connection that hyper drives.
    Http1(http1::SendRequest<TrackedBody>),
    /// An HTTP/2 connection, which carries many requests at once. Clones share the connection.
    Http2(http2::SendRequest<TrackedBody>, StreamLimit),
}

/// The implementation that sends a request to an HTTP/1.1 target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// The proxy's own HTTP/1.1 fast path, which supports only requests whose body is empty or in memory.
    Relay,
    Hyper,
}

/// The body of a target's response, with its connection.
#[derive(Debug)]
pub(crate) enum UpstreamBody {
    Direct(Exchange),
    Hyper(Incoming, Option<Connection>),
}

/// A function that reads the target's current limit of concurrent HTTP/2 streams. The connection pool and each request
/// hold one clone of it, so its reference count also gives the number of open streams.
#[derive(Clone)]
pub(crate) struct StreamLimit(Arc<dyn Fn() -> usize + Send + Sync>);

/// The executor for the background tasks of an HTTP/2 connection. They run until the shutdown scope ends.
#[derive(Clone, Debug)]
pub(crate) struct Spawner(pub(crate) Shutdown);

// === impl Connection ===

impl Connection {
    /// Opens a connection to a target: in plaintext, over TLS or through an mTLS tunnel.
    pub(crate) async fn open(
        address: SocketAddr,
        (protocol, way, is_judged): (Protocol, &TargetTransport, bool),
        sender: Sender,
        connections: &Shutdown,
    ) -> io::Result<Self> {
        let patience = if is_judged { limits::QUICK_CONNECT_TIMEOUT } else { limits::CONNECT_TIMEOUT };
        if let TargetTransport::Tunnel(tunnel, host) = way {
            let stream = tunnel.connect(*host, address, patience).await?;
            return Self::begin(Box::new(stream), address, (protocol, sender), connections).await;
        }
        let stream = timeout(patience, connect_tcp(address)).await??;
        stream.set_nodelay(true)?;
        let multiplexed = is_http2(protocol).then_some(limits::HTTP2_UNREACHABLE_TIMEOUT);
        let stream =
            Socket::new(stream, if is_judged { Some(limits::UNREACHABLE_TIMEOUT) } else { multiplexed })?;
        if matches!(way, TargetTransport::Tls) {
            let stream = upstream::connect_tls(stream, address, protocol).await?;
            return Self::begin(Box::new(stream), address, (protocol, sender), connections).await;
        }
        Self::begin(Box::new(stream), address, (protocol, sender), connections).await
    }

    async fn begin(
        stream: Stream,
        address: SocketAddr,
        (protocol, sender): (Protocol, Sender),
        connections: &Shutdown,
    ) -> io::Result<Self> {
        if sender == Sender::Relay && !is_http2(protocol) {
            return Ok(Self::Direct(stream));
        }
        let stream = TokioIo::new(stream);
        let reported = move |result: Result<(), hyper::Error>| {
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
            connections.spawn("connection to a target", OnError::Log, async move { reported(running.await) });
            return Ok(Self::Http2(sender, StreamLimit(Arc::new(limit))));
        }
        let (sender, connection) = http1_builder().handshake(stream).await.map_err(io::Error::other)?;
        let connection = connection.with_upgrades();
        connections.spawn("connection to a target", OnError::Log, async move { reported(connection.await) });
        Ok(Self::Http1(sender))
    }

    /// Returns another handle to an HTTP/2 connection, or `None` for HTTP/1.1.
    pub(crate) fn shared(&self) -> Option<Self> {
        match self {
            Self::Direct(_) | Self::Http1(_) => None,
            Self::Http2(sender, limit) => Some(Self::Http2(sender.clone(), limit.clone())),
        }
    }

    /// Returns the number of requests in flight on a pooled connection.
    pub(crate) fn streams(&self) -> usize {
        match self {
            Self::Direct(_) | Self::Http1(_) => 0,
            Self::Http2(_, limit) => Arc::strong_count(&limit.0) - 1,
        }
    }

    /// Returns whether a pooled connection can start another request from `sender` immediately.
    pub(crate) fn has_capacity(&self, sender: Sender) -> bool {
        match self {
            Self::Direct(_) => sender == Sender::Relay,
            Self::Http1(_) => sender == Sender::Hyper,
            Self::Http2(_, limit) => self.streams() < limit.0().min(limits::STREAMS as usize),
        }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Http2(_, one), Self::Http2(_, other)) if Arc::ptr_eq(&one.0, &other.0))
    }

    pub(crate) async fn is_ready(&mut self) -> bool {
        match self {
            Self::Direct(stream) => target::is_idle_and_open(stream),
            Self::Http1(sender) => sender.ready().await.is_ok(),
            Self::Http2(sender, _) => sender.ready().await.is_ok(),
        }
    }

    pub(crate) fn is_closed(&mut self) -> bool {
        match self {
            Self::Direct(stream) => !target::is_idle_and_open(stream),
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender, _) => sender.is_closed(),
        }
    }

    /// Sends a request and waits for the head of the response. The error returns the body if no part of the request was
    /// sent.
    pub(crate) async fn send(
        self,
        (head, spelling): (Parts, &HeaderCase),
        mut body: TrackedBody,
        interim: Option<&Arc<Interim>>,
    ) -> Result<Response<UpstreamBody>, Option<TrackedBody>> {
        let Self::Direct(stream) = self else {
            // Boxed, so that hyper's large future does not enlarge the futures of relayed requests.
            return Box::pin(self.send_by_hyper(Request::from_parts(head, body), interim.cloned())).await;
        };
        let request = write_request(&head, spelling, &body.take_buffered());
        let pace = body.timeout();
        let on_interim =
            |status: StatusCode, headers: &HeaderMap| pass_interim(pace, interim, status, headers);
        match target::send(stream, &head.method, request, on_interim).await {
            Ok(response) => Ok(response.map(UpstreamBody::Direct)),
            Err(error) => {
                tracing::debug!(%error, "a connection to a target ended");
                Err(None)
            }
        }
    }

    async fn send_by_hyper(
        mut self,
        mut request: Request<TrackedBody>,
        interim: Option<Arc<Interim>>,
    ) -> Result<Response<UpstreamBody>, Option<TrackedBody>> {
        let sent = match &mut self {
            Self::Direct(_) => return Err(Some(request.into_body())),
            Self::Http1(sender) => {
                let pace = request.body().timeout().clone();
                hyper::ext::on_informational(&mut request, move |it| {
                    pass_interim(&pace, interim.as_ref(), it.status(), it.headers());
                });
                sender.try_send_request(request).await
            }
            Self::Http2(sender, _) => sender.try_send_request(request).await,
        };
        let response = sent.map_err(|mut error| error.take_message().map(Request::into_body))?;
        Ok(response.map(|body| UpstreamBody::Hyper(body, Some(self))))
    }
}

/// An interim response shows that the target is working, even if the client cannot receive it.
fn pass_interim(pace: &IdleTimeout, client: Option<&Arc<Interim>>, status: StatusCode, headers: &HeaderMap) {
    pace.record_activity();
    if let Some(client) = client {
        client.push(status, headers);
    }
}

// === impl UpstreamBody ===

impl UpstreamBody {
    /// Takes the connection for reuse. Call this after the body has ended.
    pub(crate) fn release(&mut self) -> Option<Connection> {
        match self {
            Self::Direct(exchange) => exchange.release().map(Connection::Direct),
            Self::Hyper(_, connection) => connection.take(),
        }
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Self::Direct(body) => Pin::new(body).poll_frame(context).map_err(Into::into),
            Self::Hyper(body, _) => Pin::new(body).poll_frame(context).map_err(Into::into),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Direct(body) => body.is_end_stream(),
            Self::Hyper(body, _) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Direct(body) => body.size_hint(),
            Self::Hyper(body, _) => body.size_hint(),
        }
    }
}

/// Returns the HTTP/1.1 settings for requests and health checks. RFC 9112, section 5, requires a proxy to repair spaces
/// after header names and folded headers in responses.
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
        // Allow one stream until the target's SETTINGS frame arrives.
        .initial_max_send_streams(1)
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        // The connection window covers all stream windows, so that a client that stops reading cannot block the other
        // streams.
        .initial_connection_window_size(limits::STREAM_WINDOW_BYTES * limits::STREAMS)
        .max_header_list_size(u32::try_from(limits::HEAD_BYTES).unwrap_or(u32::MAX));
    builder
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
