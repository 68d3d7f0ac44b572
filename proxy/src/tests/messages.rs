//! What RFC 9110 and RFC 9112 ask of a proxy: its own version, interim responses and transfer codings.

use std::io::{self, Write as _};
use std::time::Duration;

use berth_proto::traffic::v1 as wire;
use bytes::Bytes;
use http::Request;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::time::sleep;

use super::relay::{PATHS, get};
use super::{Server, connect, ok, read, send, start_with, unchecked, until};
use crate::http::relay::head::HeaderCase;
use crate::http::upstream::{Connection, http1_builder};
use crate::transport::timeout::{IdleTimeout, RequestBody, TrackedBody};

const HINTS: &str = "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\nKeep-Alive: 5\r\n\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn a_client_keeps_its_connection_when_the_target_speaks_http_1_0() {
    let server = Server::start(|_| Some((ok("old")?.0.replace("1.1", "1.0"), false)));
    let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
    let mut client = connect(port);
    for headers in PATHS.repeat(2) {
        client.write_all(get("/", headers).as_bytes()).unwrap();
        assert!(read(&mut client).unwrap().starts_with("HTTP/1.1 200"));
    }
    assert!(send(port, "GET / HTTP/1.0\r\n\r\n").starts_with("HTTP/1.0 200"));
}

#[tokio::test(flavor = "multi_thread")]
async fn interim_responses_reach_only_http_1_1_clients() {
    let server = Server::start(|request| {
        let last = if request.contains("/never") { String::new() } else { ok("done")?.0 };
        Some((format!("HTTP/1.1 100 Continue\r\n\r\n{HINTS}{last}"), true))
    });
    let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
    for headers in PATHS {
        let mut client = connect(port);
        for path in ["/", "/", "/never"] {
            client.write_all(get(path, headers).as_bytes()).unwrap();
            assert_eq!(read(&mut client).unwrap(), "HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n");
            assert!(path == "/never" || read(&mut client).unwrap().ends_with("done"));
        }
    }
    assert!(send(port, "GET / HTTP/1.0\r\n\r\n").ends_with("done"));
}

#[tokio::test(start_paused = true)]
async fn interim_responses_restart_the_idle_timeout() {
    for is_relayed in [true, false] {
        let (near, mut far) = duplex(4_096);
        let (connection, driver) = if is_relayed {
            (Connection::Direct(Box::new(near)), None)
        } else {
            let (sender, driver) = http1_builder().handshake(TokioIo::new(near)).await.unwrap();
            (Connection::Http1(sender), Some(driver))
        };
        let target = async move {
            far.read_u8().await.unwrap();
            for status in [102, 102, 102, 204] {
                sleep(Duration::from_secs(3)).await;
                far.write_all(format!("HTTP/1.1 {status} \r\n\r\n").as_bytes()).await.unwrap();
            }
        };
        let (pace, case) = (IdleTimeout::new(Duration::from_secs(4)), HeaderCase::default());
        let body = TrackedBody::new(RequestBody::Buffered(Bytes::new()), pace.clone(), None);
        let sending = Box::pin(connection.send((Request::new(()).into_parts().0, &case), body, None));
        let driver = futures::future::OptionFuture::from(driver);
        let (response, ..) = tokio::join!(pace.unless_idle(sending), target, driver);
        assert_eq!(response.unwrap().unwrap().status(), 204);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_and_codings_that_would_be_lost_are_rejected() {
    const CODED: &str = "Transfer-Encoding: gzip, chunked\r\n\r\n2\r\nGZ\r\n0\r\n\r\n";
    let server = Server::start(|_| Some((format!("HTTP/1.1 200 OK\r\n{CODED}"), true)));
    let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
    assert_eq!(&send(port, &format!("POST / HTTP/1.1\r\nHost: shop\r\n{CODED}"))[9..12], "501");
    assert_eq!(&send(port, "CONNECT shop:80 HTTP/1.1\r\nHost: shop\r\n\r\n")[9..12], "405");
    assert_eq!(server.count(), 0);
    for headers in PATHS {
        assert_eq!(&send(port, &get("/", headers))[9..12], "502");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_chunk_of_a_long_response_may_have_extensions() {
    let server = Server::start(|_| {
        let chunks = format!("1;signature={}\r\n#\r\n", "0".repeat(64)).repeat(500);
        Some((format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}0\r\n\r\n"), true))
    });
    let (_traffic, port, _shutdown) = start_with(|port| unchecked(port, &server)).await;
    let mut client = connect(port);
    client.write_all(get("/", "Connection: close\r\n").as_bytes()).unwrap();
    assert_eq!(io::read_to_string(client).unwrap().matches('#').count(), 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_connect_log_has_the_query_only_on_request() {
    let server = Server::start(|_| ok("done"));
    for (is_json, has_query, expected) in [
        (true, false, r#""path":"/a""#),
        (true, true, r#""path":"/a?b=c""#),
        (false, false, r#"Z] "GET /a HTTP/1.1" 200 - "#),
    ] {
        let (traffic, port, _shutdown) = start_with(|port| {
            let mut table = unchecked(port, &server);
            table.listeners[0].connect_log =
                Some(wire::ConnectLog { source: "api".into(), is_json, has_query });
            table
        })
        .await;
        send(port, &get("/a?b=c", ""));
        until(|| !traffic.access_logs().is_empty()).await;
        let (source, lines) = traffic.access_logs().take().unwrap();
        assert!(source == "api" && lines[0].text.contains(expected), "{lines:?}");
    }
}
