//! Rewrites the headers of forwarded requests and responses. Source: RFC 9110 section 7.6, and the ELB user guide for
//! the added headers.

use std::net::{IpAddr, SocketAddr};

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::traffic::v1::{ForwardedFor, HttpSettings, Protocol};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{Response, Uri, Version};

use crate::balancing::rule::{Matcher, host, without_port};
use crate::http::fault::ProxyError;
use crate::http::front::{FORWARDED_FOR, FORWARDED_PROTO};
use crate::http::hop_by_hop::{list, strip_hop_by_hop};
use crate::limits::HOPS;
use crate::transport::protocol::is_http2;

const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(crate) const TRACE: HeaderName = HeaderName::from_static("x-amzn-trace-id");

/// Default ports, which are omitted from the Host header.
const IMPLIED_PORTS: [u16; 2] = [80, 443];

/// The local and remote addresses of the connection that a request arrived on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    pub(crate) at: SocketAddr,
    pub(crate) peer: SocketAddr,
    /// Whether the client connected over TLS.
    pub(crate) is_secure: bool,
    /// The port that the client connected to. It differs from `at` behind a load balancer that ends TLS.
    pub(crate) port: u16,
}

// === impl Origin ===

impl Origin {
    pub(crate) const fn new(at: SocketAddr, peer: SocketAddr, is_secure: bool) -> Self {
        Self { at, peer, is_secure, port: at.port() }
    }

    pub(crate) const fn scheme(self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

/// Returns the protocol that a request asks to upgrade to, such as `websocket`. Upgrades to protocols that carry HTTP
/// are ignored.
pub(crate) fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let asks = list(headers, header::CONNECTION).any(|name| name.eq_ignore_ascii_case(b"upgrade"));
    // Ignore upgrades to protocols that carry HTTP, because the client could then send requests that bypass the rules.
    let carries_http = |to: &[u8]| {
        let name = to.split(|byte| *byte == b'/').next().unwrap_or_default();
        ["h2c", "h2", "http", "tls"].iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
    };
    headers
        .get(header::UPGRADE)
        .filter(|_| asks && !list(headers, header::UPGRADE).any(carries_http))
        .cloned()
}

/// Returns whether a request is native gRPC. gRPC-Web does not count, because it needs no trailers.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let rest =
        headers.get(header::CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';' | b' ', ..]))
}

/// Builds the request head that is sent to the target from the client's request head.
pub(crate) fn to_target(
    given: &Parts,
    origin: Origin,
    settings: &HttpSettings,
    matcher: &Matcher,
    (protocol, scheme): (Protocol, Scheme),
) -> Result<Parts, ProxyError> {
    let mut parts = given.clone();
    let is_http2 = is_http2(protocol);
    let upgrade = upgrade(&parts.headers).filter(|_| !is_http2);
    let wants_trailers =
        list(&parts.headers, header::TE).any(|value| value.eq_ignore_ascii_case(b"trailers"));
    strip_hop_by_hop(&mut parts.headers);
    join_cookies(&mut parts.headers);
    if settings.drops_invalid_headers {
        drop_invalid(&mut parts.headers);
    }
    if let Some(to) = upgrade {
        parts.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        parts.headers.insert(header::UPGRADE, to);
    }
    // hyper sends `100 Continue` itself when the body is first read.
    parts.headers.remove(header::EXPECT);
    // Forward only the host that the rules matched against. HTTP/1.0 clients may send no host, but HTTP/1.1 requires
    // one.
    let host = match (host(given), given.headers.get(header::HOST)) {
        (b"", _) if origin.at.is_ipv6() => HeaderValue::try_from(format!("[{}]", origin.at.ip())),
        (b"", _) => HeaderValue::try_from(origin.at.ip().to_string()),
        (host, Some(same)) if same == host => Ok(same.clone()),
        (host, _) => HeaderValue::from_bytes(host),
    };
    parts.headers.insert(header::HOST, host.map_err(|_| ProxyError::Rewrite)?);
    if parts.uri.authority().is_some() {
        let path = parts.uri.path_and_query().cloned();
        parts.uri = path.map_or_else(|| Uri::from_static("/"), Uri::from);
    }
    parts.version = Version::HTTP_11;
    if !settings.keeps_host {
        set_host_port(&mut parts.headers, origin.port);
    }
    matcher.rewrite(&mut parts).ok_or(ProxyError::Rewrite)?;
    match settings.forwarded_for() {
        ForwardedFor::Preserve => {}
        ForwardedFor::Remove => drop(parts.headers.remove(FORWARDED_FOR)),
        ForwardedFor::Append | ForwardedFor::Unspecified => {
            let way = append_forwarded_for(&parts.headers, origin.peer, settings.tells_client_port)?;
            parts.headers.insert(FORWARDED_FOR, way);
        }
    }
    parts.headers.insert(FORWARDED_PROTO, HeaderValue::from_static(origin.scheme()));
    parts.headers.insert(FORWARDED_PORT, origin.port.into());
    if is_http2 {
        make_http2(&mut parts, scheme, wants_trailers).ok_or(ProxyError::Rewrite)?;
    }
    Ok(parts)
}

