//! Tests of the proxy with real clients and targets, on loopback.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use berth_process::shutdown::Shutdown;
use berth_proto::traffic::v1 as wire;
use tokio::time::{Instant, interval};
use wire::TargetHealth;

use crate::threads::Threads;
use crate::traffic::Traffic;
use crate::transport::socket_store::Sockets;

mod early_response;
mod framing;
mod front;
mod grpc;
mod hold;
mod http2;
mod messages;
mod metrics;
mod parking;
mod relay;
mod requests;
mod rules;
mod slow_clients;
mod tcp;
mod tunnel;
mod udp;

const TEST_TIMEOUT: Duration = Duration::from_secs(10);
const GROUP: &str = "group";

/// A test target that responds according to a [`Behaviour`], and counts the complete requests that it receives.
struct Server {
    address: SocketAddr,
    requests: Arc<AtomicUsize>,
    /// The number of connections that the server has closed.
    closed: Arc<AtomicUsize>,
}

/// Maps a request to the test server's response and whether the connection stays open. `None` closes the connection
/// without a response.
type Behaviour = fn(&str) -> Option<(String, bool)>;

// === impl Server ===

impl Server {
    fn start(behaviour: Behaviour) -> Self {
        Self::raw(move |stream, requests| serve(stream, behaviour, requests))
    }

    /// Starts a test server that runs `serve` for each connection.
    fn raw(serve: impl Fn(TcpStream, &AtomicUsize) + Copy + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
        let server = Self {
            address: listener.local_addr().expect("the listener is bound"),
            requests: Arc::default(),
            closed: Arc::default(),
        };
        let (counted, closed) = (Arc::clone(&server.requests), Arc::clone(&server.closed));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (counted, closed) = (Arc::clone(&counted), Arc::clone(&closed));
                std::thread::spawn(move || {
                    serve(stream, &counted);
                    closed.fetch_add(1, Ordering::SeqCst);
                });
            }
        });
        server
    }

    fn count(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

fn serve(mut stream: TcpStream, behaviour: Behaviour, requests: &AtomicUsize) {
    while let Some(request) = read(&mut stream) {
        if request.starts_with("GET /health ") {
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
            continue;
        }
        requests.fetch_add(1, Ordering::SeqCst);
        let Some((response, stays)) = behaviour(&request) else { return };
        if stream.write_all(response.as_bytes()).is_err() || !stays {
            return;
        }
    }
}

/// Reads one HTTP message, including a body of the size in its `content-length`.
fn read(stream: &mut TcpStream) -> Option<String> {
    let (mut text, mut byte) = (Vec::new(), [0]);
    while !text.ends_with(b"\r\n\r\n") {
        if stream.read(&mut byte).ok()? == 0 {
            return None;
        }
        text.push(byte[0]);
    }
    let head = String::from_utf8_lossy(&text).to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.trim().parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).ok()?;
    text.extend(body);
    Some(String::from_utf8_lossy(&text).into_owned())
}

fn ok(body: &str) -> Option<(String, bool)> {
    Some((format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()), true))
}

/// Builds a routing table with one listener on `port` that forwards to these targets.
fn table(port: u16, targets: &[&Server]) -> wire::Table {
    let check = wire::HealthCheck {
        path: "/health".to_owned(),
        interval_ms: 100,
        timeout_ms: 1_000,
        healthy_threshold: 2,
        unhealthy_threshold: 2,
        expected: vec![wire::StatusCodes { first: 200, last: 299 }],
        ..wire::HealthCheck::default()
    };
    let group = wire::TargetGroup {
        arn: GROUP.to_owned(),
        targets: targets.iter().map(|server| server.address.to_string()).collect(),
        health_check: Some(check),
        ..wire::TargetGroup::default()
    };
    let shares = vec![wire::Share { target_group: GROUP.to_owned(), weight: 1 }];
    let listener = wire::Listener { port: port.into(), shares, ..wire::Listener::default() };
    wire::Table { listeners: vec![listener], target_groups: vec![group], ..wire::Table::default() }
}

/// Starts a proxy for these targets on a free port, and waits until all are healthy.
async fn start(targets: &[&Server]) -> (Traffic, u16, Shutdown) {
    start_with(|port| table(port, targets)).await
}

/// Starts a proxy with the given table on a free port, and waits until all its targets are healthy.
async fn start_with(table: impl Fn(u16) -> wire::Table) -> (Traffic, u16, Shutdown) {
    // A socket that does not listen keeps other tests off the port, and still lets the proxy bind it.
    let reservation = tokio::net::TcpSocket::new_v4().expect("a socket is created");
    reservation.set_reuseaddr(true).expect("the option is set");
    reservation.bind(([127, 0, 0, 1], 0).into()).expect("a loopback port is free");
    let port = reservation.local_addr().expect("the socket is bound").port();
    let shutdown = Shutdown::new();
    let traffic = Traffic::new(shutdown.child(), Threads::default(), Sockets::default());
    traffic.serve(&table(port));
    let are_well = |traffic: &Traffic| {
        traffic.report().iter().all(|report| report.health() == TargetHealth::Healthy)
            && TcpStream::connect(("127.0.0.1", port)).is_ok()
    };
    until(|| are_well(&traffic)).await;
    (traffic, port, shutdown)
}

