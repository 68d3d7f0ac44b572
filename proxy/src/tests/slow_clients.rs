//! Tests with many clients that send nothing or never finish their request. Other clients are still served, and
//! oversized requests are cut off.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::{GET, Server, TEST_TIMEOUT, ok, send_all, start};
use crate::limits::HEAD_BYTES;

const SLOW_CLIENTS: usize = 100;

/// Returns whether a client that sends endless headers is disconnected before it has sent four times the header size
/// limit.
fn is_disconnected(port: u16) -> bool {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("the read timeout is valid");
    let begun = stream.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\n");
    let header = format!("X: {}\r\n", "a".repeat(1_000));
    let refused = (0..HEAD_BYTES * 4 / header.len()).any(|_| stream.write_all(header.as_bytes()).is_err());
    let mut response = String::new();
    let heard = stream.read_to_string(&mut response);
    begun.is_err() || refused || heard.is_err() || response.starts_with("HTTP/1.1 4")
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_clients_do_not_block_other_clients() {
    let server = Server::start(|_| ok("well"));
    let (_traffic, port, shutdown) = start(&[&server]).await;
    let beginnings = [
        "",
        "GET / HT",
        "GET / HTTP/1.1\r\nHost: shop\r\n",
        "POST / HTTP/1.1\r\nHost: shop\r\nContent-Length: 9\r\n\r\nslow",
    ];
    let begin = move |number: usize| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
        stream
            .write_all(beginnings[number % beginnings.len()].as_bytes())
            .expect("the partial request is sent");
        stream
    };
    let crowd = tokio::task::spawn_blocking(move || (0..SLOW_CLIENTS).map(begin).collect::<Vec<_>>());
    let crowd = crowd.await.expect("the clients do not panic");
    let cut = tokio::task::spawn_blocking(move || (0..10).all(|_| is_disconnected(port)));
    assert!(cut.await.expect("the clients do not panic"), "a head may go on for ever");
    let responses = send_all(port, &[GET, GET]).await;
    assert!(responses.iter().all(|response| response.ends_with("well")), "{responses:?}");
    drop(crowd);
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}
