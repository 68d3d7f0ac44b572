//! Tests of clients that pause at any point in or between their requests.

use std::io::Write as _;
use std::net::TcpStream;

use super::{GET, POST, Server, TEST_TIMEOUT, ok, read, start};
use crate::limits::PARK_AFTER;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_may_pause_at_any_point_of_a_request() {
    let server = Server::start(|request| ok(request.rsplit("\r\n").next().unwrap_or_default()));
    let (_traffic, port, shutdown) = start(&[&server]).await;
    let connect = || TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
    // The client pauses between two requests, within a request head, and within a body.
    let cuts = [GET.len(), GET.len() + 9, GET.len() + POST.len() - 2];
    let said = format!("{GET}{POST}");
    let mut streams = cuts.map(|cut| {
        let mut stream = connect();
        stream.write_all(GET.as_bytes()).expect("the write succeeds");
        assert!(read(&mut stream).is_some());
        stream.write_all(&said.as_bytes()[GET.len()..cut]).expect("the write succeeds");
        stream
    });
    tokio::task::spawn_blocking(|| std::thread::park_timeout(PARK_AFTER * 2))
        .await
        .expect("the sleep does not panic");
    for (stream, cut) in streams.iter_mut().zip(cuts) {
        for rest in [&said[cut..], POST, GET] {
            stream.write_all(rest.as_bytes()).expect("the write succeeds");
            let response = read(stream).expect("the proxy responds");
            assert!(response.ends_with(if rest == GET { "\r\n\r\n" } else { "buy!" }), "{cut}: {response}");
        }
    }
    drop(streams);
    shutdown.drain(TEST_TIMEOUT).await.expect("all tasks stop before the deadline");
}