async fn until(holds: impl Fn() -> bool) {
    let (deadline, mut looks) = (Instant::now() + TEST_TIMEOUT, interval(Duration::from_millis(10)));
    while !holds() {
        assert!(Instant::now() < deadline, "it does not come true");
        looks.tick().await;
    }
}

/// Sends the requests one after another on one connection, and returns the responses.
async fn send_all(port: u16, requests: &'static [&'static str]) -> Vec<String> {
    let asking = move || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
        let responses = requests.iter().map(|request| {
            stream.write_all(request.as_bytes()).expect("the request is sent");
            read(&mut stream).unwrap_or_default()
        });
        responses.collect()
    };
    tokio::task::spawn_blocking(asking).await.expect("the client does not panic")
}

/// Sends one request on a new connection. It blocks, so the test needs a multi-threaded runtime.
fn send(port: u16, request: &str) -> String {
    let mut stream = connect(port);
    stream.write_all(request.as_bytes()).expect("the request is sent");
    read(&mut stream).unwrap_or_default()
}

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).expect("the port is open");
    stream.set_read_timeout(Some(TEST_TIMEOUT * 3)).expect("the read timeout is valid");
    stream
}

/// Builds a routing table whose target gets no health checks, as with Service Connect.
fn unchecked(port: u16, server: &Server) -> wire::Table {
    let mut table = table(port, &[server]);
    table.target_groups[0].health_check = None;
    table
}

