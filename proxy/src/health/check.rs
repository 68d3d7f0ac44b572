//! Active health checks. Each check opens a new connection to the target.

use std::fmt::Display;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_process::shutdown::Shutdown;
use berth_proto::convention::{CHECK_TIMED_OUT, unexpected_status};
use berth_proto::traffic::v1::{HealthCheck, Protocol, TargetHealth};
use bytes::Bytes;
use http::{HeaderMap, Request, Response, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::balancing::target::Target;
use crate::http::upstream::{http1_builder, http2_builder};
use crate::limits::{CLOSED_PORT_CHECK_INTERVAL, INITIAL_CHECK_INTERVAL};
use crate::millis;
use crate::tls::upstream;
use crate::transport::protocol::is_http2;
use crate::transport::proxy_protocol;
use crate::transport::target::connect_tcp;

/// The User-Agent header that lets targets distinguish health checks from client requests. Source: ELB user guide,
/// "Health checks for your target groups".
const USER_AGENT: &str = "ELB-HealthChecker/2.0";

/// An empty gRPC message: a zero compression flag and a zero length.
const NO_MESSAGE: &[u8] = &[0; 5];

/// The maximum number of body bytes that are read to reach a gRPC response's trailers.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// How long after its port has opened a target passes without showing that it accepts connections. A few servers never close one.
const ACCEPT_WAIT: Duration = Duration::from_secs(60);

/// How long a new target may fail its checks before that is reported, in a group that `reports_early`.
const EARLY_REPORT: Duration = Duration::from_secs(4);

/// The initial timing of a target's health checks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Start {
    /// A random fraction of the interval. It spreads out the checks of targets that were added together.
    pub(crate) phase: Duration,
    /// Whether other proxies have already found the target healthy, so that the first check is not urgent.
    pub(crate) is_established: bool,
}

/// Why a check has failed.
#[derive(Debug)]
struct Failure {
    detail: String,
    /// Whether nothing listens yet, so that the application has not seen the check.
    is_port_closed: bool,
}

/// Checks a target until the future is dropped. A simulated proxy opens no connection, and every check passes.
pub(crate) async fn watch(target: &Target, start: Start, is_simulated: bool) {
    if target.check.path.is_empty() && !start.is_established && !is_simulated {
        return Box::pin(watch_port(target, start)).await;
    }
    schedule(
        target,
        start,
        || async move { if is_simulated { Ok(()) } else { check_once(target, None).await } },
    )
    .await;
}

/// Checks a new target whose check only connects. The kernel completes a connection for a server that is still loading its
/// application, and may fail to. So a project's target must first show that it accepts connections.
async fn watch_port(target: &Target, start: Start) {
    let (has_accepted, opened_at) = (AtomicBool::new(false), OnceLock::new());
    let probe = || async {
        let mut stream = connect(target, None).await?;
        let is_overdue = opened_at.get_or_init(Instant::now).elapsed() >= ACCEPT_WAIT;
        if has_accepted.load(Ordering::Relaxed) || is_overdue || !target.is_verified.load(Ordering::Relaxed) {
            return Ok(());
        }
        // A server that has accepted the connection reads its end, and then closes it or sends an error.
        stream.shutdown().await.map_err(failed)?;
        stream.read(&mut [0]).await.map(drop).map_err(failed)?;
        has_accepted.store(true, Ordering::Relaxed);
        Ok(())
    };
    schedule(target, start, probe).await;
}

/// Runs the health checks of a target. A new target is checked more often than the group's interval, and its first
/// success makes it healthy. Failures of these extra checks do not count, so the target has the unhealthy threshold
/// times the interval to start up. After that, the group's interval and thresholds apply.
async fn schedule<F: Future<Output = Result<(), Failure>>>(
    target: &Target,
    start: Start,
    probe: impl Fn() -> F,
) {
    let (check, registered) = (&target.check, Instant::now());
    let interval = millis(check.interval_ms);
    let start_period = interval.saturating_mul(check.unhealthy_threshold);
    let (mut good, mut bad, mut is_starting) = (0_u32, 0_u32, true);
    let mut phase = start.phase;
    if start.is_established {
        sleep(std::mem::take(&mut phase)).await;
    }
    loop {
        let is_new = is_starting && !start.is_established;
        let reports_early = target.reports_early.load(Ordering::Relaxed);
        let may_fail =
            is_new && registered.elapsed() < if reports_early { EARLY_REPORT } else { start_period };
        let requested = timeout(millis(check.timeout_ms), probe()).await;
        let seen = requested.unwrap_or_else(|_| Err(CHECK_TIMED_OUT.to_owned().into()));
        let is_port_closed = seen.as_ref().is_err_and(|failure| failure.is_port_closed);
        (good, bad) = if seen.is_ok() { (good.saturating_add(1), 0) } else { (0, bad.saturating_add(1)) };
        match seen {
            Ok(()) if is_starting || good >= check.healthy_threshold => {
                is_starting = false;
                target.set_health(TargetHealth::Healthy, String::new());
            }
            Err(failure) if !may_fail && bad >= check.unhealthy_threshold => {
                is_starting = is_new;
                target.set_health(TargetHealth::Unhealthy, failure.detail);
            }
            Ok(()) | Err(_) => {}
        }
        let shortest = if is_port_closed { CLOSED_PORT_CHECK_INTERVAL } else { INITIAL_CHECK_INTERVAL };
        // Backs off, so that a target that never starts is not checked that often for ever.
        let eager = shortest.max(registered.elapsed() / 20);
        // Shorten the first regular health check interval by up to half, to stagger the checks of different targets.
        let mut regular = || interval.saturating_sub(std::mem::take(&mut phase) / 2);
        let pause = if is_starting && is_new { interval.min(eager) } else { regular() };
        sleep(pause).await;
    }
}