/// Converts a request head to HTTP/2, which carries the host in the URI instead of the Host header.
fn make_http2(parts: &mut Parts, scheme: Scheme, wants_trailers: bool) -> Option<()> {
    let host = parts.headers.remove(header::HOST);
    let host = host.as_ref().map_or(&b"localhost"[..], HeaderValue::as_bytes);
    let mut uri = std::mem::take(&mut parts.uri).into_parts();
    (uri.scheme, uri.authority) = (Some(scheme), Some(Authority::try_from(host).ok()?));
    (parts.uri, parts.version) = (Uri::from_parts(uri).ok()?, Version::HTTP_2);
    if wants_trailers {
        parts.headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    Some(())
}

/// Joins Cookie headers into one. HTTP/2 clients may send each cookie separately, which older servers do not expect.
/// Source: RFC 9113 section 8.2.3.
fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(header::COOKIE).iter().nth(1).is_none() {
        return;
    }
    let all: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
        headers.insert(header::COOKIE, joined);
    }
}

/// Adds a trace id, which identifies the request in the logs of every service that handles it.
pub(crate) fn trace(headers: &mut HeaderMap, clock: &Clock, entropy: &Entropy) {
    let seconds = u32::try_from(clock.unix_ms() / 1_000).unwrap_or(0);
    let mut id = *b"Root=1-00000000-000000000000000000000000";
    write_hex(&mut id[7..15], seconds.into());
    write_hex(&mut id[16..], entropy.u128() >> 32);
    let value = match headers.get(TRACE) {
        None => HeaderValue::from_bytes(&id),
        Some(given) => {
            let given = String::from_utf8_lossy(given.as_bytes());
            let fields = given
                .split(';')
                .map(str::trim)
                .filter(|field| !field.is_empty() && !field.starts_with("Self="));
            if fields.clone().any(|field| field.starts_with("Root=")) {
                id[..4].copy_from_slice(b"Self");
            }
            let all: Vec<&[u8]> = [&id[..]].into_iter().chain(fields.map(str::as_bytes)).collect();
            HeaderValue::from_bytes(&all.join(&b';'))
        }
    };
    if let Ok(value) = value {
        headers.insert(TRACE, value);
    }
}

fn write_hex(digits: &mut [u8], mut number: u128) {
    for digit in digits.iter_mut().rev() {
        *digit = b"0123456789abcdef"[(number % 16) as usize];
        number /= 16;
    }
}

/// Removes the headers of a target's response that must not be forwarded to the client.
pub(crate) fn to_client<B>(response: &mut Response<B>) {
    // A proxy sends its own version, which hyper adapts to the client's. Source: RFC 9110, section 6.2.
    *response.version_mut() = Version::HTTP_11;
    let headers = response.headers_mut();
    // Transfer-Encoding overrides Content-Length, so the length may be wrong. Source: RFC 9112, section 6.3.
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    strip_hop_by_hop(headers);
}

