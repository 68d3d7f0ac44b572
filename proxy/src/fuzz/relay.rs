//! Compares the relay (the proxy's HTTP/1.1 fast path) with hyper. The same exchange runs through each, in memory and
//! with a paused clock, and the target and the client must get the same messages.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::traffic::v1::{HttpSettings, Protocol};
use bytes::Bytes;
use futures::future::select;
use http::header::{CONNECTION, CONTENT_LENGTH, TRAILER};
use http::request::Parts;
use http::uri::Scheme;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::{sleep, timeout};

use crate::balancing::rule::Matcher;
use crate::http::escape::Escaper;
use crate::http::relay::body::Decoder;
use crate::http::relay::client::{AfterResponse, Peer};
use crate::http::relay::head::{self, Framing, HeaderCase};
use crate::http::upstream::{self, Connection, Sender, UpstreamBody};
use crate::server::connection;
use crate::server::headers::{self, Origin};
use crate::transport::timeout::{IdleTimeout, RequestBody, TrackedBody};

/// An HTTP message as its receiver parses it.
#[derive(Debug, PartialEq, Eq)]
struct Message {
    line: Bytes,
    headers: Vec<(String, Bytes)>,
    body: Bytes,
}

/// A response that was read completely.
#[derive(Debug, PartialEq, Eq)]
struct FullResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
    trailers: Option<HeaderMap>,
    is_reusable: bool,
}

/// The bytes that a mock target sends, and how many it sends at a time.
type Script<'a> = (&'a [u8], usize);

/// The clock is paused, so this time elapses only when every task is waiting.
const STEP: Duration = Duration::from_secs(1);
const BUFFER_BYTES: usize = 1 << 20;