impl From<String> for Failure {
    fn from(detail: String) -> Self {
        Self { detail, is_port_closed: false }
    }
}

fn failed(error: impl Display) -> Failure {
    format!("Health checks failed: {error}").into()
}

/// Runs one health check outside the schedule, and returns whether it passed.
pub(crate) async fn passes(target: &Target, connect_timeout: Duration) -> bool {
    matches!(
        timeout(millis(target.check.timeout_ms), check_once(target, Some(connect_timeout))).await,
        Ok(Ok(()))
    )
}

fn checked_address(target: &Target) -> SocketAddr {
    let port = u16::try_from(target.check.port).ok().filter(|port| *port > 0);
    port.map_or(target.address, |port| SocketAddr::new(target.address.ip(), port))
}

async fn connect(target: &Target, connect_timeout: Option<Duration>) -> Result<TcpStream, Failure> {
    let address = checked_address(target);
    let connected = match connect_timeout {
        Some(limit) => timeout(limit, connect_tcp(address)).await.map_err(failed)?,
        None => connect_tcp(address).await,
    };
    let mut stream = connected.map_err(|error| Failure {
        is_port_closed: error.kind() == ErrorKind::ConnectionRefused,
        ..failed(error)
    })?;
    if target.expects_proxy_header.load(Ordering::Relaxed) {
        stream.write_all(proxy_protocol::LOCAL).await.map_err(failed)?;
    }
    Ok(stream)
}

async fn check_once(target: &Target, connect_timeout: Option<Duration>) -> Result<(), Failure> {
    let (check, scope, address) = (&target.check, &target.scope, checked_address(target));
    let stream = connect(target, connect_timeout).await?;
    if check.path.is_empty() {
        return Ok(());
    }
    if check.is_secure {
        let stream =
            Box::pin(upstream::connect_tls(stream, address, check.protocol())).await.map_err(failed)?;
        return Box::pin(query(stream, address, check, scope)).await;
    }
    Box::pin(query(stream, address, check, scope)).await
}

async fn query(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    address: SocketAddr,
    check: &HealthCheck,
    scope: &Shutdown,
) -> Result<(), Failure> {
    let stream = TokioIo::new(stream);
    if is_http2(check.protocol()) {
        let (mut sender, connection) = http2_builder(scope).handshake(stream).await.map_err(failed)?;
        let asking = async {
            check_status(sender.send_request(request(address, check)?).await.map_err(failed)?, check).await
        };
        return drive_connection(connection, asking).await;
    }
    let (mut sender, connection) = http1_builder().handshake(stream).await.map_err(failed)?;
    let asking = async {
        check_status(sender.send_request(request(address, check)?).await.map_err(failed)?, check).await
    };
    drive_connection(connection, asking).await
}

/// Polls `connection` until the response future `asking` completes. The connection may end before the response has been
/// polled.
async fn drive_connection<T>(connection: impl Future, asking: impl Future<Output = T>) -> T {
    tokio::pin!(asking);
    tokio::select! {
        biased;
        // Cancel-safe: `asking` is polled by reference, and the other branch goes on to await it.
        response = &mut asking => response,
        // Cancel-safe: the connection is not needed once the response has arrived.
        _ = connection => asking.await,
    }
}

fn request(address: SocketAddr, check: &HealthCheck) -> Result<Request<Full<Bytes>>, Failure> {
    let scheme = if check.is_secure { "https" } else { "http" };
    let builder = match check.protocol() {
        Protocol::Grpc => Request::post(format!("{scheme}://{address}{}", check.path))
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers"),
        Protocol::Http2 => Request::get(format!("{scheme}://{address}{}", check.path)),
        Protocol::Http1 | Protocol::Tcp | Protocol::Unspecified => Request::get(&check.path)
            .header(header::HOST, address.to_string())
            .header(header::CONNECTION, "close"),
    };
    let body = if check.protocol() == Protocol::Grpc { NO_MESSAGE } else { &[] };
    builder.header(header::USER_AGENT, USER_AGENT).body(Full::from(body)).map_err(failed)
}

