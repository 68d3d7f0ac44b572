//! Serves one client connection: HTTP/1.1 or HTTP/2, over TLS or in plaintext.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use berth_process::shutdown::Shutdown;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CONNECTION, HeaderValue};
use http::{Method, Request, Response, Version};
use http_body_util::Either;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::TcpUserTimeout;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

use crate::balancing::routes::Listener;
use crate::http::escape::Escaper;
use crate::http::interim::Interim;
use crate::http::parking::RewindableStream;
use crate::http::relay::client::{AfterResponse, Peer};
use crate::http::relay::head::HeaderCase;
use crate::http::stream::Streams;
use crate::http::upstream::Sender;
use crate::limits;
use crate::server::access_log::ConnectionInfo;
use crate::server::access_log::connection::Handshake;
use crate::server::active_request::ActiveRequest;
use crate::server::forward::{self, ClientRequest};
use crate::server::headers::{self, Origin};
use crate::server::response::ResponseBody;
use crate::server::{tcp, tunnel};
use crate::tls::client::ClientCertificate;
use crate::tls::server::{HTTP2, ListenerTls};
use crate::traffic::{ClientPermit, Traffic};
use crate::transport::cork::Corked;
use crate::transport::proxy_protocol;
use crate::transport::socket::Stream;
use crate::transport::timeout::{IdleTimeout, RequestBody};

/// The state that all requests of a client connection share.
struct Client {
    traffic: Traffic,
    origin: Origin,
    /// The connection's access log fields. `None` if the listener has no use for them.
    connection_info: Option<Arc<ConnectionInfo>>,
    certificate: Option<Arc<ClientCertificate>>,
    began: Instant,
    /// The maximum age of the connection. `None` means unlimited.
    lifetime: Option<Duration>,
    idle_timeout: Duration,
    /// The number of requests in flight. `activity` tracks when the last request began or ended.
    requests: Arc<AtomicUsize>,
    activity: IdleTimeout,
    has_sent_request: AtomicBool,
    /// Whether the last request is known to have been read completely. Always false for a request with a body.
    is_read: AtomicBool,
    is_flushed: Arc<AtomicBool>,
    interim: Arc<Interim>,
    scope: Shutdown,
}

/// The future that serves a connection once its HTTP version is known.
type ConnectionFuture = BoxFuture<'static, io::Result<()>>;

/// Serves a client until either side closes the connection. Errors on the connection affect only that client, and are
/// logged at debug level.
pub(crate) async fn serve(
    traffic: Traffic,
    (at, peer): (SocketAddr, SocketAddr),
    (stream, _seat): (std::net::TcpStream, ClientPermit),
    scope: Shutdown,
) -> Result<(), io::Error> {
    // Box the future of each connection phase, here and below, so that an idle connection does not reserve memory for
    // the phases that it is not in.
    let Some(serving) = Box::pin(open(traffic, (at, peer), stream, scope)).await? else { return Ok(()) };
    if let Err(error) = serving.await {
        debug!(%peer, %error, "a client's connection ended");
    }
    Ok(())
}

/// Returns hyper's HTTP/1.1 settings for client connections.
pub(crate) fn http1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.max_buf_size(limits::HEAD_BYTES).max_headers(limits::HEADERS).preserve_header_case(true);
    builder
}

