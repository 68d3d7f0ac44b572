//! The proxy's timeouts and size limits. Source of the values that AWS also defines: ELB user guide, "Quotas" and
//! "Connection idle timeout".

use std::num::NonZeroUsize;
use std::time::Duration;

// Manual section: Load balancers.
/// The idle timeout of connections and responses, unless the listener configures another.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

// Manual section: Load balancers.
/// The timeout for connecting to a target.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for connecting to a Service Connect target. It is short, because trying another target is faster than
/// waiting.
pub(crate) const QUICK_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the host of a Service Connect target may be unreachable before its connections fail.
pub(crate) const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(4);

/// The interval at which a socket is polled, for example to detect an unreachable peer while data is unacknowledged.
pub(crate) const SOCKET_SAMPLE: Duration = Duration::from_millis(250);

// Manual section: Load balancers.
/// The maximum number of headers in an HTTP/1 message. With more, a request gets 431 and a response becomes 502.
///
/// hyper reserves 64 bytes for each while it parses.
pub(crate) const HEADERS: usize = 1_000;

/// The maximum number of headers in a request that the relay parses. A request with more is left to hyper.
pub(crate) const RELAYED_HEADERS: usize = 100;

/// How long the relay waits for the rest of a request before hyper reads it. Many clients write the head and the body separately.
pub(crate) const PARTIAL_REQUEST_WAIT: Duration = Duration::from_millis(10);

/// The maximum number of bytes that the relay reads from a target at a time. This also limits what it buffers for a
/// slow client.
pub(crate) const READ_BYTES: usize = 256 << 10;

/// Up to this size, the parts of a response are copied into one write. Source: the size of a TLS record.
pub(crate) const COPIED_BYTES: usize = 16 << 10;

/// The maximum number of output bytes that an HTTP/2 connection buffers before it has to write.
pub(crate) const CORKED_BYTES: usize = 64 << 10;

// Manual section: Load balancers.
/// The size limit of a response head. If the head is still incomplete at this size, the client gets 502. Source:
/// hyper's default.
pub(crate) const RESPONSE_HEAD_BYTES: usize = 408 << 10;

/// The maximum size of the interim responses that wait for a slow client. Further ones are dropped.
pub(crate) const INTERIM_BYTES: usize = 64 << 10;

/// The maximum size of one chunk's extensions, and of a response's trailers. A response with more is cut off. Source:
/// hyper's limits.
pub(crate) const CHUNK_METADATA_BYTES: usize = 16 << 10;

/// The interval at which expired pooled connections are closed. An expired connection is never reused in the meantime.
pub(crate) const POOL_SWEEP: Duration = Duration::from_secs(1);

/// The size of a pipe that connects two sockets. `SPARE_PIPES` is the number of empty pipes that a thread retains for
/// reuse.
pub(crate) const PIPE_BYTES: usize = 512 << 10;
pub(crate) const SPARE_PIPES: usize = 4;

/// How many of a target's replies on a TCP connection are searched for an HTTP status. Later ones are not counted, because
/// each look costs a system call.
pub(crate) const WATCHED_TURNS: u8 = 32;

/// How much of such a reply is read: `HTTP/1.1 200` and the byte that ends the code.
pub(crate) const STATUS_BYTES: usize = 13;

// Manual section: Load balancers.
/// The maximum size of a request's headers.
///
/// It is the size limit of a client connection's read buffer.
pub(crate) const HEAD_BYTES: usize = 64 << 10;

/// The maximum number of idle connections to one target that each thread pools.
pub(crate) const IDLE_CONNECTIONS: usize = 256;

/// The maximum number of attempts for one request, including attempts that sent nothing. At most two of them reach a
/// target.
pub(crate) const ATTEMPTS: usize = 8;

// Manual section: Load balancers.
/// The maximum number of addresses in `X-Forwarded-For`. A request with more is assumed to be in a loop.
pub(crate) const HOPS: usize = 30;

/// How long requests in flight get to finish at shutdown.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// At shutdown, how long a newly connected client gets to send its first request.
pub(crate) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest PROXY protocol header. A connection with a longer one is closed.
pub(crate) const PROXY_HEADER_BYTES: usize = 4 << 10;

/// How long a load balancer may take to send its PROXY protocol header.
pub(crate) const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long after its start a proxy without a controller fails its health path, because its cached targets may be gone.
pub(crate) const STALE_START: Duration = Duration::from_secs(30);

/// The initial interval between attempts to bind a port that is in use. `BIND_RETRY` is the interval between later
/// attempts, and `WARNING_INTERVAL` the interval between warnings.
pub(crate) const BIND_FIRST_RETRY: Duration = Duration::from_millis(50);
pub(crate) const BIND_RETRY: Duration = Duration::from_secs(2);
pub(crate) const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which the proxy reports its counters, which also shows that it is alive.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The initial interval between health checks of a new target that is not healthy yet.
pub(crate) const INITIAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the target's port is closed. Such a check costs two packets, and adds no line to the application's log.
pub(crate) const CLOSED_PORT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

