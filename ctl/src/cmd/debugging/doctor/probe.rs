//! Runs the commands and network requests from which `berth doctor` gets its facts, each with a timeout.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use berth_process::clock::Clock;
use berth_process::net::Connector;
use futures::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::codegen::{Service as _, http};

use crate::ssh::printable;

/// How long a program may run. `docker info` takes seconds on a busy host.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a server may take. A controller ends a silent connection after five seconds, which would look like an
/// answer, so this must be shorter.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The IPv4 and TCP headers, with the timestamp option.
const HEADER_BYTES: usize = 52;

/// The MTUs of common tunnels and clouds, and last the size that every IPv4 path carries.
const COMMON_MTUS: [usize; 10] = [1500, 1492, 1460, 1450, 1420, 1400, 1360, 1280, 1200, 576];

/// The most that is read of the agent's answer.
const PAGE_BYTES: u64 = 64 << 10;

/// The outcome of running a program.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Ran {
    #[default]
    Missing,
    TimedOut,
    /// With its standard error.
    Failed(String),
    Printed(String),
}

/// The outcome of connecting to a controller.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Reach {
    Reached,
    /// Full-size packets are lost without notice. This is the largest MTU that passed.
    OnlyUpTo(usize),
    Refused,
    Failed(String),
}

// === impl Ran ===

impl Ran {
    pub(super) fn printed(self) -> Option<String> {
        if let Self::Printed(text) = self { Some(text) } else { None }
    }
}

pub(super) async fn run(words: &[&str]) -> Ran {
    let Some((program, arguments)) = words.split_first() else { return Ran::Missing };
    // Debian leaves these directories out of a user's PATH.
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).env("PATH", path).env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
    match timeout(PROGRAM_TIMEOUT, Box::pin(command.output())).await {
        Err(_) => Ran::TimedOut,
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => Ran::Missing,
        Ok(Err(error)) => Ran::Failed(error.to_string()),
        Ok(Ok(output)) if output.status.success() => {
            Ran::Printed(String::from_utf8_lossy(&output.stdout).into())
        }
        Ok(Ok(output)) => Ran::Failed(printable(&output.stderr)),
    }
}

/// Resolves `HOST:PORT`, preferring IPv4.
pub(super) async fn resolve(endpoint: &str) -> Result<SocketAddr, String> {
    let found = timeout(ANSWER_TIMEOUT, tokio::net::lookup_host(endpoint)).await;
    let found = found.map_err(|_| "the name was not resolved in time".to_owned())?;
    let found = found.map_err(|error| error.to_string())?.min_by_key(SocketAddr::is_ipv6);
    found.ok_or_else(|| "the name has no address".to_owned())
}

/// Connects to a controller and, if the route's `mtu` is known, sends it a packet of that size.
///
/// This uses the controller's own port, because `ping` may be missing and ICMP is often filtered.
pub(super) async fn reach(address: SocketAddr, mtu: Option<usize>) -> Reach {
    let stream = match timeout(ANSWER_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Reach::Refused,
        Ok(Err(error)) => return Reach::Failed(error.to_string()),
        Err(_) => return Reach::Failed("no answer".to_owned()),
    };
    let Some(mtu) = mtu else { return Reach::Reached };
    if is_answered(stream, mtu).await {
        return Reach::Reached;
    }
    // The full size is tried again beside the smaller ones, so that a slow server is not taken for a narrow path.
    let sizes = std::iter::once(mtu).chain(COMMON_MTUS.into_iter().filter(|size| *size < mtu));
    let passed = join_all(sizes.map(|size| async move {
        let stream = timeout(ANSWER_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
        is_answered(stream, size).await.then_some(size)
    }));
    match passed.await.into_iter().flatten().max() {
        Some(size) if size == mtu => Reach::Reached,
        Some(size) => Reach::OnlyUpTo(size),
        None => Reach::Failed("it accepts connections, but does not answer".to_owned()),
    }
}

/// Returns the quickest of three TCP handshakes, because a lost packet adds a second to one.
pub(super) async fn round_trip_ms(address: SocketAddr) -> Option<u64> {
    let handshakes = (0..3).map(|_| async move {
        let began = tokio::time::Instant::now();
        timeout(ANSWER_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
        u64::try_from(began.elapsed().as_millis()).ok()
    });
    join_all(handshakes).await.into_iter().flatten().min()
}

/// Sends one packet of `size` bytes. A controller rejects it, since it is not TLS, and that proves its arrival.
async fn is_answered(mut stream: TcpStream, size: usize) -> bool {
    let exchange = async {
        stream.write_all(&vec![b' '; size.saturating_sub(HEADER_BYTES)]).await?;
        stream.read_u8().await
    };
    timeout(ANSWER_TIMEOUT, exchange).await.is_ok()
}

/// Returns how far this host's clock is at least ahead of a controller's, in milliseconds. Negative if it is behind.
///
/// It reads the `Date` of the registry's version check, which needs no credential and so works with any clock.
pub(super) async fn clock_offset_ms(connector: &Connector, endpoint: &str, clock: &Clock) -> Option<i64> {
    let mut channel = connector.channel(endpoint);
    let request = http::Request::get("/v2/").body(tonic::body::Body::empty()).ok()?;
    let before_ms = clock.unix_ms();
    let exchange = Box::pin(async {
        poll_fn(|context| channel.poll_ready(context)).await.ok()?;
        channel.call(request).await.ok()
    });
    let response = timeout(ANSWER_TIMEOUT, exchange).await.ok()??;
    let date = httpdate::parse_http_date(response.headers().get("date")?.to_str().ok()?).ok()?;
    let date_ms = i64::try_from(date.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
    Some(least_offset_ms(before_ms, clock.unix_ms(), date_ms))
}

/// The date was taken between the two readings of the clock, and was cut to whole seconds.
fn least_offset_ms(before_ms: i64, after_ms: i64, date_ms: i64) -> i64 {
    (before_ms - date_ms - 1000).max(0) + (after_ms - date_ms).min(0)
}

/// Gets a page of the agent's ops endpoint. Returns whether its status was 200, and its body.
pub(super) async fn ops_page(address: SocketAddr, path: &str) -> Option<(bool, String)> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.ok()?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.ok()?;
        let mut text = String::new();
        stream.take(PAGE_BYTES).read_to_string(&mut text).await.ok()?;
        Some(text)
    };
    let text = timeout(PROGRAM_TIMEOUT, exchange).await.ok()??;
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1) == Some("200"), body.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_slow_answer_is_no_clock_offset() {
        assert_eq!(least_offset_ms(10_900, 40_000, 10_000), 0);
        assert_eq!(least_offset_ms(10_000, 40_000, 39_000), 0);
        assert_eq!(least_offset_ms(100_000, 100_100, 10_000), 89_000);
        assert_eq!(least_offset_ms(10_000, 10_100, 100_000), -89_900);
    }

    #[tokio::test]
    async fn finds_the_largest_packet_that_is_answered() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let narrow_path = async {
            let mut silent = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                if stream.read(&mut [0; 2000]).await.is_ok_and(|bytes| bytes + HEADER_BYTES > 1400) {
                    silent.push(stream);
                }
            }
        };
        tokio::select! {
            // Cancel-safe: the test ends with either arm.
            () = narrow_path => panic!("the listener failed"),
            found = reach(address, Some(1500)) => assert_eq!(found, Reach::OnlyUpTo(1400)),
        }
    }
}