const GET: &str = "GET /a HTTP/1.1\r\nHost: shop\r\n\r\n";
const POST: &str = "POST /a HTTP/1.1\r\nHost: shop\r\nContent-Length: 4\r\n\r\nbuy!";

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_balanced_and_carry_forwarded_headers() {
    let one = Server::start(|request| ok(&request.to_lowercase()));
    let other = Server::start(|_| ok("other"));
    let (_traffic, port, shutdown) = start(&[&one, &other]).await;
    let responses = send_all(port, &[GET, POST, GET, POST]).await;
    assert_eq!((one.count(), other.count()), (2, 2));
    let reported = responses
        .iter()
        .find(|response| response.contains("x-forwarded-for: 127.0.0.1"))
        .expect("the target received X-Forwarded-For");
    assert!(
        reported.contains("host: shop") && reported.contains(&format!("x-forwarded-port: {port}")),
        "{reported}"
    );
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pooled_connection_closed_by_the_target_fails_no_request() {
    // The server closes each connection without announcing it, like a target that restarts.
    let server = Server::start(|_| ok("once").map(|(response, _)| (response, false)));
    // Disable health checks, because the server would include their connections in its count of closed connections.
    let (_traffic, port, shutdown) = start_with(|port| unchecked(port, &server)).await;
    for request in [&[GET], &[POST], &[GET], &[POST], &[POST]] {
        let closed = server.closed.load(Ordering::SeqCst);
        let responses = send_all(port, request).await;
        assert!(responses[0].ends_with("once"), "{responses:?}");
        // Wait until the server has closed the connection. A request sent earlier might have been processed, so the
        // proxy could not retry it.
        until(|| server.closed.load(Ordering::SeqCst) > closed).await;
    }
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_that_may_have_been_processed_is_not_retried() {
    let server = Server::start(|_| None);
    let (_traffic, port, shutdown) = start(&[&server]).await;
    let responses = send_all(port, &[POST]).await;
    assert!(responses[0].starts_with("HTTP/1.1 502"), "{responses:?}");
    assert_eq!(server.count(), 1);
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_is_retried_on_another_target_when_the_first_drops_it() {
    let (lost, also, well) =
        (Server::start(|_| None), Server::start(|_| None), Server::start(|_| ok("well")));
    let (traffic, port, shutdown) = start(&[&lost, &well]).await;
    let responses = send_all(port, &[GET, GET, GET, GET]).await;
    assert!(responses.iter().all(|response| response.ends_with("well")), "{responses:?}");
    // A request that two targets drop is not retried again.
    traffic.serve(&table(port, &[&lost, &also]));
    let responses = send_all(port, &[GET]).await;
    assert!(responses[0].starts_with("HTTP/1.1 502"), "{responses:?}");
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_health_check_path_that_fails_everywhere_leaves_requests_with_the_old_version() {
    let old = Server::start(|request| if request.starts_with("GET /wrong ") { None } else { ok("old") });
    let new = Server::start(|request| if request.starts_with("GET /wrong ") { None } else { ok("new") });
    let project = |port, targets: &[&Server], path: &str| {
        let mut table = table(port, targets);
        table.target_groups[0].verifies_targets = true;
        table.target_groups[0].health_check.as_mut().unwrap().path = path.to_owned();
        table
    };
    let (traffic, port, _shutdown) = start_with(|port| project(port, &[&old], "/health")).await;
    traffic.serve(&project(port, &[&old, &new], "/wrong"));
    until(|| traffic.report().iter().all(|report| report.health() == TargetHealth::Unhealthy)).await;
    let responses = send_all(port, &[GET, GET, GET, GET]).await;
    assert!(responses.iter().all(|response| response.ends_with("old")), "{responses:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_target_finishes_its_requests() {
    let slow = Server::start(|_| {
        std::thread::park_timeout(Duration::from_millis(500));
        ok("slow")
    });
    let next = Server::start(|_| ok("next"));
    let (traffic, port, shutdown) = start(&[&slow]).await;
    let asking = send_all(port, &[GET, GET]);
    let leaving = async {
        until(|| slow.count() == 1).await;
        traffic.serve(&table(port, &[&next]));
        let of_slow = |traffic: &Traffic| {
            let address = slow.address.to_string();
            traffic
                .report()
                .into_iter()
                .find(|report| report.address == address)
                .map(|report| report.health())
        };
        assert_eq!(of_slow(&traffic), Some(TargetHealth::Draining));
        until(|| of_slow(&traffic).is_none()).await;
    };
    let (responses, ()) = tokio::join!(asking, leaving);
    assert!(responses[0].ends_with("slow") && responses[1].ends_with("next"), "{responses:?}");
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newly_connected_client_is_served_during_shutdown() {
    let server = Server::start(|_| ok("welcome"));
    let (_traffic, port, shutdown) = start(&[&server]).await;
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
    // Connections are accepted in order, so this response proves that `stream` has been accepted.
    send_all(port, &[GET]).await;
    shutdown.trigger();
    let asking = move || {
        stream.write_all(GET.as_bytes()).expect("the request is sent");
        read(&mut stream)
    };
    let response = tokio::task::spawn_blocking(asking)
        .await
        .expect("the client does not panic")
        .expect("the proxy responds");
    assert!(
        response.ends_with("welcome") && response.to_lowercase().contains("connection: close"),
        "{response}"
    );
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_connection_survives_table_changes() {
    let server = Server::start(|request| {
        let is_upgrade = request.contains("websocket");
        is_upgrade.then(|| {
            (
                "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
                    .to_owned(),
                true,
            )
        })
    });
    let (traffic, port, shutdown) = start(&[&server]).await;
    let asking = move || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
        stream
            .write_all(b"GET /ws HTTP/1.1\r\nHost: shop\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
            .expect("the request is sent");
        let head = read(&mut stream).expect("the proxy responds");
        (head, stream)
    };
    let (head, mut stream) = tokio::task::spawn_blocking(asking).await.expect("the client does not panic");
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    traffic.serve(&table(port, &[]));
    assert_eq!(traffic.report().first().map(wire::TargetReport::health), Some(TargetHealth::Draining));
    // The test server only parses HTTP, so the tunnelled data is formatted as another request.
    stream.write_all(b"GET /health HTTP/1.1\r\n\r\n").expect("the data is sent");
    let heard =
        tokio::task::spawn_blocking(move || read(&mut stream)).await.expect("the client does not panic");
    assert!(heard.expect("the connection is still open").starts_with("HTTP/1.1 200"));
    until(|| traffic.report().is_empty()).await;
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_sent_before_the_upload_ends_reaches_the_client() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let address = listener.local_addr().expect("the listener is bound");
    let server = Server { address, requests: Arc::default(), closed: Arc::default() };
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut head = [0; 4_096];
                let _ = stream.read(&mut head);
                let response: &[u8] = if head.starts_with(b"GET /health") {
                    b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
                } else {
                    b"HTTP/1.1 413 Payload Too Large\r\nContent-Length: 3\r\n\r\nbig"
                };
                let _ = stream.write_all(response);
                // The server stops reading, but keeps the connection open for a while.
                std::thread::park_timeout(TEST_TIMEOUT);
            });
        }
    });
    let (_traffic, port, shutdown) = start(&[&server]).await;
    let response = tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
        let head = "POST /a HTTP/1.1\r\nHost: shop\r\nContent-Length: 100000000\r\n\r\nbegin";
        stream.write_all(head.as_bytes()).expect("the request is sent");
        read(&mut stream)
    });
    let response = response.await.expect("the client does not panic").expect("the proxy responds");
    assert!(response.starts_with("HTTP/1.1 413") && response.ends_with("big"), "{response}");
    drop(shutdown);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unresponsive_target_gives_504_after_the_idle_timeout() {
    let server = Server::start(|_| {
        std::thread::park_timeout(TEST_TIMEOUT);
        None
    });
    let (traffic, port, shutdown) = start(&[&server]).await;
    let mut table = table(port, &[&server]);
    table.listeners[0].http = Some(wire::HttpSettings { idle_timeout_s: 1, ..Default::default() });
    traffic.serve(&table);
    let responses = send_all(port, &[GET]).await;
    assert!(responses[0].starts_with("HTTP/1.1 504"), "{responses:?}");
    drop(shutdown);
}