/// Sets up an HTTP connection and returns the future that serves it. TCP and tunnel connections are served to
/// completion here, and return `None`.
async fn open(
    traffic: Traffic,
    (at, mut peer): (SocketAddr, SocketAddr),
    stream: std::net::TcpStream,
    scope: Shutdown,
) -> io::Result<Option<ConnectionFuture>> {
    let mut stream = TcpStream::from_std(stream)?;
    let Some(listener) = traffic.routes().find(at).cloned() else { return Ok(None) };
    listener.counters.accepted.inc();
    if listener.is_tunnel {
        Box::pin(tunnel::serve(&traffic, stream, peer)).await;
        return Ok(None);
    }
    if !listener.is_service_connect && traffic.routes().front.sends_proxy_header(peer.ip()) {
        let client = Box::pin(proxy_protocol::read_client(&mut stream, peer)).await;
        let Some(client) = client.filter(|it| traffic.routes().allows_forwarded(at, it.ip())) else {
            listener.counters.rejected.inc();
            return Ok(None);
        };
        peer = client;
    }
    if let Some(idle_timeout) = listener.stream {
        Box::pin(tcp::serve(&traffic, &listener, (at, peer), (stream, idle_timeout))).await;
        return Ok(None);
    }
    // `TCP_USER_TIMEOUT` ends a download that the client has stopped reading. The option is disabled if the idle
    // timeout is too large for it.
    let stalled_ms = i32::try_from(listener.idle_timeout().as_millis()).unwrap_or(0);
    setsockopt(&stream, TcpUserTimeout, &stalled_ms.unsigned_abs())?;
    let lifetime = Duration::from_secs(listener.http.client_keep_alive_s.into());
    let client = Client {
        connection_info: ConnectionInfo::if_needed(&traffic, &listener, None),
        traffic,
        origin: Origin::new(at, peer, listener.is_secure),
        certificate: None,
        began: Instant::now(),
        lifetime: Some(lifetime).filter(|lifetime| !lifetime.is_zero()),
        idle_timeout: listener.idle_timeout(),
        requests: Arc::default(),
        activity: IdleTimeout::new(listener.idle_timeout()),
        has_sent_request: AtomicBool::new(false),
        is_read: AtomicBool::new(false),
        is_flushed: Arc::default(),
        interim: Arc::default(),
        scope,
    };
    Ok(match (&listener.tls, listener.is_secure) {
        (None, false) if listener.is_service_connect => Box::pin(client.detect_version(stream)).await,
        (None, false) => {
            client.log(&listener, Handshake::Plaintext);
            Some(client.into_http1(Box::new(stream)))
        }
        (None, true) => {
            debug!(%peer, %at, "the listener has no usable certificate");
            None
        }
        (Some(secure), _) => Box::pin(client.over_tls(secure, stream, &listener)).await,
    })
}

// === impl Client ===

impl Client {
    /// Responds to a request that hyper has read.
    async fn respond(
        self: Arc<Self>,
        mut request: Request<Incoming>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let under_way = ActiveRequest::begin(&self.requests, &self.activity);
        let is_bare = request.body().is_end_stream();
        self.has_sent_request.store(true, Ordering::Relaxed);
        self.is_read.store(is_bare, Ordering::Relaxed);
        let is_http1 = request.version() < Version::HTTP_2;
        let upgrade = headers::upgrade(request.headers()).map(|_| hyper::upgrade::on(&mut request));
        // Of the requests that hyper has read, only HTTP/2 requests may be forwarded by the proxy's own HTTP/1.1
        // client. HTTP/1 requests are forwarded by hyper, because only hyper can reproduce the spelling of the header
        // names that it parsed.
        let is_relayed = !is_http1 && is_bare && request.method() != Method::CONNECT;
        let sender = if is_relayed { Sender::Relay } else { Sender::Hyper };
        let (head, body) = request.into_parts();
        let arrival = ClientRequest {
            head,
            body: RequestBody::Streamed(body),
            header_case: HeaderCase::default(),
            sender,
            upgrade,
            certificate: self.certificate.clone(),
        };
        let interim =
            (arrival.head.version == Version::HTTP_11).then_some(&self.interim).inspect(|it| it.open());
        let from = (self.origin, self.connection_info.clone());
        let mut response = forward::respond(&self.traffic, from, arrival, interim).await;
        if let Some(interim) = interim {
            interim.close_under_hyper().await;
        }
        if is_http1 && self.must_close() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Either::Left(relayed) = response.body_mut() {
            relayed.hold(under_way);
        }
        Ok(response)
    }