/// Applies the listener's settings to a response: removes the Server header if configured, and sets the fixed response
/// headers.
pub(crate) fn apply_response_settings(headers: &mut HeaderMap, settings: &HttpSettings) {
    if settings.hides_server {
        headers.remove(header::SERVER);
    }
    for one in &settings.response_headers {
        if let (Ok(name), Ok(value)) = (one.name.parse::<HeaderName>(), HeaderValue::from_str(&one.value)) {
            headers.insert(name, value);
        }
    }
}

/// Removes headers whose names contain anything other than letters, digits and hyphens, because servers interpret them
/// inconsistently.
fn drop_invalid(headers: &mut HeaderMap) {
    let is_valid =
        |name: &&HeaderName| name.as_str().bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    let odd: Vec<HeaderName> = headers.keys().filter(|name| !is_valid(name)).cloned().collect();
    for name in odd {
        headers.remove(name);
    }
}

/// Appends the listener's port to a Host header that has none. On ports 80 and 443, removes the port instead.
fn set_host_port(headers: &mut HeaderMap, port: u16) {
    let Some(host) = headers.get(header::HOST) else { return };
    let (given, bare) = (host.as_bytes(), without_port(host.as_bytes()));
    let named = match (IMPLIED_PORTS.contains(&port), given == bare) {
        (true, false) => HeaderValue::from_bytes(bare),
        (false, true) => {
            HeaderValue::from_bytes(&[bare, b":", itoa::Buffer::new().format(port).as_bytes()].concat())
        }
        _ => return,
    };
    if let Ok(named) = named {
        headers.insert(header::HOST, named);
    }
}

