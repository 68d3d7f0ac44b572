//! Request smuggling tests: requests whose framing two servers could interpret differently. No such request may reach a
//! target in a form that makes the bytes after it look like another request.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Server, TEST_TIMEOUT, start};

/// Starts a server that records all bytes it receives, and responds once the client pauses.
fn listen() -> (Server, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let heard = Arc::new(Mutex::new(Vec::new()));
    let address = listener.local_addr().expect("the listener is bound");
    let server = Server { address, requests: Arc::default(), closed: Arc::default() };
    let kept = Arc::clone(&heard);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let kept = Arc::clone(&kept);
            std::thread::spawn(move || {
                // Wait for the first byte before starting the read timeout that marks the end of the request.
                let _ = stream.peek(&mut [0]);
                stream.set_read_timeout(Some(Duration::from_millis(100))).expect("the read timeout is valid");
                let (mut text, mut buffer) = (Vec::new(), [0; 4_096]);
                while let Ok(length @ 1..) = stream.read(&mut buffer) {
                    text.extend_from_slice(&buffer[..length]);
                }
                let text = String::from_utf8_lossy(&text).to_lowercase();
                if !text.is_empty() && !text.starts_with("get /health") {
                    kept.lock().push(text);
                }
                let _ =
                    stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            });
        }
    });
    (server, heard)
}

/// Sends a request and returns the status of the first response.
fn response_status(port: u16, request: &str) -> u16 {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("the read timeout is valid");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut response = [0; 12];
    let read = stream.read_exact(&mut response);
    let status = std::str::from_utf8(&response[9..]).ok().and_then(|text| text.parse().ok());
    // A connection that closes without a response also counts as a rejection.
    read.ok().and(status).unwrap_or(400)
}

#[tokio::test(flavor = "multi_thread")]
async fn ambiguous_request_framing_is_rejected_or_normalised() {
    let (target, heard) = listen();
    let (_traffic, port, shutdown) = start(&[&target]).await;
    let head = "POST /a HTTP/1.1\r\nHost: a\r\n";
    // These requests have conflicting lengths, or syntax that some servers would misread.
    let refused = [
        "Content-Length: 4\r\nContent-Length: 5\r\n\r\nabcde",
        "Content-Length: 4, 5\r\n\r\nabcde",
        "Content-Length: +4\r\n\r\nabcd",
        "Content-Length: 0x4\r\n\r\nabcd",
        "Content-Length : 4\r\n\r\nabcd",
        "Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n",
        "Transfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n",
        "Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n",
        "X: a\r\n b: c\r\n\r\n",
        "X: a\0b\r\n\r\n",
    ];
    for rest in refused {
        let (request, before) = (format!("{head}{rest}"), heard.lock().len());
        let status = tokio::task::spawn_blocking(move || response_status(port, &request))
            .await
            .expect("the client does not panic");
        assert!((400..500).contains(&status), "{rest:?} is answered with {status}");
        assert_eq!(heard.lock().len(), before, "{rest:?} reaches a target");
    }
    // These requests have two framing headers. Only the one that takes precedence is forwarded.
    let made_one = [
        ("Content-Length: 99\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nabcd\r\n0\r\n\r\n", "chunked"),
        ("Transfer-Encoding: chunked\r\nContent-Length: 99\r\n\r\n4\r\nabcd\r\n0\r\n\r\n", "chunked"),
        ("Content-Length: 4\r\nContent-Length: 4\r\n\r\nabcd", "content-length: 4"),
    ];
    for (rest, framing) in made_one {
        let request = format!("{head}{rest}");
        let status = tokio::task::spawn_blocking(move || response_status(port, &request))
            .await
            .expect("the client does not panic");
        assert_eq!(status, 200, "{rest:?}");
        let text = heard.lock().pop().expect("the request reached the target");
        let framings = text.matches("content-length:").count() + text.matches("transfer-encoding:").count();
        assert!(framings == 1 && text.contains(framing), "{rest:?} becomes {text:?}");
    }
    shutdown.drain(TEST_TIMEOUT).await.expect("the proxy shuts down in time");
}
