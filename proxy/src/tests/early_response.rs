//! Tests an HTTP/2 target that responds before it has read the whole request, and then resets the stream. The client
//! must still get the complete response. Source: RFC 9113, section 8.1.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use wire::Protocol;

use super::{Server, read, start_with, table};

const HEADERS: u8 = 1;

/// Builds an HTTP/2 frame: the length, type, flags and stream id, followed by the payload.
fn frame(kind: u8, flags: u8, stream: [u8; 4], payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("the payload is short").to_be_bytes();
    [&length[1..], &[kind, flags], &stream, payload].concat()
}

/// Responds to each HTTP/2 request as soon as its headers arrive, and resets the stream to decline the body.
fn serve(mut stream: TcpStream) -> std::io::Result<()> {
    stream.read_exact(&mut [0; 24])?;
    stream.write_all(&frame(4, 0, [0; 4], &[]))?;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head)?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        stream.read_exact(&mut vec![0; usize::try_from(length).expect("a frame length fits into usize")])?;
        let id = [head[5], head[6], head[7], head[8]];
        match (head[3], head[4]) {
            // Acknowledge a SETTINGS frame.
            (4, 0) => stream.write_all(&frame(4, 1, [0; 4], &[]))?,
            // Send `:status: 200`, the body with END_STREAM, and RST_STREAM with NO_ERROR.
            (HEADERS, _) => {
                let response =
                    [frame(HEADERS, 4, id, &[0x88]), frame(0, 1, id, b"whole"), frame(3, 0, id, &[0; 4])];
                stream.write_all(&response.concat())?;
            }
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_http2_response_reaches_the_client_in_full() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let address = listener.local_addr().expect("the listener is bound");
    let server = Server { address, requests: Arc::default(), closed: Arc::default() };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || serve(stream));
        }
    });
    let (_traffic, port, shutdown) = start_with(|port| {
        let mut table = table(port, &[&server]);
        table.target_groups[0].protocol = Protocol::Http2.into();
        let check = table.target_groups[0].health_check.as_mut().expect("the group has a health check");
        check.protocol = Protocol::Http2.into();
        table
    })
    .await;
    let asking = move || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the proxy is listening");
        let head = "POST /a HTTP/1.1\r\nHost: shop\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nbegin\r\n";
        stream.write_all(head.as_bytes()).expect("the request is sent");
        let head = read(&mut stream).expect("the proxy responds").to_lowercase();
        let mut chunk = [0; 8];
        stream.read_exact(&mut chunk).expect("the response has a body");
        (head, chunk)
    };
    let (head, chunk) = tokio::task::spawn_blocking(asking).await.expect("the client does not panic");
    assert!(head.starts_with("http/1.1 200") && head.contains("chunked"), "{head}");
    assert_eq!(&chunk, b"5\r\nwhole");
    shutdown.trigger();
}
