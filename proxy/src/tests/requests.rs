//! Unusual but legitimate HTTP/1 traffic, and the timeouts that apply to it.

use std::io::{self, Write as _};
use std::sync::atomic::Ordering;
use std::thread::park_timeout;
use std::time::Duration;

use berth_proto::traffic::v1 as wire;

use super::{GET, POST, Server, TEST_TIMEOUT, connect, ok, read, send, start, start_with, unchecked, until};

fn with_timeouts(port: u16, server: &Server, idle_timeout_s: u32, request_timeout_s: u32) -> wire::Table {
    let mut table = unchecked(port, server);
    table.listeners[0].http =
        Some(wire::HttpSettings { idle_timeout_s, request_timeout_s, ..Default::default() });
    table
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_requests_reach_the_target() {
    let server = Server::start(|request| ok(&request.to_lowercase()));
    let (_traffic, port, _shutdown) = start(&[&server]).await;
    let get = |headers: &str| send(port, &format!("GET / HTTP/1.1\r\nHost: shop\r\n{headers}\r\n"));
    let rows = [
        (send(port, "GET /?f={\"a\":1}&b>2 HTTP/1.1\r\nHost: a\r\n\r\n"), "get /?f={%22a%22:1}&b%3e2 "),
        (send(port, "GET / HTTP/1.0\r\n\r\n"), "host: 127.0.0.1:"),
        (get("Connection: host\r\n"), "host: shop:"),
        (get("Content-Type: application/grpc-web+proto\r\n"), "200 OK"),
        (get("Content-Type: application/grpc+proto\r\n"), "HTTP/1.1 464"),
        (get(&"X: a\r\n".repeat(900)), "200 OK"),
    ];
    for (response, expected) in rows {
        assert!(response.contains(expected), "{expected} is not in {response}");
    }
    for protocol in ["h2c", "websocket, H2C", "TLS/1.2"] {
        let response = get(&format!("Connection: Upgrade\r\nUpgrade: {protocol}\r\n"));
        assert!(response.contains("200 OK") && !response.contains("upgrade"), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunked_get_keeps_its_body_and_a_response_its_many_headers() {
    let server = Server::raw(|mut stream, _| {
        read(&mut stream).unwrap();
        let (body, cookies) = (read(&mut stream).unwrap(), "Set-Cookie: a=b\r\n".repeat(900));
        write!(stream, "HTTP/1.1 200 OK\r\n{cookies}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    });
    let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
    let response =
        send(port, "GET / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nquery\r\n0\r\n\r\n");
    assert_eq!((response.matches("a=b").count(), response.contains("query")), (900, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_idle_timeout_closes_pooled_connections_and_stalled_downloads() {
    let endless = Server::raw(|mut stream, _| {
        read(&mut stream).unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        io::copy(&mut io::repeat(0), &mut stream).unwrap_err();
    });
    for server in [Server::start(|_| ok("")), endless] {
        let (_traffic, port, _shutdown) = start_with(|port| with_timeouts(port, &server, 1, 0)).await;
        let mut client = connect(port);
        client.write_all(GET.as_bytes()).unwrap();
        until(|| server.closed.load(Ordering::SeqCst) == 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_timeout_applies_only_after_the_upload() {
    let server = Server::start(|_| {
        park_timeout(TEST_TIMEOUT);
        None
    });
    let (_traffic, port, _shutdown) = start_with(|port| with_timeouts(port, &server, 300, 1)).await;
    let (mut client, (first, last)) = (connect(port), POST.split_at(POST.len() - 1));
    client.write_all(first.as_bytes()).unwrap();
    park_timeout(Duration::from_millis(1_500));
    client.write_all(last.as_bytes()).unwrap();
    assert!(read(&mut client).unwrap().starts_with("HTTP/1.1 504"));
    until(|| server.count() == 1).await;
}
