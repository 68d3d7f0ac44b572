//! One client: what it says on its connection, in either version of HTTP, over TLS or in the clear.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use berth_process::shutdown::Shutdown;
use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response, Version};
use http_body_util::Either;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::TcpUserTimeout;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tracing::debug;

use crate::balancing::counters::ListenerCounters;
use crate::http::access_log::Visit;
use crate::http::escape::Escaper;
use crate::http::forward;
use crate::http::headers::Origin;
use crate::http::parking::Known;
use crate::http::response::Answer;
use crate::http::stream::Streams;
use crate::http::upstream::Spawner;
use crate::limits;
use crate::tls::server::{HTTP2, Secure};
use crate::traffic::{Seat, Traffic};
use crate::transport::socket::End;
use crate::transport::tcp;
use crate::transport::timeout::Pace;

/// What holds for all requests of a connection.
struct Client {
    traffic: Traffic,
    origin: Origin,
    /// For the access log, if there is one.
    visit: Option<Arc<Visit>>,
    began: Instant,
    /// How old the connection may become.
    lifetime: Option<Duration>,
    idle_timeout: Duration,
    /// How many requests are under way, and when the last began or ended.
    requests: Arc<AtomicUsize>,
    pace: Pace,
    has_asked: AtomicBool,
    /// Whether nothing is left to be read of the last request. Of one with a body that is not known.
    is_read: AtomicBool,
    is_flushed: Arc<AtomicBool>,
    scope: Shutdown,
}

/// A request, until its answer has been sent or its client has lost interest.
#[derive(Debug)]
pub(crate) struct UnderWay(Arc<AtomicUsize>, Pace);

/// Serves a client until one of both has had enough. What goes wrong on a connection is the client's affair, and is told at debug.
pub(crate) async fn serve(
    traffic: Traffic,
    (at, peer): (SocketAddrV4, SocketAddr),
    (stream, _seat): (std::net::TcpStream, Seat),
    scope: Shutdown,
) -> Result<(), io::Error> {
    let stream = TcpStream::from_std(stream)?;
    let Some(listener) = traffic.routes().find(at).cloned() else { return Ok(()) };
    listener.counters.accepted.inc();
    // Boxed, as are all below: a connection that waits for a request holds no room for what it may become.
    if listener.is_passage {
        Box::pin(traffic.passage().serve(&traffic, stream, peer)).await;
        return Ok(());
    }
    if let Some(idle_timeout) = listener.stream {
        Box::pin(tcp::serve(&traffic, &listener, (at, peer), (stream, idle_timeout))).await;
        return Ok(());
    }
    // Ends a download that the client has stopped reading. An idle timeout beyond the option's range means none.
    let stalled_ms = i32::try_from(listener.idle_timeout().as_millis()).unwrap_or(0);
    setsockopt(&stream, TcpUserTimeout, &stalled_ms.unsigned_abs())?;
    let lifetime = Duration::from_secs(listener.http.client_keep_alive_s.into());
    let client = Client {
        visit: listener.access_log.as_ref().map(|_| Arc::new(Visit::new(&traffic, None))),
        traffic,
        origin: Origin { at, peer, is_secure: listener.is_secure },
        began: Instant::now(),
        lifetime: Some(lifetime).filter(|lifetime| !lifetime.is_zero()),
        idle_timeout: listener.idle_timeout(),
        requests: Arc::default(),
        pace: Pace::new(listener.idle_timeout()),
        has_asked: AtomicBool::new(false),
        is_read: AtomicBool::new(false),
        is_flushed: Arc::default(),
        scope,
    };
    let ended = match (&listener.tls, listener.is_secure) {
        (None, false) if listener.is_service_connect => Box::pin(client.either_version(stream)).await,
        (None, false) => Box::pin(client.http1(stream)).await,
        (None, true) => {
            debug!(%peer, %at, "the listener has no usable certificate");
            return Ok(());
        }
        (Some(secure), _) => Box::pin(client.over_tls(secure, stream, &listener.counters)).await,
    };
    if let Err(error) = ended {
        debug!(%peer, %error, "a client's connection ended");
    }
    Ok(())
}

