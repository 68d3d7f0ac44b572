//! Tests that the HTTP/1.1 relay and hyper behave identically on real connections.

use std::io::{Read as _, Write as _};
use std::sync::atomic::{AtomicUsize, Ordering};

use berth_proto::traffic::v1 as wire;
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper::rt::Executor as _;
use hyper_util::rt::TokioIo;

use super::{Server, connect, ok, read, send, start, start_with, unchecked, until};
use crate::http::upstream::Spawner;

/// Extra request headers that select the proxy's code path: a request with no extra header uses Berth's own HTTP/1.1
/// relay, and one with `TE` uses hyper.
pub(super) const PATHS: [&str; 2] = ["", "TE: trailers\r\n"];

pub(super) fn get(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: shop\r\n{headers}\r\n")
}

fn post(body: &str, headers: &str) -> String {
    format!("POST / HTTP/1.1\r\nHost: shop\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
}

/// Responds with the request's path followed by its body.
fn echo(request: &str) -> Option<(String, bool)> {
    ok(&[request.split(' ').nth(1)?, request.split_once("\r\n\r\n")?.1].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_keep_their_order_when_hyper_takes_over() {
    let server = Server::start(echo);
    let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
    let (hidden, large) = (get("/hidden", ""), "x".repeat(200_000));
    let requests = [get("/1", ""), post(&hidden, ""), get("/<", ""), post(&large, ""), get("/5", "")];
    let mut client = connect(port);
    client.write_all(requests.concat().as_bytes()).unwrap();
    for expected in ["/1", &format!("/{hidden}"), "/%3C", &format!("/{large}"), "/5"] {
        assert!(read(&mut client).unwrap().split_once("\r\n\r\n").unwrap().1 == expected);
    }
    assert_eq!(server.count(), requests.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_repeatable_request_is_retried_when_a_reused_connection_fails() {
    for headers in PATHS {
        // The server closes each connection without responding to its second request.
        let server = Server::raw(|mut stream, requests| {
            read(&mut stream).unwrap();
            requests.fetch_add(1, Ordering::SeqCst);
            stream.write_all(ok("first").unwrap().0.as_bytes()).unwrap();
            requests.fetch_add(read(&mut stream).into_iter().count(), Ordering::SeqCst);
        });
        let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
        let mut client = connect(port);
        let mut status = |request: String| {
            client.write_all(request.as_bytes()).unwrap();
            read(&mut client).unwrap()[9..12].to_owned()
        };
        assert_eq!([status(get("/", headers)), status(get("/", headers))], ["200", "200"]);
        let before = server.count();
        let posts = (0..3).map(|_| status(post("buy", headers))).collect::<Vec<_>>();
        assert!(posts.contains(&"502".to_owned()), "{posts:?}");
        assert_eq!(server.count(), before + posts.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_crashes_its_target_is_sent_at_most_twice() {
    static CRASHES: AtomicUsize = AtomicUsize::new(0);
    for (method, headers) in [("GET", PATHS[0]), ("GET", PATHS[1]), ("DELETE", PATHS[0])] {
        let servers = [(); 6].map(|()| {
            Server::start(|request| {
                let is_fatal = request.contains("/crash");
                CRASHES.fetch_add(is_fatal.into(), Ordering::SeqCst);
                ok("fine").filter(|_| !is_fatal)
            })
        });
        let (_traffic, port, _shutdown) = start(&servers.each_ref()).await;
        let mut client = connect(port);
        let mut status = |request: String| {
            client.write_all(request.as_bytes()).unwrap();
            read(&mut client).unwrap()[9..12].to_owned()
        };
        // Every target gets a pooled connection, as on a busy listener.
        (0..24).for_each(|_| assert_eq!(status(get("/", headers)), "200"));
        assert_eq!(status(get("/crash", headers).replace("GET", method)), "502");
        let crashes = CRASHES.swap(0, Ordering::SeqCst);
        assert!((1..=2).contains(&crashes), "{method}: {crashes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn extra_bytes_after_a_response_reach_no_client() {
    let server = Server::start(|_| Some((ok("own")?.0 + &ok("stray")?.0, true)));
    let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
    for headers in PATHS.repeat(3) {
        assert!(send(port, &get("/", headers)).ends_with("own"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_disconnects_cancels_its_request() {
    let server = Server::raw(|mut stream, requests| {
        if read(&mut stream).unwrap().starts_with("GET /body") {
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        }
        requests.fetch_add(1, Ordering::SeqCst);
        read(&mut stream);
    });
    let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
    let requests = PATHS.iter().flat_map(|headers| [get("/head", headers), get("/body", headers)]);
    for (before, request) in requests.enumerate() {
        let mut client = connect(port);
        client.write_all(request.as_bytes()).unwrap();
        until(|| server.count() > before).await;
        drop(client);
        until(|| server.closed.load(Ordering::SeqCst) > before).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_target_and_a_silent_client_reach_the_idle_timeout() {
    let server = Server::raw(|mut stream, _| while read(&mut stream).is_some() {});
    let (_traffic, port, _shutdown) = start_with(|port| {
        let mut table = unchecked(port, &server);
        table.listeners[0].http = Some(wire::HttpSettings { idle_timeout_s: 1, ..Default::default() });
        table
    })
    .await;
    let sent = [get("/", PATHS[0]), get("/", PATHS[1]), "GET / HT".into(), String::new()];
    let clients = sent.each_ref().map(|request| {
        let mut client = connect(port);
        client.write_all(request.as_bytes()).unwrap();
        client
    });
    for (mut client, request) in clients.into_iter().zip(sent) {
        let mut received = String::new();
        client.read_to_string(&mut received).unwrap();
        assert_eq!(received.starts_with("HTTP/1.1 504"), request.ends_with('\n'), "{received}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_responses_and_their_trailers_reach_an_http2_client() {
    const CHUNKS: usize = 40;
    let server = Server::start(|request| {
        let chunk = format!("10000\r\n{}\r\n", request[5..6].repeat(0x10000));
        let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        Some((format!("{head}{}0\r\nX-Sum: 1\r\n\r\n", chunk.repeat(CHUNKS)), true))
    });
    let (_traffic, port, shutdown) = start_with(|port| {
        let mut table = unchecked(port, &server);
        table.listeners[0].is_of_names = true;
        table
    })
    .await;
    let stream = TokioIo::new(tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    let spawner = Spawner(shutdown);
    let (sender, connection) = hyper::client::conn::http2::handshake(spawner.clone(), stream).await.unwrap();
    spawner.execute(connection);
    let download = async |letter: &str| {
        let request = Request::get(format!("http://shop/{letter}")).body(Empty::<Bytes>::new()).unwrap();
        let body = sender.clone().send_request(request).await.unwrap().collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()["x-sum"], "1");
        assert!(body.to_bytes() == letter.repeat(CHUNKS * 0x10000));
    };
    tokio::join!(download("a"), download("b"), download("c"));
}
