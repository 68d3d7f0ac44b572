//! Invariants that must hold for any rule condition and any request. The targets in `tests/fuzz/` and the unit tests call
//! these checks.

mod relay;

use berth_process::oidc::Callback;
use http::header::COOKIE;
use http::{HeaderMap, HeaderValue, Request};

use crate::balancing::rule::Matcher;
use crate::http::escape::Escaper;
use crate::http::front::{FORWARDED_FOR, Front};
use crate::http::path::{is_plain, lenient_forms, normalize};
use crate::http::pattern::{Case, Patterns};
use crate::http::session::{Cipher, read_cookies};
use crate::http::status::StatusWatcher;
use crate::limits::{STATUS_BYTES, WATCHED_TURNS};
use berth_proto::traffic::v1 as wire;
pub use relay::relay;

/// The maximum length of a pattern in bytes. Controllers reject longer patterns.
const MAX_PATTERN_BYTES: usize = 128;

/// Checks that a compiled wildcard pattern agrees with a reference matcher. Returns whether the pattern matches.
pub fn pattern(pattern: &str, text: &[u8]) -> bool {
    let pattern = &pattern[..pattern.floor_char_boundary(MAX_PATTERN_BYTES)];
    let fits = Patterns::new(&[pattern.to_owned()], &[], Case::Sensitive).is_match(text);
    assert_eq!(fits, reference_match(pattern.as_bytes(), text), "{pattern:?} {text:?}");
    fits
}

/// Checks that any Ethernet frame either parses as an ARP packet with the right addresses or is ignored.
pub fn neighbour(frame: &[u8]) {
    if let Some(packet) = crate::virtual_ip::arp::parse(frame) {
        assert_eq!(frame[28..32], packet.source.octets(), "{frame:?}");
        assert_eq!(frame[38..42], packet.target.octets(), "{frame:?}");
    }
}

/// Checks that rewriting any request yields a valid request or an error, and never panics.
pub fn rewrite(expression: &str, replacement: &str, uri: &str) {
    let rewrites = vec![wire::Rewrite { expression: expression.into(), replacement: replacement.into() }];
    let rule =
        wire::Rule { host_rewrites: rewrites.clone(), url_rewrites: rewrites, ..wire::Rule::default() };
    let Ok(request) = Request::get(uri).header("host", "shop.example").body(()) else { return };
    let mut head = request.into_parts().0;
    let _ = Matcher::new(&rule).rewrite(&mut head);
}

/// Checks that path normalisation is idempotent, and that the fast path agrees with every way of interpreting the path.
pub fn path(text: &[u8]) {
    let given = [b"/", text].concat();
    let once = normalize(&given).path;
    let twice = normalize(&once);
    assert!(once.starts_with(b"/") && twice.path == once && !twice.had_dot_segments, "{given:?}");
    let is_unchanged = lenient_forms(&given).iter().all(|reading| reading.path == given);
    assert!(!is_plain(&given) || (is_unchanged && once == given), "{given:?}");
}

/// Checks that the escaping of request targets never changes a body and always finds the next request, however the
/// stream is split into reads.
pub fn request_stream(body: &[u8], read_size: u8) {
    Escaper::default().feed(body);
    let stream = |target: &str| {
        let line = format!("PUT /?{target} HTTP/1.1\r\n");
        let sized = format!("{line}Content-Length: {}\r\n\r\n", body.len());
        let chunked = format!("{line}Transfer-Encoding: chunked\r\n\r\n{:x};a=\"b\"\r\n<", body.len() + 1);
        let last = format!("\r\n0\r\nA: <\r\n\r\n{line}\r\n{line}");
        [sized.as_bytes(), body, chunked.as_bytes(), body, last.as_bytes()].concat()
    };
    let (given, mut escaper) = (stream("<"), Escaper::default());
    let reads = given.chunks(usize::from(read_size) + 1);
    let escaped: Vec<u8> =
        reads.flat_map(|read| escaper.feed(read).unwrap_or_else(|| read.to_vec())).collect();
    assert_eq!(escaped, stream("%3C"));
}

/// Checks that no cookie or callback that a client makes up passes for a session or a login.
pub fn login(text: &[u8]) {
    let cipher = Cipher::new(b"key", &[]);
    let headers: HeaderMap = HeaderValue::from_bytes(text).into_iter().map(|value| (COOKIE, value)).collect();
    assert!(cipher.open::<wire::UserSession>(&read_cookies(&headers, "S")).is_none());
    let state = Callback::parse(&String::from_utf8_lossy(text)).state.unwrap_or_default();
    assert!(cipher.open::<wire::PendingLogin>(state.as_bytes()).is_none());
}