/// Returns the X-Forwarded-For value with the client's address appended. Fails if the request has passed through too
/// many proxies.
fn append_forwarded_for(
    headers: &HeaderMap,
    peer: SocketAddr,
    with_port: bool,
) -> Result<HeaderValue, ProxyError> {
    let mut way: Vec<u8> = Vec::with_capacity(32);
    for value in headers.get_all(FORWARDED_FOR) {
        way.extend_from_slice(value.as_bytes());
        way.extend_from_slice(b", ");
    }
    if way.iter().filter(|byte| **byte == b',').count() >= HOPS {
        return Err(ProxyError::TooManyHops);
    }
    match peer.ip() {
        _ if with_port => way.extend_from_slice(peer.to_string().as_bytes()),
        IpAddr::V6(address) => way.extend_from_slice(address.to_string().as_bytes()),
        IpAddr::V4(address) => {
            for octet in address.octets() {
                way.extend_from_slice(itoa::Buffer::new().format(octet).as_bytes());
                way.push(b'.');
            }
            way.pop();
        }
    }
    HeaderValue::from_bytes(&way).map_err(|_| ProxyError::TooManyHops)
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn sent_by(headers: &[(&str, &str)], uri: &str, settings: &HttpSettings) -> Result<Parts, ProxyError> {
        let mut request = Request::builder().uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).expect("the request is valid").into_parts();
        let peer = "192.0.2.7:5000".parse().expect("the address is valid");
        let origin = Origin::new("10.0.0.1:8080".parse().expect("the address is valid"), peer, false);
        to_target(&parts, origin, settings, &Matcher::default(), (Protocol::Http1, Scheme::HTTP))
    }

    fn sent(headers: &[(&str, &str)], uri: &str) -> Result<Parts, ProxyError> {
        sent_by(headers, uri, &HttpSettings::default())
    }

    #[test]
    fn hop_by_hop_headers_are_not_forwarded() {
        let given = [
            ("connection", "keep-alive, x-mine"),
            ("x-mine", "1"),
            ("keep-alive", "5"),
            ("te", "gzip"),
            ("cookie", "a=b"),
        ];
        let parts = sent(&given, "/path?q=1").expect("the request is forwarded");
        let mut names: Vec<_> = parts.headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(names, ["cookie", "host", "x-forwarded-for", "x-forwarded-port", "x-forwarded-proto"]);
        assert_eq!(parts.uri, "/path?q=1");
    }

    #[test]
    fn x_forwarded_for_follows_the_mode_and_limits_hops() {
        let given = [("x-forwarded-for", "198.51.100.1")];
        let parts = sent(&given, "http://shop.example/").expect("the request is forwarded");
        assert_eq!(parts.headers[FORWARDED_FOR], "198.51.100.1, 192.0.2.7");
        assert_eq!(parts.headers[header::HOST], "shop.example:8080");
        let long = ["10.0.0.1"; HOPS].join(", ");
        assert_eq!(sent(&[("x-forwarded-for", &long)], "/").unwrap_err(), ProxyError::TooManyHops);
        let way = |mode: ForwardedFor, tells_client_port| {
            let settings =
                HttpSettings { forwarded_for: mode.into(), tells_client_port, ..HttpSettings::default() };
            let parts = sent_by(&given, "/", &settings).expect("the request is forwarded");
            parts.headers.get(FORWARDED_FOR).map(|way| way.to_str().expect("the header is ASCII").to_owned())
        };
        assert_eq!(way(ForwardedFor::Append, true).as_deref(), Some("198.51.100.1, 192.0.2.7:5000"));
        assert_eq!(way(ForwardedFor::Preserve, false).as_deref(), Some("198.51.100.1"));
        assert_eq!(way(ForwardedFor::Remove, false), None);
    }

    #[test]
    fn an_upgrade_needs_both_connection_and_upgrade_headers() {
        let both = [("connection", "Upgrade"), ("upgrade", "websocket")];
        assert_eq!(sent(&both, "/").expect("the request is forwarded").headers[header::UPGRADE], "websocket");
        assert!(
            !sent(&both[1..], "/").expect("the request is forwarded").headers.contains_key(header::UPGRADE)
        );
    }

    #[test]
    fn the_host_header_includes_only_non_default_ports() {
        let host = |given: &str, keeps_host| {
            let settings = HttpSettings { keeps_host, ..HttpSettings::default() };
            sent_by(&[("host", given)], "/", &settings).expect("the request is forwarded").headers
                [header::HOST]
                .clone()
        };
        assert_eq!(host("shop", false), "shop:8080");
        assert_eq!(host("shop:8080", false), "shop:8080");
        assert_eq!(host("shop", true), "shop");
        let named = |port| {
            let mut headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_static("shop:8080"))]);
            set_host_port(&mut headers, port);
            headers[header::HOST].clone()
        };
        assert_eq!(named(443), "shop");
    }

    #[test]
    fn invalid_header_names_are_dropped_when_configured() {
        let given = [("x_user", "1"), ("x-user", "2")];
        let settings = HttpSettings { drops_invalid_headers: true, ..HttpSettings::default() };
        let count = |settings: &HttpSettings| {
            sent_by(&given, "/", settings).expect("the request is forwarded").headers.len()
        };
        assert_eq!((count(&HttpSettings::default()), count(&settings)), (6, 5));
    }

    #[test]
    fn a_trace_id_is_added_and_an_existing_root_is_preserved() {
        let traced = |given: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            headers.extend(given.map(|text| (TRACE, HeaderValue::from_static(text))));
            trace(&mut headers, &Clock::system(), &Entropy::seeded(1));
            headers[TRACE].to_str().expect("the header is ASCII").to_owned()
        };
        let own = traced(None);
        assert!(own.starts_with("Root=1-") && own.len() == "Root=1-".len() + 8 + 1 + 24, "{own}");
        let again = traced(Some("Self=1-x;Root=1-a-b"));
        assert!(again.matches("Self=").count() == 1 && !again.contains("1-x"), "{again}");
        let through = traced(Some("Root=1-a-b;Sampled=1"));
        assert!(through.starts_with("Self=1-") && through.ends_with(";Root=1-a-b;Sampled=1"), "{through}");
    }
}
