//! Background clients that send requests continuously and record every failure.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::stream;
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic_prost::ProstCodec;

use crate::harness::fleet::{GrpcListener, HOST};

/// The results that a background [`Client`] has recorded.
#[derive(Debug, Default)]
pub struct ClientResults {
    /// The number of successful requests.
    pub successes: usize,
    /// The error message of each failed request.
    pub failures: Vec<String>,
}

/// Returns the loopback address with this port.
#[must_use]
pub fn localhost(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// A client that repeats a request on a background thread until [`Client::finish`] is called.
#[derive(Debug)]
pub struct Client {
    stop: Arc<AtomicBool>,
    thread: std::thread::JoinHandle<ClientResults>,
}

// === impl Client ===

impl Client {
    /// Starts a client that repeatedly sends `GET path`, reusing its connection while that stays open.
    pub fn repeat_get(at: impl Into<SocketAddr>, path: &'static str) -> Self {
        let (at, mut connection) = (at.into(), None);
        Self::start(move || get_ok(at, path, &mut connection))
    }

    /// Starts a client that repeatedly sends `POST path`, a request that a proxy must not send twice.
    pub fn repeat_post(at: impl Into<SocketAddr>, path: &'static str) -> Self {
        let (at, mut connection) = (at.into(), None);
        Self::start(move || exchange(at, ("POST", path), &mut connection).map(drop))
    }

    /// Starts a client that repeatedly opens an upgraded HTTP connection, like a WebSocket, and exchanges messages on
    /// it.
    pub fn repeat_upgrade(at: impl Into<SocketAddr>) -> Self {
        let at = at.into();
        Self::start(move || echo_over_upgrade(at))
    }

    /// Starts a client that repeatedly makes streaming gRPC calls on one connection, with several messages in each
    /// call.
    ///
    /// # Panics
    /// If a runtime or a thread cannot be created.
    #[must_use]
    pub fn repeat_grpc(calls: &GrpcListener) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a Tokio runtime can be built");
        let authority = Certificate::from_pem(&calls.ca_pem);
        let tls = ClientTlsConfig::new().ca_certificate(authority).domain_name(HOST);
        let endpoint =
            Endpoint::from_shared(format!("https://{}", calls.address)).and_then(|it| it.tls_config(tls));
        let endpoint = endpoint.expect("the address and the CA certificate are valid");
        let mut channel = None;
        Self::start(move || {
            let channel =
                runtime.block_on(async { channel.get_or_insert_with(|| endpoint.connect_lazy()).clone() });
            runtime.block_on(call(channel))
        })
    }

    /// Starts one client of each kind: fast GET, slow GET, POST, upgraded connection and streaming gRPC.
    #[must_use]
    pub fn of_each_kind(at: SocketAddr, calls: &GrpcListener) -> [Self; 5] {
        [
            Self::repeat_get(at, "/"),
            Self::repeat_get(at, "/slow?ms=300"),
            Self::repeat_post(at, "/slow?ms=50"),
            Self::repeat_upgrade(at),
            Self::repeat_grpc(calls),
        ]
    }

    /// Starts a thread that calls `turn` repeatedly and records its successes and failures.
    pub fn start(mut turn: impl FnMut() -> Result<()> + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut seen = ClientResults::default();
            while !ended.load(Ordering::SeqCst) {
                match turn() {
                    Ok(()) => seen.successes += 1,
                    Err(error) => seen.failures.push(format!("{error:#}")),
                }
                std::thread::park_timeout(Duration::from_millis(5));
            }
            seen
        });
        Self { stop, thread }
    }

    /// Stops the client and returns its results.
    ///
    /// # Panics
    /// If the client's thread panicked.
    #[must_use]
    pub fn finish(self) -> ClientResults {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.join().expect("a client does not panic")
    }
}

/// Sends one GET request. `kept` holds the keep-alive connection between calls.
///
/// # Errors
/// If there is no response, or its status is not 200.
pub fn get_ok(at: SocketAddr, path: &str, kept: &mut Option<BufReader<TcpStream>>) -> Result<()> {
    read(at, path, kept).map(drop)
}