// === impl Client ===

impl Client {
    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Answer>, Infallible> {
        let under_way = UnderWay::begin(&self.requests, &self.pace);
        self.has_asked.store(true, Ordering::Relaxed);
        self.is_read.store(request.body().is_end_stream(), Ordering::Relaxed);
        let is_http1 = request.version() < Version::HTTP_2;
        let mut response = forward::answer(&self.traffic, (self.origin, self.visit.clone()), request).await;
        if is_http1 && (self.is_old() || self.scope.token().is_cancelled()) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Either::Left(relayed) = response.body_mut() {
            relayed.hold(under_way);
        }
        Ok(response)
    }

    async fn over_tls(
        mut self,
        secure: &Secure,
        stream: TcpStream,
        counters: &ListenerCounters,
    ) -> Result<(), hyper::Error> {
        let (stream, certificate) = match secure.accept(stream).await {
            Ok(accepted) => accepted,
            Err(error) => {
                counters.tls_errors.inc();
                debug!(peer = %self.origin.peer, %error, "TLS handshake with a client failed");
                return Ok(());
            }
        };
        let agreed = stream.get_ref().1;
        if self.visit.is_some() {
            self.visit = Some(Arc::new(Visit::new(&self.traffic, Some((agreed, certificate)))));
        }
        if agreed.alpn_protocol() == Some(HTTP2) {
            Box::pin(self.http2(stream)).await
        } else {
            Box::pin(self.http1(stream)).await
        }
    }

    /// Service Connect clients use HTTP/2 without TLS, so only their first bytes show the version.
    async fn either_version(self, stream: TcpStream) -> Result<(), hyper::Error> {
        const PREFACE: &[u8] = b"PRI ";
        let detecting = async {
            let mut start = [0; PREFACE.len()];
            while let Ok(length @ 1..) = stream.peek(&mut start).await
                && PREFACE.starts_with(&start[..length])
            {
                if length == PREFACE.len() {
                    return true;
                }
                // Peeked bytes keep the socket readable, so there is no event to wait for.
                sleep(limits::SOCKET_SAMPLE).await;
            }
            false
        };
        match self.scope.token().run_until_cancelled(timeout(self.idle_timeout, detecting)).await {
            Some(Ok(true)) => Box::pin(self.http2(stream)).await,
            Some(Ok(false)) | None => Box::pin(self.http1(stream)).await,
            Some(Err(_elapsed)) => Ok(()),
        }
    }

    fn is_old(&self) -> bool {
        self.lifetime.is_some_and(|lifetime| self.began.elapsed() >= lifetime)
    }

    async fn http1(self, end: impl End) -> Result<(), hyper::Error> {
        let client = Arc::new(self);
        let (mut end, mut unread, mut escaper) = (end, Bytes::new(), Escaper::default());
        loop {
            // Who has begun a request and does not go on is to run out of time.
            let may_rest = unread.is_empty();
            let known = Known { end, unread, escaper, is_flushed: Arc::clone(&client.is_flushed) };
            // Boxed, and gone while nobody says anything.
            match Box::pin(Arc::clone(&client).converse(known, may_rest)).await? {
                Some(known) => (end, unread, escaper) = (known.end, known.unread, known.escaper),
                None => return Ok(()),
            }
            if !unread.is_empty() {
                continue;
            }
            // Since the last request, and not since something came that is none. Cancel-safe: what has come stays in the socket.
            let more = timeout_at(client.pace.until(), end.socket().readable());
            match client.scope.token().run_until_cancelled(more).await {
                Some(Ok(Ok(()))) => {}
                Some(Ok(Err(_)) | Err(_)) | None => return Ok(()),
            }
        }
    }

