//! Tests with many clients that send nothing or never finish their request. Other clients are still served, and
//! oversized requests are cut off.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::{GET, PATIENCE, Server, ask, ok, start};
use crate::limits::HEAD_BYTES;

const CROWD: usize = 100;

/// Returns whether a client that sends endless headers is disconnected before it has sent four times the header size
/// limit.
fn is_sent_off(port: u16) -> bool {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
    stream.set_read_timeout(Some(PATIENCE)).expect("the read timeout is valid");
    let begun = stream.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\n");
    let header = format!("X: {}\r\n", "a".repeat(1_000));
    let refused = (0..HEAD_BYTES * 4 / header.len()).any(|_| stream.write_all(header.as_bytes()).is_err());
    let mut answer = String::new();
    let heard = stream.read_to_string(&mut answer);
    begun.is_err() || refused || heard.is_err() || answer.starts_with("HTTP/1.1 4")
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
    let crowd = tokio::task::spawn_blocking(move || (0..CROWD).map(begin).collect::<Vec<_>>());
    let crowd = crowd.await.expect("the clients do not panic");
    let cut = tokio::task::spawn_blocking(move || (0..10).all(|_| is_sent_off(port)));
    assert!(cut.await.expect("the clients do not panic"), "a head may go on for ever");
    let answers = ask(port, &[GET, GET]).await;
    assert!(answers.iter().all(|answer| answer.ends_with("well")), "{answers:?}");
    drop(crowd);
    shutdown.drain(PATIENCE).await.expect("the proxy shuts down in time");
}