    /// Serves the client's next request on the HTTP/1.1 fast path. Returns `None` if hyper must serve the request
    /// instead.
    async fn relay(&self, peer: &mut Peer) -> io::Result<Option<AfterResponse>> {
        let Some(request) = peer.request().await? else { return Ok(None) };
        self.has_sent_request.store(true, Ordering::Relaxed);
        let (method, is_last) = (request.head.method.clone(), request.is_last);
        let mut response = {
            let (head, body, header_case) =
                (request.head, RequestBody::Buffered(request.body), request.header_case);
            let (sender, certificate) = (Sender::Relay, self.certificate.clone());
            let arrival = ClientRequest { head, body, header_case, sender, upgrade: None, certificate };
            self.interim.open();
            let from = (self.origin, self.connection_info.clone());
            let mut answering = pin!(forward::respond(&self.traffic, from, arrival, Some(&self.interim)));
            poll_fn(|context| match answering.as_mut().poll(context) {
                Poll::Ready(response) => Poll::Ready(Ok(response)),
                Poll::Pending => match self.interim.poll_send(&mut peer.stream, context) {
                    Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                    _ => peer.poll_disconnect(context).map(Err),
                },
            })
            .await?
        };
        self.interim.close(&mut peer.stream).await?;
        let closes = is_last || self.must_close();
        if closes {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let header_case = match response.body_mut() {
            Either::Left(relayed) => relayed.take_header_case(),
            Either::Right(_) => HeaderCase::default(),
        };
        let after = peer.respond((response, header_case), &method, self.traffic.clock()).await?;
        self.activity.record_activity();
        Ok(Some(if closes { AfterResponse::Close } else { after }))
    }

    async fn over_tls(
        mut self,
        listener_tls: &ListenerTls,
        stream: TcpStream,
        listener: &Listener,
    ) -> Option<ConnectionFuture> {
        let (stream, certificate) = match listener_tls.accept(stream).await {
            Ok(accepted) => accepted,
            Err(error) => {
                listener.counters.tls_errors.inc();
                self.log(listener, Handshake::Failed(&error));
                debug!(peer = %self.origin.peer, %error, "TLS handshake with a client failed");
                return None;
            }
        };
        let agreed = stream.get_ref().1;
        self.certificate = listener_tls.client_certificate(agreed);
        self.connection_info =
            ConnectionInfo::if_needed(&self.traffic, listener, Some((agreed, certificate)));
        self.log(listener, Handshake::Completed(agreed, self.began.elapsed()));
        if agreed.alpn_protocol() == Some(HTTP2) {
            Some(Box::pin(Arc::new(self).http2(Box::new(stream))))
        } else {
            Some(self.into_http1(Box::new(stream)))
        }
    }

    fn log(&self, listener: &Listener, handshake: Handshake<'_>) {
        if let Some(info) = &self.connection_info {
            info.log(&self.traffic, listener, self.origin, handshake);
        }
    }

    /// Detects the HTTP version from the first bytes, because Service Connect clients may use HTTP/2 without TLS.
    async fn detect_version(self, stream: TcpStream) -> Option<ConnectionFuture> {
        const PREFACE: &[u8] = b"PRI ";
        let detecting = async {
            let mut start = [0; PREFACE.len()];
            while let Ok(length @ 1..) = stream.peek(&mut start).await
                && PREFACE.starts_with(&start[..length])
            {
                if length == PREFACE.len() {
                    return true;
                }
                // Peeked bytes keep the socket readable, so waiting for readability cannot detect new bytes. Sleep and
                // peek again instead.
                sleep(limits::SOCKET_SAMPLE).await;
            }
            false
        };
        match self.scope.token().run_until_cancelled(timeout(self.idle_timeout, detecting)).await {
            Some(Ok(true)) => Some(Box::pin(Arc::new(self).http2(Box::new(stream)))),
            Some(Ok(false)) | None => Some(self.into_http1(Box::new(stream))),
            Some(Err(_elapsed)) => None,
        }
    }

    /// Returns whether the current response must be the last on an HTTP/1 connection.
    fn must_close(&self) -> bool {
        self.lifetime.is_some_and(|lifetime| self.began.elapsed() >= lifetime)
            || self.scope.token().is_cancelled()
    }

    fn into_http1(self, stream: Stream) -> ConnectionFuture {
        self.activity.record_activity();
        Box::pin(Arc::new(self).http1(stream))
    }

    /// Serves an HTTP/1 connection. The size of this future is most of the memory that an idle connection uses.
    async fn http1(self: Arc<Self>, stream: Stream) -> io::Result<()> {
        let mut peer = Peer { stream, unread: Bytes::new() };
        // The timer is reset only when it fires, not for every request.
        let mut idle = pin!(sleep_until(self.activity.deadline()));
        let (mut cancelled, mut is_ending) = (pin!(self.scope.token().cancelled()), false);
        loop {
            let next = poll_fn(|context| {
                if !peer.unread.is_empty() {
                    return Poll::Ready(Ok(peer.unread.len()));
                }
                if let read @ Poll::Ready(_) = peer.poll_read(context) {
                    return read;
                }
                if !is_ending && cancelled.as_mut().poll(context).is_ready() {
                    is_ending = true;
                    // At shutdown, a client that has just connected gets time to send its first request.
                    idle.as_mut().reset(Instant::now() + limits::FIRST_REQUEST_TIMEOUT);
                }
                if is_ending && self.has_sent_request.load(Ordering::Relaxed) {
                    return Poll::Ready(Ok(0));
                }
                while idle.as_mut().poll(context).is_ready() {
                    if is_ending || self.activity.deadline() <= Instant::now() {
                        return Poll::Ready(Ok(0));
                    }
                    idle.as_mut().reset(self.activity.deadline());
                }
                Poll::Pending
            });
            if next.await? == 0 {
                break;
            }
            match Box::pin(self.relay(&mut peer)).await? {
                Some(AfterResponse::KeepAlive) => {}
                Some(AfterResponse::Close) => break,
                None => {
                    match Box::pin(Arc::clone(&self).hand_to_hyper(peer)).await.map_err(io::Error::other)? {
                        Some(quiet) => peer = quiet,
                        None => return Ok(()),
                    }
                }
            }
        }
        peer.stream.shutdown().await
    }

    /// Lets hyper serve the connection. Returns the connection once it is idle between requests, or `None` if it has
    /// ended.
    async fn hand_to_hyper(self: Arc<Self>, peer: Peer) -> Result<Option<Peer>, hyper::Error> {
        let mut escaper = Escaper::default();
        let unread = escaper.feed(&peer.unread).map_or(peer.unread, Bytes::from);
        let known = RewindableStream {
            stream: peer.stream,
            unread,
            escaper,
            is_flushed: Arc::clone(&self.is_flushed),
            interim: Arc::clone(&self.interim),
        };
        self.is_read.store(false, Ordering::Relaxed);
        let Some(known) = Arc::clone(&self).run_hyper(known, true).await? else { return Ok(None) };
        if known.unread.is_empty() {
            return Ok(Some(Peer { stream: known.stream, unread: Bytes::new() }));
        }
        // A request has partly arrived. Let hyper keep serving the connection, so that its header timeout applies if
        // the client stalls.
        self.run_hyper(known, false).await.map(|_| None)
    }

    /// Serves requests with hyper until the connection ends. If `may_rest` is set, returns the stream once the
    /// connection is idle.
    async fn run_hyper(
        self: Arc<Self>,
        rewindable_stream: RewindableStream,
        may_rest: bool,
    ) -> Result<Option<RewindableStream>, hyper::Error> {
        let client = self;
        let service = service_fn(|request| Box::pin(Arc::clone(&client).respond(request)));
        let mut builder = http1_builder();
        builder.timer(TokioTimer::new()).header_read_timeout(client.idle_timeout);
        let mut connection =
            builder.serve_connection(TokioIo::new(rewindable_stream), service).with_upgrades();
        tokio::select! {
            biased;
            // Cancel-safe: the connection is polled by reference, and is resumed below.
            ended = &mut connection => return ended.map(|()| None),
            // Cancel-safe: the token stays cancelled.
            () = client.scope.token().cancelled() => {}
            // Cancel-safe: `until_quiet` only reads state, and holds none.
            () = client.until_quiet(), if may_rest => {
                let parts = connection.into_parts();
                return Ok(parts.map(|parts| {
                    let rewindable_stream = parts.io.into_inner();
                    // Copy the unread bytes, because a slice of them would keep hyper's whole buffer in memory.
                    let unread = [&parts.read_buf[..], &rewindable_stream.unread[..]].concat().into();
                    RewindableStream { unread, ..rewindable_stream }
                }));
            }
        }
        let mut connection = pin!(connection);
        // A client that has just connected is about to send a request, and an immediate shutdown would leave it without
        // a response.
        if !client.has_sent_request.load(Ordering::Relaxed)
            && let Ok(ended) = timeout(limits::FIRST_REQUEST_TIMEOUT, connection.as_mut()).await
        {
            return ended.map(|()| None);
        }
        http1::UpgradeableConnection::graceful_shutdown(connection.as_mut());
        connection.await.map(|()| None)
    }

    /// Waits until the last request has been read, its response has been flushed, and the connection has been idle for
    /// a while.
    async fn until_quiet(&self) {
        loop {
            sleep(limits::PARK_AFTER).await;
            let is_over = [&self.has_sent_request, &self.is_read, &*self.is_flushed];
            if is_over.iter().all(|is_so| is_so.load(Ordering::Relaxed))
                && self.requests.load(Ordering::Relaxed) == 0
                && self.activity.idle_time() >= limits::PARK_AFTER
            {
                return;
            }
        }
    }

    async fn http2(self: Arc<Self>, stream: Stream) -> io::Result<()> {
        let (streams, corked) = (Streams::default(), Corked::new(stream));
        let executor = streams.clone();
        let connection = async move {
            let serving = pin!(self.multiplex(corked.clone(), executor));
            corked.drive(serving).await?.map_err(io::Error::other)
        };
        streams.run(Box::pin(connection)).await
    }

    async fn multiplex(self: Arc<Self>, stream: Corked, streams: Streams) -> Result<(), hyper::Error> {
        let client = self;
        let answering = Arc::clone(&client);
        let service = service_fn(move |request| Box::pin(Arc::clone(&answering).respond(request)));
        let mut builder = http2::Builder::new(streams);
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(limits::STREAMS)
            .max_header_list_size(u32::try_from(limits::HEAD_BYTES).unwrap_or(u32::MAX))
            .adaptive_window(true);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            biased;
            // Cancel-safe: the connection is polled by reference, and is resumed below.
            ended = client.until_idle(connection.as_mut()) => if let Some(ended) = ended {
                return ended;
            },
            // Cancel-safe: the token stays cancelled.
            () = client.scope.token().cancelled() => {}
            // Cancel-safe: the deadline is fixed.
            () = client.until_max_age() => {}
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    }

    /// Drives a connection and returns its result, or returns `None` once it has had no request in flight for the idle
    /// timeout.
    async fn until_idle<T>(&self, mut connection: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        loop {
            if let Some(ended) = self.activity.unless_idle(connection.as_mut()).await {
                return Some(ended);
            }
            if self.requests.load(Ordering::Relaxed) == 0 {
                return None;
            }
            self.activity.record_activity();
        }
    }

    async fn until_max_age(&self) {
        match self.lifetime {
            Some(lifetime) => sleep_until(self.began + lifetime).await,
            None => std::future::pending().await,
        }
    }
}