/// Checks that nothing that a client writes into X-Forwarded-For changes its address, with or without a trusted proxy.
pub fn forwarded_for(text: &[u8]) {
    let front =
        Front::of(&wire::Table { forwarded_from: vec!["10.0.0.0/8".to_owned()], ..Default::default() });
    let (client, proxy) = (([192, 0, 2, 7], 0).into(), ([10, 0, 0, 2], 1).into());
    let headers = |added: &[u8]| {
        HeaderValue::from_bytes(&[text, added].concat()).map(|it| HeaderMap::from_iter([(FORWARDED_FOR, it)]))
    };
    let (Ok(direct), Ok(forwarded)) = (headers(b""), headers(b", 192.0.2.7")) else { return };
    assert_eq!(
        (front.client(client, &direct).0, front.client(proxy, &forwarded).0),
        (client, client),
        "{text:?}"
    );
    front.client(proxy, &direct);
}

/// Checks that the statuses found in a TCP connection are final ones that httparse also reads, and that a peek finds the
/// same as a whole read. Zero bytes separate the target's reads, and an empty one stands for a request. Returns the
/// number of statuses.
pub fn statuses(connection: &[u8]) -> usize {
    let mut reading = StatusWatcher::start();
    let mut peeking = StatusWatcher::start();
    let mut requests = 0;
    let mut found = 0;
    for read in connection.split(|byte| *byte == 0) {
        if read.is_empty() {
            reading.record_request();
            peeking.record_request();
            requests += 1;
            continue;
        }
        let start = &read[..read.len().min(STATUS_BYTES)];
        let status = reading.record_reply(read);
        assert_eq!(peeking.record_reply(start), status, "{connection:?}");
        let Some(status) = status else { continue };
        found += 1;
        assert!(status >= 200 && found <= requests.min(usize::from(WATCHED_TURNS)), "{connection:?}");
        let mut response = httparse::Response::new(&mut []);
        assert!(response.parse(start).is_ok() && response.code == Some(status), "{connection:?}");
    }
    found
}

/// The reference wildcard matcher. For each pattern character, it tracks which prefixes of the text match so far.
fn reference_match(pattern: &[u8], text: &[u8]) -> bool {
    let mut covered = vec![false; text.len() + 1];
    covered[0] = true;
    for sign in pattern {
        let before = covered.clone();
        let mut any = false;
        for end in 0..=text.len() {
            any |= before[end];
            covered[end] = match sign {
                b'*' => any,
                _ => end > 0 && before[end - 1] && (*sign == b'?' || *sign == text[end - 1]),
            };
        }
    }
    covered[text.len()]
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;

    use super::*;

    #[test]
    fn wildcard_patterns_agree_with_the_reference_matcher() {
        let entropy = Entropy::seeded(3);
        let text = |signs: &[u8]| -> String {
            let length = entropy.below(6);
            let sign = |_| char::from(signs[usize::try_from(entropy.below(signs.len() as u64)).unwrap_or(0)]);
            (0..length).map(sign).collect()
        };
        let fitting = (0..2_000).filter(|_| pattern(&text(b"aab.*?"), text(b"aab.\n").as_bytes())).count();
        assert!(fitting > 100, "{fitting} of them fit");
        for _ in 0..200 {
            rewrite(&text(b"a.*()/"), &text(b"/$1 a\n"), &format!("/{}", text(b"ab/?")));
        }
    }

    #[test]
    fn statuses_in_random_connections_agree_with_httparse() {
        let entropy = Entropy::seeded(5);
        let pick = |parts: &[&'static str]| parts[entropy.below(parts.len() as u64) as usize];
        let read = |_| {
            let separator = pick(&["\0\0", "\0\0", "\0", ""]);
            let version =
                pick(&["HTTP/1.1 ", "HTTP/1.1 ", "HTTP/1.1 ", "HTTP/1.0 ", "HTTP/1.7 ", "HTTP/", "ü"]);
            let code = pick(&["200", "200", "404", "500", "502", "999", "100", "101", "099", "5", "5x0"]);
            let end = pick(&[" OK\r\n", " ", "\r\n", "\n", "0", ""]);
            [separator, version, code, end].concat()
        };
        let connection = || (0..entropy.below(200)).map(read).collect::<String>();
        let found: usize = (0..2_000).map(|_| statuses(connection().as_bytes())).sum();
        assert!(found > 1_000, "{found} statuses were found");
    }

    #[test]
    fn random_paths_and_request_streams_satisfy_the_invariants() {
        let entropy = Entropy::seeded(4);
        let text = |parts: &[&str]| -> String {
            (0..entropy.below(12)).map(|_| parts[entropy.below(parts.len() as u64) as usize]).collect()
        };
        for read_size in (0..=u8::MAX).cycle().take(2_000) {
            path(text(&["/", ".", "..", "%", "%2e", "%2F", "%32", "e", ";", "\\"]).as_bytes());
            forwarded_for(
                text(&["10.0.0.9", "::ffff:", "1.1.1.1", ",", " ", "\"", "[", "]:80", "ü"]).as_bytes(),
            );
            login(text(&["S-0=", "S-1=", ";", "state=", "&", "%", "ü", "AAAAAAAAAAAAAAAAAAAA"]).as_bytes());
            request_stream(
                text(&["GET /< ", "\r\n", "0", "\"", "ü", "content-length:", "transfer-encoding:"])
                    .as_bytes(),
                read_size,
            );
        }
    }
}
