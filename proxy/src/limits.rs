//! Times and sizes. Source of those with a name of AWS's: ELB user guide, "Quotas" and "Connection idle timeout".

use std::num::NonZeroUsize;
use std::time::Duration;

/// A connection or an answer on which nothing comes for so long is given up, where controllers say nothing else.
pub(crate) const IDLE: Duration = Duration::from_secs(60);

/// What a target has for taking a connection.
pub(crate) const CONNECT: Duration = Duration::from_secs(3);

/// The same for one that is reached by name: another one takes it sooner.
pub(crate) const QUICK_CONNECT: Duration = Duration::from_secs(1);
/// How long the host of such a target may be unreachable before its connections fail.
pub(crate) const UNREACHABLE: Duration = Duration::from_secs(4);

/// How often a connection with unacknowledged data is checked for that.
pub(crate) const SOCKET_SAMPLE: Duration = Duration::from_millis(250);

/// Header fields of an HTTP/1 message; with more, a request gets 431 and a response becomes 502. hyper reserves 64 bytes for each while it parses.
pub(crate) const HEADERS: usize = 1_000;

/// Header fields of a request that the relay parses; hyper reads one with more.
pub(crate) const RELAYED_HEADERS: usize = 100;

/// How long the relay waits for the rest of a request before hyper reads it. Many clients write the head and the body separately.
pub(crate) const GATHER: Duration = Duration::from_millis(10);

/// What the relay reads from a target at a time, and so what it holds for a slow client.
pub(crate) const READ_BYTES: usize = 256 << 10;

/// Up to this size, the parts of a response are copied into one write. Source: the size of a TLS record.
pub(crate) const COPIED_BYTES: usize = 16 << 10;

/// What an HTTP/2 connection collects before it has to write.
pub(crate) const CORKED_BYTES: usize = 64 << 10;

/// A response whose head is still incomplete at this size becomes 502. Source: hyper's default.
pub(crate) const RESPONSE_HEAD_BYTES: usize = 408 << 10;

/// All chunk extensions of a response, and its trailers; with more, it is cut off. Source: hyper's limits.
pub(crate) const CHUNK_METADATA_BYTES: usize = 16 << 10;

/// How often expired connections to a target are closed. They are never reused in between.
pub(crate) const POOL_SWEEP: Duration = Duration::from_secs(1);

/// The size of a pipe between two sockets, and how many empty pipes a thread keeps.
pub(crate) const PIPE_BYTES: usize = 512 << 10;
pub(crate) const SPARE_PIPES: usize = 4;

/// What a connection may have unread, its headers among it.
pub(crate) const HEAD_BYTES: usize = 64 << 10;

/// Connections to one target that wait for the next request.
pub(crate) const IDLE_CONNECTIONS: usize = 256;

/// Attempts for one request, including those that sent nothing. At most two of them reach a target.
pub(crate) const ATTEMPTS: usize = 8;

/// Addresses in `X-Forwarded-For`; a request that has come a longer way is going in circles.
pub(crate) const HOPS: usize = 30;

/// How long requests get to end when the process does.
pub(crate) const DRAIN: Duration = Duration::from_secs(5);

/// How long a client that has come and not asked yet has for its request, when the process is to end.
pub(crate) const FIRST_REQUEST: Duration = Duration::from_secs(1);

/// How soon a port that was taken is tried again, at first and later, and how often that is told.
pub(crate) const BIND_AGAIN: Duration = Duration::from_millis(50);
pub(crate) const BIND_RETRY: Duration = Duration::from_secs(2);
pub(crate) const BIND_TOLD: Duration = Duration::from_secs(60);

/// How often the proxy reports its counters, and that it is alive.
pub(crate) const REPORT: Duration = Duration::from_secs(1);

/// How soon after its first check a target that is not healthy yet is looked at again.
pub(crate) const EAGER_CHECK: Duration = Duration::from_secs(1);

/// What a regular expression of a rule may take once it is compiled. Controllers refuse what takes half as much.
pub(crate) const EXPRESSION_BYTES: usize = 2 << 20;

/// Which tables this proxy understands; see `Report.level`.
pub(crate) const TABLE_LEVEL: u32 = 7;

/// How long a client may take to agree on TLS.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(10);

/// Requests that a client has under way on one connection. Source: ELB user guide, "Connection idle timeout" and "HTTP/2".
pub(crate) const STREAMS: u32 = 128;

/// Lines of access logs that wait for a controller; more are lost, and the number is told.
pub(crate) const ACCESS_LOG_BYTES: usize = 16 << 20;
/// What a controller gets of them at a time. It takes twice as much.
pub(crate) const ACCESS_LOG_BATCH_BYTES: usize = 512 << 10;
pub(crate) const ACCESS_LOG_BATCH: usize = 5_000;

/// How long the host of a load balancer's HTTP/2 target may be unreachable before its connections fail.
pub(crate) const UNREACHABLE_HTTP2: Duration = Duration::from_secs(20);

/// What an HTTP/2 target may send ahead of the client, per stream.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// How long a connection that hyper serves is idle until it returns to the relay, which frees its buffers.
pub(crate) const QUIET: Duration = Duration::from_millis(500);

/// Clients that are connected at a time; one more is turned away. An idle one takes under 2 KB without TLS, or 22 KB until it is [`QUIET`] if
/// hyper serves it. A request takes a small multiple of [`HEAD_BYTES`] at most.
const CLIENTS: usize = 50_000;

/// Clients whose datagrams go to a target, each over a socket of its own.
pub(crate) const FLOWS: NonZeroUsize = NonZeroUsize::new(8_192).expect("it is not 0");

/// How long a client of datagrams and its target may be silent before it gets another one. Source: ELB user guide, "Listeners for your Network
/// Load Balancers".
pub(crate) const SILENT_FLOW: Duration = Duration::from_secs(120);

/// How long a target that leaves may be silent before it is let go of.
pub(crate) const LAST_ANSWER: Duration = Duration::from_secs(1);

/// [`CLIENTS`], or as many as fit into this limit of open files. Each needs two sockets; a third of the limit is left for pipes, pooled
/// connections, health checks and UDP.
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