async fn check_status(response: Response<Incoming>, check: &HealthCheck) -> Result<(), Failure> {
    let code = match check.protocol() {
        Protocol::Grpc => grpc_status(response).await?,
        Protocol::Http1 | Protocol::Http2 | Protocol::Tcp | Protocol::Unspecified => {
            u32::from(response.status().as_u16())
        }
    };
    let is_expected = check.expected.iter().any(|codes| (codes.first..=codes.last).contains(&code));
    if is_expected { Ok(()) } else { Err(unexpected_status::text(code).into()) }
}

/// Returns the gRPC status of a response. It is in the headers if the response has no message, and otherwise in the
/// trailers.
async fn grpc_status(response: Response<Incoming>) -> Result<u32, Failure> {
    let status = |headers: &HeaderMap| headers.get("grpc-status")?.to_str().ok()?.parse().ok();
    if let Some(status) = status(response.headers()) {
        return Ok(status);
    }
    let read = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.map_err(failed)?;
    read.trailers().and_then(status).ok_or_else(|| failed("the response has no grpc-status"))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;
    use std::ops::Range;
    use std::sync::Arc;

    use TargetHealth::{Healthy, Initial, Unhealthy};

    use super::*;
    use crate::tls::upstream::TargetTransport;

    /// Returns a target with the default check settings.
    fn target_at(address: SocketAddr) -> Target {
        let check = HealthCheck {
            interval_ms: 30_000,
            timeout_ms: 5_000,
            healthy_threshold: 5,
            unhealthy_threshold: 2,
            ..HealthCheck::default()
        };
        Target::new(
            "g",
            address,
            (check, TargetTransport::Plain),
            String::new(),
            Shutdown::new(),
            Arc::default(),
        )
    }

    /// Returns the health of a new target after `seconds`. It passes its checks during the seconds in `up`.
    async fn health_after(seconds: u64, up: Range<u64>) -> TargetHealth {
        let target = target_at(SocketAddr::from(([127, 0, 0, 1], 1)));
        let began = Instant::now();
        let probe =
            || ready(if up.contains(&began.elapsed().as_secs()) { Ok(()) } else { Err(failed("down")) });
        timeout(Duration::from_secs(seconds), schedule(&target, Start::default(), probe)).await.unwrap_err();
        target.report().health()
    }

    /// Returns the times at which a new target is checked in its first ten minutes, if it never passes.
    async fn check_times(is_port_closed: bool) -> Vec<Duration> {
        let target = target_at(SocketAddr::from(([127, 0, 0, 1], 1)));
        let began = Instant::now();
        let times = RefCell::new(Vec::new());
        let probe = || {
            times.borrow_mut().push(began.elapsed());
            ready(Err(Failure { is_port_closed, ..failed("down") }))
        };
        timeout(Duration::from_secs(600), schedule(&target, Start::default(), probe)).await.unwrap_err();
        times.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_that_opens_is_noticed_within_a_twentieth_of_the_wait() {
        let times = check_times(true).await;
        for [earlier, later] in times.array_windows() {
            let limit = (*earlier / 20).max(Duration::from_millis(50)) + Duration::from_millis(1);
            assert!(*later - *earlier <= limit, "no check between {earlier:?} and {later:?}");
        }
        assert!((100..200).contains(&times.len()), "{} checks", times.len());
    }

    #[tokio::test(start_paused = true)]
    async fn an_application_that_listens_gets_at_most_one_check_a_second() {
        let times = check_times(false).await;
        assert_eq!(times[1], Duration::from_secs(1));
        assert!(times.array_windows().all(|[earlier, later]| *later - *earlier >= Duration::from_secs(1)));
    }

    #[tokio::test]
    async fn a_refused_connection_counts_as_a_closed_port() {
        // A socket that is bound and does not listen refuses connections, and keeps the port from other tests.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let target = target_at(socket.local_addr().unwrap());
        assert!(check_once(&target, None).await.unwrap_err().is_port_closed);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_target_has_threshold_times_interval_to_start() {
        let rows = [
            (7, 8..999, Initial),
            (9, 8..999, Healthy),
            (59, 90..999, Initial),
            (64, 90..999, Unhealthy),
            (95, 90..999, Healthy),
            (59, 0..1, Healthy),
            (61, 0..1, Unhealthy),
        ];
        for (seconds, up, expected) in rows {
            assert_eq!(health_after(seconds, up.clone()).await, expected, "at {seconds} s, up {up:?}");
        }
    }

    #[test]
    fn a_check_over_tls_has_the_https_scheme() {
        for protocol in [Protocol::Http2, Protocol::Grpc] {
            let check = HealthCheck { protocol: protocol.into(), is_secure: true, ..HealthCheck::default() };
            let request = request(SocketAddr::from(([127, 0, 0, 1], 1)), &check).unwrap();
            assert_eq!(request.uri().scheme_str(), Some("https"));
        }
    }
}