    /// Answers requests until the connection ends, or until it is quiet: then it is given back.
    async fn converse<E: End>(
        self: Arc<Self>,
        known: Known<E>,
        may_rest: bool,
    ) -> Result<Option<Known<E>>, hyper::Error> {
        let client = self;
        let service = service_fn(|request| Box::pin(Arc::clone(&client).answer(request)));
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(client.idle_timeout)
            .max_buf_size(limits::HEAD_BYTES)
            .max_headers(limits::HEADERS)
            .preserve_header_case(true);
        let mut connection = builder.serve_connection(TokioIo::new(known), service).with_upgrades();
        tokio::select! {
            biased;
            // Cancel-safe: it is polled in place, and goes on below.
            ended = &mut connection => return ended.map(|()| None),
            // Cancel-safe: the token stays cancelled.
            () = client.scope.token().cancelled() => {}
            // Cancel-safe: it is looked again.
            () = client.until_quiet(), if may_rest => {
                let parts = connection.into_parts();
                return Ok(parts.map(|parts| {
                    let known = parts.io.into_inner();
                    // Copied, because a slice would hold on to hyper's whole buffer.
                    let unread = [&parts.read_buf[..], &known.unread[..]].concat().into();
                    Known { unread, ..known }
                }));
            }
        }
        let mut connection = pin!(connection);
        // Whoever has only just come has a request on its way, and would be sent off without an answer.
        if !client.has_asked.load(Ordering::Relaxed)
            && let Ok(ended) = timeout(limits::FIRST_REQUEST, connection.as_mut()).await
        {
            return ended.map(|()| None);
        }
        http1::UpgradeableConnection::graceful_shutdown(connection.as_mut());
        connection.await.map(|()| None)
    }

    /// Returns once a request has been answered to its last byte, nothing is left of it, and nobody has said anything for a while.
    async fn until_quiet(&self) {
        loop {
            sleep(limits::QUIET).await;
            let is_over = [&self.has_asked, &self.is_read, &*self.is_flushed];
            if is_over.iter().all(|is_so| is_so.load(Ordering::Relaxed))
                && self.requests.load(Ordering::Relaxed) == 0
                && self.pace.silence() >= limits::QUIET
            {
                return;
            }
        }
    }

    async fn http2(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<(), hyper::Error> {
        let client = Arc::new(self);
        let answering = Arc::clone(&client);
        let service = service_fn(move |request| Box::pin(Arc::clone(&answering).answer(request)));
        let mut builder = http2::Builder::new(Streams(Spawner(client.scope.clone())));
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(limits::STREAMS)
            .max_header_list_size(u32::try_from(limits::HEAD_BYTES).unwrap_or(u32::MAX))
            .adaptive_window(true);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            biased;
            // Cancel-safe: it is polled in place, and goes on below.
            ended = client.until_idle(connection.as_mut()) => if let Some(ended) = ended {
                return ended;
            },
            // Cancel-safe: the token stays cancelled.
            () = client.scope.token().cancelled() => {}
            // Cancel-safe: it is over once.
            () = client.until_old() => {}
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    }

    /// The end of a connection; nothing once no request has been under way for too long.
    async fn until_idle<T>(&self, mut connection: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        loop {
            if let Some(ended) = self.pace.unless_idle(connection.as_mut()).await {
                return Some(ended);
            }
            if self.requests.load(Ordering::Relaxed) == 0 {
                return None;
            }
            self.pace.note();
        }
    }

    async fn until_old(&self) {
        match self.lifetime {
            Some(lifetime) => sleep_until(self.began + lifetime).await,
            None => std::future::pending().await,
        }
    }
}

// === impl UnderWay ===

impl UnderWay {
    fn begin(requests: &Arc<AtomicUsize>, pace: &Pace) -> Self {
        requests.fetch_add(1, Ordering::Relaxed);
        pace.note();
        Self(Arc::clone(requests), pace.clone())
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
        self.1.note();
    }
}