// Manual section: Load balancers.
/// The maximum number of requests that a proxy holds for one target group while its task starts. Further requests get
/// 503. All groups together may use half of the proxy's connection limit.
pub(crate) const HELD_REQUESTS: usize = 1_000;

// Manual section: Load balancers.
/// The pause between two held requests when they are sent to the new task. A burst would overflow the accept queue of
/// a small server.
pub(crate) const RELEASE_INTERVAL: Duration = Duration::from_millis(5);

// Manual section: Load balancers.
/// How long a TCP connection waits for a starting task before it is closed. An HTTP request waits for the idle timeout.
pub(crate) const TCP_HOLD_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum compiled size of a rule's regular expression. Controllers reject expressions above half this size.
pub(crate) const EXPRESSION_BYTES: usize = 2 << 20;

/// The routing table feature level that this proxy supports. See `Report.level`.
pub(crate) const TABLE_LEVEL: u32 = 7;

// Manual section: Load balancers.
/// The timeout for a client's TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

// Manual section: Load balancers.
/// The maximum number of concurrent HTTP/2 requests on one connection. Source: ELB user guide, "Connection idle
/// timeout" and "HTTP/2".
pub(crate) const STREAMS: u32 = 128;

/// The size of the buffer for undelivered access log lines. When it is full, the load balancer with the most lines loses
/// its newest, and their number is logged.
pub(crate) const ACCESS_LOG_BYTES: usize = 16 << 20;
/// The maximum size of a batch of access log lines. A controller accepts batches of twice this size.
pub(crate) const ACCESS_LOG_BATCH_BYTES: usize = 512 << 10;
pub(crate) const ACCESS_LOG_BATCH: usize = 5_000;

/// How long the host of a load balancer's HTTP/2 target may be unreachable before its connections fail.
pub(crate) const HTTP2_UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(20);

/// The HTTP/2 flow control window of each stream: how much a target may send before the client has read it.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// How long a connection must be idle before hyper hands it back to the proxy's own HTTP relay, which frees hyper's
/// buffers.
pub(crate) const PARK_AFTER: Duration = Duration::from_millis(500);

// Manual section: Load balancers.
/// The maximum number of concurrent client connections of a proxy. Further clients are rejected.
///
/// An idle connection without TLS uses under 2 KB. While hyper serves it, which lasts until it has been idle for
/// [`PARK_AFTER`], it uses 22 KB. A request uses at most a small multiple of [`HEAD_BYTES`].
const CLIENTS: usize = 50_000;

// Manual section: Load balancers.
/// The maximum number of UDP flows of a proxy. A new flow evicts the one that has been idle longest.
///
/// Each flow connects one client to a target over a separate socket.
pub(crate) const FLOWS: NonZeroUsize = NonZeroUsize::new(8_192).expect("the constant is not zero");

// Manual section: Load balancers.
/// The idle timeout of a UDP flow, after which its client may be assigned another target. Source: ELB user guide,
/// "Listeners for your Network Load Balancers".
pub(crate) const UDP_FLOW_IDLE: Duration = Duration::from_secs(120);

/// The idle timeout of a UDP flow whose target is draining. It lets the last responses through.
pub(crate) const UDP_DRAIN_IDLE: Duration = Duration::from_secs(1);

// Manual section: Load balancers.
/// How long a user may take to log in at the identity provider. A later callback gets 401.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How long a controller may take to authenticate a user. The next controller is then asked.
pub(crate) const AUTHENTICATE_TIMEOUT: Duration = Duration::from_secs(35);

/// The maximum number of logins that wait for a controller, and separately of refreshes. More wait for their turn.
pub(crate) const AUTHENTICATIONS: usize = 32;

/// The longest path and query to which a user returns after a login. From a longer one they return to `/`.
pub(crate) const LOGIN_TARGET_BYTES: usize = 1_024;

/// The maximum number of cookies that hold a session. A larger session gets 500.
pub(crate) const SESSION_COOKIES: usize = 4;
pub(crate) const SESSION_COOKIE_BYTES: usize = 4_000;

/// Returns the client connection limit: [`CLIENTS`], or fewer if the limit of open files requires it. Each client needs
/// two sockets, and a third of the limit is left for pipes, pooled connections, health checks and UDP.
pub(crate) fn clients(open_files: Option<u64>) -> usize {
    open_files.and_then(|limit| usize::try_from(limit / 3).ok()).map_or(CLIENTS, |fit| fit.min(CLIENTS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_systemd_unit_allows_enough_files_for_all_clients() {
        let unit = include_str!("../../deploy/systemd/berth-proxy.service");
        let limit = unit.lines().find_map(|line| line.strip_prefix("LimitNOFILE=")?.parse().ok()).unwrap();
        assert_eq!([Some(limit), Some(3_000), None].map(clients), [CLIENTS, 1_000, CLIENTS]);
    }
}