/// Checks that the target and the client get the same messages through the relay as through hyper. Returns false if the
/// relay declines the request.
pub fn relay(request: &[u8], response: &[u8], read_size: u8) -> bool {
    let mut rest = Bytes::copy_from_slice(request);
    let Ok(parsed) = head::parse_request(&mut rest) else {
        assert_eq!(rest, request, "hyper gets a declined request unchanged");
        return false;
    };
    let request = &request[..request.len() - rest.len()];
    assert_eq!(Escaper::default().feed(request), None);
    let script = (response, usize::from(read_size) + 1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime
        .expect("a runtime without I/O always builds")
        .block_on(Box::pin(compare(request, parsed, script)));
    true
}

async fn compare(request: &[u8], parsed: head::Request, script: Script<'_>) {
    let case = (Bytes::copy_from_slice(request), Bytes::copy_from_slice(script.0), script.1);
    let own = Box::pin(download(Sender::Relay, &parsed.head, script)).await;
    assert_eq!(own, Box::pin(download(Sender::Hyper, &parsed.head, script)).await, "{case:?}");
    let is_last = parsed.is_last;
    let (sent, received, after) = Box::pin(through_relay(parsed, script)).await;
    let (expected_sent, expected_received, expected_after) = Box::pin(through_hyper(request, script)).await;
    assert_eq!(message(&sent), message(&expected_sent), "{case:?}");
    // Do not compare the responses where hyper is known to differ from the relay: hyper may discard the start of a
    // truncated response, it joins Trailer headers, it fails on a HEAD response with two Content-Length headers, and it
    // leaves `Connection: close` out of a response with status 101.
    let is_repeated = |own: &FullResponse, name| own.headers.get_all(name).iter().count() > 1;
    let is_head = request.trim_ascii_start().starts_with(b"HEAD ");
    let differs = |own: &FullResponse| {
        is_repeated(own, TRAILER)
            || is_head && is_repeated(own, CONTENT_LENGTH)
            || is_last && own.status == http::StatusCode::SWITCHING_PROTOCOLS
    };
    if own.is_some_and(|own| !differs(&own)) {
        assert_eq!((message(&received), after), (message(&expected_received), expected_after), "{case:?}");
    }
}

async fn download(sender: Sender, head: &Parts, script: Script<'_>) -> Option<FullResponse> {
    // The request is sent without its body, so remove Content-Length.
    let mut bare = head.clone();
    bare.headers.remove(CONTENT_LENGTH);
    let downloading = async |connection| {
        let response =
            forward(connection, &bare, &HeaderCase::default(), RequestBody::Buffered(Bytes::new())).await?;
        let (head, mut download) = response.into_parts();
        let collected = (&mut download).collect().await.ok()?;
        sleep(STEP).await;
        let is_reusable = download.release().is_some_and(|mut connection| !connection.is_closed());
        let (trailers, body) = (collected.trailers().cloned(), collected.to_bytes());
        Some(FullResponse { status: head.status, headers: head.headers, body, trailers, is_reusable })
    };
    with_target(sender, script, downloading).await.1
}

/// Sends the request through the proxy's HTTP/1.1 fast path. Returns the bytes that the target and the client receive,
/// and whether the client's connection stays open.
async fn through_relay(request: head::Request, script: Script<'_>) -> (Vec<u8>, Vec<u8>, AfterResponse) {
    let (near, mut client) = duplex(BUFFER_BYTES);
    let relaying = async move |connection| {
        let head::Request { head, header_case, body, is_last } = request;
        let mut response = forward(connection, &head, &header_case, RequestBody::Buffered(body)).await?;
        if is_last {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let UpstreamBody::Direct(exchange) = response.body_mut() else { return None };
        let header_case = std::mem::take(&mut exchange.header_case);
        let mut peer = Peer { stream: Box::new(near), unread: Bytes::new() };
        let after = peer.respond((response, header_case), &head.method, &Clock::system()).await;
        after.ok().filter(|_| !is_last)
    };
    let (sent, after) = with_target(Sender::Relay, script, relaying).await;
    (sent, drain(&mut client).await, after.unwrap_or(AfterResponse::Close))
}

async fn through_hyper(request: &[u8], script: Script<'_>) -> (Vec<u8>, Vec<u8>, AfterResponse) {
    let (near, mut client) = duplex(BUFFER_BYTES);
    client.write_all(request).await.expect("the request fits into the buffer");
    let serving = async move |connection| {
        let connection = Mutex::new(Some(connection));
        let service = service_fn(|request: Request<Incoming>| {
            let connection = connection.lock().take().expect("hyper parses exactly one request");
            async move {
                let (head, body) = request.into_parts();
                forward(connection, &head, &HeaderCase::default(), RequestBody::Streamed(body))
                    .await
                    .ok_or("failed")
            }
        });
        let serving = connection::http1_builder().serve_connection(TokioIo::new(near), service);
        timeout(STEP * 100, serving).await.map_or(AfterResponse::KeepAlive, |_| AfterResponse::Close)
    };
    let (sent, after) = with_target(Sender::Hyper, script, serving).await;
    (sent, drain(&mut client).await, after)
}

async fn forward(
    connection: Connection,
    head: &Parts,
    header_case: &HeaderCase,
    body: RequestBody,
) -> Option<Response<UpstreamBody>> {
    let at = "10.0.0.1:8080".parse().expect("the address is valid");
    let origin = Origin::new(at, at, false);
    let to = (Protocol::Http1, Scheme::HTTP);
    let head = headers::to_target(head, origin, &HttpSettings::default(), &Matcher::default(), to).ok()?;
    let body = TrackedBody::new(body, IdleTimeout::new(STEP), None);
    let mut response = connection.send((head, header_case), body, None).await.ok()?;
    headers::to_client(&mut response);
    Some(response)
}

/// Runs a function with a connection to a mock target. The target follows the script, and closes the connection some
/// time later. Also returns the bytes that the target received.
async fn with_target<T>(
    sender: Sender,
    (response, read_size): Script<'_>,
    run: impl AsyncFnOnce(Connection) -> T,
) -> (Vec<u8>, T) {
    let (near, mut far) = duplex(BUFFER_BYTES);
    let target = async move {
        let received = drain(&mut far).await;
        for part in response.chunks(read_size) {
            let _ = far.write_all(part).await;
            tokio::task::yield_now().await;
        }
        sleep(STEP * 10).await;
        received
    };
    let running = async {
        if sender == Sender::Relay {
            return run(Connection::Direct(Box::new(near))).await;
        }
        let (sender, driver) =
            upstream::http1_builder().handshake(TokioIo::new(near)).await.expect("the handshake does no I/O");
        let driver = pin!(async {
            let _ = driver.with_upgrades().await;
            std::future::pending::<Infallible>().await
        });
        match select(pin!(run(Connection::Http1(sender))), driver).await {
            futures::future::Either::Left((result, _)) => result,
            futures::future::Either::Right((never, _)) => match never {},
        }
    };
    tokio::join!(target, Box::pin(running))
}

/// Reads from the stream until no more data arrives.
async fn drain(stream: &mut DuplexStream) -> Vec<u8> {
    let mut all = Vec::new();
    while let Ok(Ok(1..)) = timeout(STEP, stream.read_buf(&mut all)).await {}
    all
}

/// Parses an HTTP message for comparison. The date, the form of the body's length and the chunk sizes are ignored.
/// Everything else is compared, including the order and case of headers.
fn message(bytes: &[u8]) -> Option<Message> {
    let (line, rest) = bytes.split_at(memchr::memchr(b'\n', bytes)? + 1);
    let mut fields = vec![httparse::EMPTY_HEADER; 2_000];
    let Ok(httparse::Status::Complete((length, fields))) = httparse::parse_headers(rest, &mut fields) else {
        panic!("invalid headers in {:?}", Bytes::copy_from_slice(bytes));
    };
    let header = |field: &httparse::Header<'_>| {
        let value = match field.name.to_ascii_lowercase().as_str() {
            "date" => Bytes::new(),
            "content-length" => {
                let first = field.value.split(|byte| *byte == b',').next().unwrap_or_default().trim_ascii();
                first.iter().copied().skip_while(|digit| *digit == b'0').collect()
            }
            _ => Bytes::copy_from_slice(field.value),
        };
        (field.name.to_owned(), value)
    };
    let mut body = Bytes::copy_from_slice(&rest[length..]);
    if fields.iter().any(|field| field.name.eq_ignore_ascii_case("transfer-encoding")) {
        let (mut decoder, mut data) = (Decoder::new(Framing::Chunked), Vec::new());
        while let Some(frame) = decoder.next(&mut body).expect("the chunks are valid") {
            data.extend(frame.into_data().expect("the body has no trailers"));
        }
        assert!(decoder.is_done() && body.is_empty());
        body = data.into();
    }
    Some(Message { line: Bytes::copy_from_slice(line), headers: fields.iter().map(header).collect(), body })
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;

    use super::*;

    const METHODS: &str = "GET|GET|GET|POST|PUT|HEAD|get|CONNECT|\r\nGET";
    const TARGETS: &str = "/|/|/a/../b?c=d|//a|/a?|/a#b|/%2e|/{a}|/a?<|*|http://b/|/ü";
    const VERSIONS: &str = "1.1\r|1.1\r|1.1\r|1.1\r|1.1\r|1.1|1.0\r";
    const HEADERS: &str = "Host: a|hOST: b:1|X-A: 1|x-a: 2|X-Empty:|X-B: \tü |Cookie: a=b|Date: now|Trailer: X-T|Keep-Alive: 5|\
        Connection: close|Connection: Keep-Alive|Connection: x-a, Content-Length|X-Forwarded-For: 10.0.0.9|\
        Content-Length: 4|Content-Length: 4|content-length: 04|Content-Length: 0|Content-Length: 5|Content-Length: 4, 4|\
        Content-Length: +4|Content-Length : 4|Content-Length: 18446744073709551615|Transfer-Encoding: chunked|\
        transfer-encoding: gzip, Chunked|Transfer-Encoding: chunked, gzip|X-Folded: a\r\n\t b|Upgrade: x|Expect: 100-continue";
    const STATUSES: &str = "200 OK|200 OK|200 OK|200 Fine|200|299 |404 Not Found|204 No Content|304 Not Modified|200 ü|101 Switching|\
        099 Low|100 Continue\r\n\r\nHTTP/1.1 200 OK|103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 200 OK";
    const FRAMINGS: &str =
        "|Content-Length: 4\r\n|Transfer-Encoding: chunked\r\n|Transfer-Encoding: chunked\r\n";
    const CHUNKS: &str = "4\r\nabcd\r\n|1 ;a=\"b\"\r\n\n\r\n|00A\t\r\n0\r\n\r\n56789\r\n|2\r\nab\r\n|2\r\nab\r\n|2\nab\r\n|2\r\nabc\r\n|\
        +2\r\nab\r\n|\r\n|2;a\nb\r\nab\r\n|10000000000000002\r\nab\r\n";
    const ENDS: &str =
        "0\r\n\r\n|0\r\n\r\n|0\r\n\r\n|0\r\nX-T: 1\r\nX-T: 2\r\n\r\n|0\r\nX\r\n\r\n|0\r\n\n|0\r\n\r\nextra|";

    #[test]
    fn the_relay_and_hyper_forward_identical_messages() {
        let entropy = Entropy::seeded(5);
        let one = |all: &'static str| {
            all.split('|').nth(entropy.below(all.split('|').count() as u64) as usize).unwrap()
        };
        let some =
            |all, end: &str| (0..entropy.below(4)).map(|_| [one(all), end].concat()).collect::<String>();
        let mutated = |text: String| {
            let mut bytes = text.into_bytes();
            if entropy.below(8) == 0 {
                let at = entropy.below(bytes.len() as u64) as usize;
                bytes[at] = b"\r\n \t:,;0\0\x7f\xff"[entropy.below(11) as usize];
            }
            bytes
        };
        let cases = 2_000;
        let is_taken = |_: &usize| {
            let (method, target, version) = (one(METHODS), one(TARGETS), one(VERSIONS));
            let request = format!("{method} {target} HTTP/{version}\n{}\r\nabcdGET", some(HEADERS, "\r\n"));
            let framing = one(FRAMINGS);
            let body = if framing.starts_with('T') { some(CHUNKS, "") + one(ENDS) } else { "abcd".into() };
            let (version, status, headers) = (one(VERSIONS).trim(), one(STATUSES), some(HEADERS, "\r\n"));
            let response = format!("HTTP/{version} {status}\r\n{headers}{framing}\r\n{body}");
            relay(&mutated(request), &mutated(response), [0, 6, 255, 255][entropy.below(4) as usize])
        };
        let taken = (0..cases).filter(is_taken).count();
        assert!((cases / 5..cases * 4 / 5).contains(&taken), "the relay took {taken}");
    }
}
