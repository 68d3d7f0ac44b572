//! HTTP/2 on both sides: stream limits, pings, the scheme, and clients that stop reading.

use std::convert::Infallible;
use std::io::Write as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_process::shutdown::Shutdown;
use berth_proto::traffic::v1 as wire;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{Empty, Full};
use hyper::body::Incoming;
use hyper::rt::Executor as _;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::{GET, GROUP, Server, connect, send, start_with, unchecked, until};
use crate::http::relay::head::HeaderCase;
use crate::http::upstream::{Connection, Sender, Spawner};
use crate::tls::server::ListenerTls;
use crate::tls::server::tests::made;
use crate::tls::upstream::TargetTransport;
use crate::transport::timeout::{IdleTimeout, TrackedBody};

/// A TLS server that allows two HTTP/2 streams per connection. It never responds to `/wait`, sends 20 MB for `/large`,
/// and otherwise echoes the URI.
fn server() -> Server {
    Server::raw(|stream, requests| {
        let settings = wire::Tls {
            certificates: vec!["a".into()],
            has_tls13: true,
            has_http2: true,
            ..wire::Tls::default()
        };
        let secure = ListenerTls::new(&settings, &[made("a", &["a.test"])], true, None).unwrap();
        let service = service_fn(|request: Request<Incoming>| {
            requests.fetch_add(1, Ordering::SeqCst);
            async move {
                let body = match request.uri().path() {
                    "/wait" => std::future::pending().await,
                    "/large" => "a".repeat(20_000_000),
                    _ => request.uri().to_string(),
                };
                Ok::<_, Infallible>(Response::new(Full::<Bytes>::from(body)))
            }
        });
        stream.set_nonblocking(true).unwrap();
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let (stream, _) = secure.accept(TcpStream::from_std(stream).unwrap()).await.unwrap();
            let mut builder = hyper::server::conn::http2::Builder::new(Spawner(Shutdown::new()));
            let _ = builder.max_concurrent_streams(2).serve_connection(TokioIo::new(stream), service).await;
        });
    })
}

fn table(port: u16, server: &Server, idle_timeout_s: u32) -> wire::Table {
    let (mut table, protocol) = (unchecked(port, server), wire::Protocol::Http2.into());
    let (listener, group) = (&mut table.listeners[0], &mut table.target_groups[0]);
    listener.is_of_names = true;
    listener.http = Some(wire::HttpSettings { idle_timeout_s, ..Default::default() });
    (group.protocol, group.is_secure) = (protocol, true);
    group.health_check = Some(wire::HealthCheck { protocol, ..Default::default() });
    table
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_connection_opens_at_the_stream_limit() {
    let server = server();
    let (_traffic, port, _shutdown) = start_with(|port| table(port, &server, 60)).await;
    assert!(send(port, GET).ends_with(&format!("https://shop:{port}/a")));
    let mut clients: Vec<_> = (0..7).map(|_| connect(port)).collect();
    for client in &mut clients {
        client.write_all(b"GET /wait HTTP/1.1\r\nHost: shop\r\n\r\n").unwrap();
    }
    until(|| server.count() == 8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleartext_client_is_served_until_it_stops_reading() {
    let server = server();
    let (traffic, port, shutdown) = start_with(|port| table(port, &server, 3)).await;
    let stream = TokioIo::new(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    let spawner = Spawner(shutdown);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(spawner.clone(), stream).await.unwrap();
    spawner.execute(connection);
    let request = Request::get("http://shop/large").body(Empty::<Bytes>::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(response.status(), 200);
    until(|| traffic.routes().groups[GROUP].targets()[0].requests() == 0).await;
}

#[tokio::test]
async fn an_idle_call_causes_no_pings() {
    const HEADERS: u8 = 1;
    const PING: u8 = 6;
    let (listener, scope) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Shutdown::new());
    let kind = (wire::Protocol::Grpc, &TargetTransport::Plain, false);
    let connection =
        Connection::open(listener.local_addr().unwrap(), kind, Sender::Hyper, &scope).await.unwrap();
    let (mut target, _) = listener.accept().await.unwrap();
    // An empty HTTP/2 SETTINGS frame.
    target.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
    tokio::time::pause();
    let hour = Duration::from_secs(3_600);
    let (head, body) =
        Request::post("http://shop/").body(TrackedBody::empty(IdleTimeout::new(hour))).unwrap().into_parts();
    assert!(
        timeout(hour, connection.send((head, &HeaderCase::default()), body, None)).await.is_err(),
        "the call is still open"
    );
    let mut bytes = Vec::new();
    target.read_to_end(&mut bytes).await.unwrap();
    let (mut frames, mut kinds) = (&bytes[24..], Vec::new());
    while let [_, high, low, kind, ..] = *frames {
        kinds.push(kind);
        frames = &frames[9 + usize::from(u16::from_be_bytes([high, low]))..];
    }
    assert!(kinds.contains(&HEADERS) && !kinds.contains(&PING), "{kinds:?}");
}