/// Sends one GET request and returns the response body. `kept` holds the keep-alive connection between calls.
///
/// # Errors
/// If there is no response, or its status is not 200.
pub fn read(at: SocketAddr, path: &str, kept: &mut Option<BufReader<TcpStream>>) -> Result<String> {
    exchange(at, ("GET", path), kept)
}

/// Sends a request with any method, and returns the response body. `kept` holds the keep-alive connection between
/// calls.
///
/// # Errors
/// If there is no response, or its status is not 200.
pub fn exchange(
    at: SocketAddr,
    (method, path): (&str, &str),
    kept: &mut Option<BufReader<TcpStream>>,
) -> Result<String> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => {
            let stream = TcpStream::connect_timeout(&at, Duration::from_secs(30)).context("connect")?;
            stream.set_read_timeout(Some(Duration::from_secs(30)))?;
            BufReader::new(stream)
        }
    };
    // Send the request in one write. With several, Nagle's algorithm would delay the rest until the first is
    // acknowledged.
    let said = if method == "POST" { "Content-Length: 5\r\n\r\nhello" } else { "\r\n" };
    let request = format!("{method} {path} HTTP/1.1\r\nHost: shop\r\n{said}");
    connection.get_mut().write_all(request.as_bytes()).context("send")?;
    let (mut head, mut length, mut closes) = (String::new(), 0, false);
    loop {
        let mut line = String::new();
        ensure!(connection.read_line(&mut line).context("read")? > 0, "the connection was closed");
        let lower = line.trim().to_lowercase();
        if lower.is_empty() {
            break;
        }
        if let Some(text) = lower.strip_prefix("content-length:") {
            length = text.trim().parse()?;
        }
        closes |= lower == "connection: close";
        head.push_str(&line);
    }
    let mut body = vec![0; length];
    connection.read_exact(&mut body).context("read the body")?;
    ensure!(head.starts_with("HTTP/1.1 200"), "{head}{}", String::from_utf8_lossy(&body));
    *kept = (!closes).then_some(connection);
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Makes one streaming gRPC call, and checks that every message is echoed.
async fn call(channel: Channel) -> Result<()> {
    let mut client = Grpc::new(channel);
    client.ready().await.context("connect")?;
    let (sender, said) = tokio::sync::mpsc::channel::<String>(1);
    let said = stream::unfold(said, async |mut said| Some((said.recv().await?, said)));
    let path = PathAndQuery::from_static("/shop.Calls/Echo");
    let codec = ProstCodec::<String, String>::default();
    let mut heard = client.streaming(Request::new(said), path, codec).await?.into_inner();
    for one in ["one", "two", "three"] {
        sender.send(one.to_owned()).await?;
        let response = heard.message().await?;
        ensure!(response.as_deref() == Some(one), "{response:?} comes back for {one:?}");
        std::thread::park_timeout(Duration::from_millis(100));
    }
    drop(sender);
    ensure!(heard.message().await?.is_none(), "it has an end");
    Ok(())
}

/// Upgrades an HTTP connection, as a WebSocket client does, and checks that three lines are echoed on it.
fn echo_over_upgrade(at: SocketAddr) -> Result<()> {
    let stream = TcpStream::connect(at).context("connect")?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut connection = BufReader::new(stream);
    let head = "GET /echo HTTP/1.1\r\nHost: shop\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n";
    connection.get_mut().write_all(head.as_bytes())?;
    let mut line = String::new();
    connection.read_line(&mut line)?;
    ensure!(line.starts_with("HTTP/1.1 101"), "{line}");
    while line != "\r\n" {
        line.clear();
        ensure!(connection.read_line(&mut line)? > 0, "the head has no end");
    }
    for said in ["one\n", "two\n", "three\n"] {
        connection.get_mut().write_all(said.as_bytes())?;
        line.clear();
        connection.read_line(&mut line)?;
        ensure!(line == said, "{line:?} comes back for {said:?}");
        std::thread::park_timeout(Duration::from_millis(100));
    }
    Ok(())
}
