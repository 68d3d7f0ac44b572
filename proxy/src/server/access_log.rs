//! Access log entries: one line for each request, with the fields and the order that tools for ELB's logs expect.
//!
//! Source: ELB user guide, "Access logs for your Application Load Balancer".

use std::borrow::Cow;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::header::{HeaderName, HeaderValue, LOCATION, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, Response, Version};
use rustls::{CipherSuite, ProtocolVersion, ServerConnection};
use tokio::time::Instant;

use crate::balancing::routes::Listener;
use crate::balancing::rule::{Action, Rule, host, without_port};
use crate::balancing::target::Target;
use crate::server::headers::{Origin, TRACE, is_grpc, upgrade};
use crate::traffic::Traffic;

mod connect;
pub(super) mod connection;

/// The placeholder for a field without a value.
const EMPTY_FIELD: &str = "-";

/// The access log fields that all requests of a connection share.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionInfo {
    id: u128,
    cipher: &'static str,
    protocol: &'static str,
    host: String,
    certificate: String,
}

/// The access log entry of one request. It is written to the log when dropped.
#[derive(Debug)]
pub(crate) struct Record {
    traffic: Traffic,
    balancer: Arc<str>,
    connection: Arc<ConnectionInfo>,
    began: (Instant, i64),
    client: SocketAddr,
    kind: &'static str,
    request: String,
    user_agent: String,
    trace: String,
    received: Arc<AtomicU64>,
    sent: u64,
    rule: Option<(u32, &'static str)>,
    redirect: String,
    target: Option<Arc<Target>>,
    target_status: Option<u16>,
    status: u16,
    /// When the request was forwarded, when the target responded, and when the proxy responded to the client.
    timings: [Option<Instant>; 3],
    /// Set for Service Connect, whose lines have another format.
    connect: Option<Box<connect::Request>>,
}

// === impl ConnectionInfo ===

impl ConnectionInfo {
    /// Captures the log fields of a connection. `tls` is the TLS session and the certificate's ARN, or `None` for
    /// plaintext.
    pub(crate) fn new(traffic: &Traffic, tls: Option<(&ServerConnection, &str)>) -> Self {
        let id = traffic.entropy().u128();
        let Some((connection, certificate)) = tls else { return Self { id, ..Self::default() } };
        let host = connection.server_name().unwrap_or_default().to_owned();
        Self {
            id,
            cipher: connection.negotiated_cipher_suite().map_or(EMPTY_FIELD, |suite| cipher(suite.suite())),
            protocol: match connection.protocol_version() {
                Some(ProtocolVersion::TLSv1_2) => "TLSv1.2",
                Some(ProtocolVersion::TLSv1_3) => "TLSv1.3",
                _ => EMPTY_FIELD,
            },
            certificate: certificate.to_owned(),
            host,
        }
    }

    /// Like [`Self::new`], but only if the listener has a use for the fields.
    pub(crate) fn if_needed(
        traffic: &Traffic,
        listener: &Listener,
        tls: Option<(&ServerConnection, &str)>,
    ) -> Option<Arc<Self>> {
        let is_logged = listener.access_log.is_some() || listener.connection_log().is_some();
        (is_logged || !listener.http.tls_headers.is_empty()).then(|| Arc::new(Self::new(traffic, tls)))
    }

    /// Adds the TLS version and the cipher suite to a request, under these names.
    pub(crate) fn add_tls_headers(&self, names: &[String], headers: &mut HeaderMap) {
        for (name, value) in names.iter().zip([self.protocol, self.cipher]) {
            if !value.is_empty()
                && let Ok(name) = name.parse::<HeaderName>()
            {
                headers.insert(name, HeaderValue::from_static(value));
            }
        }
    }
}

/// Returns OpenSSL's name for a cipher suite.
fn cipher(suite: CipherSuite) -> &'static str {
    match suite {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => "TLS_AES_128_GCM_SHA256",
        CipherSuite::TLS13_AES_256_GCM_SHA384 => "TLS_AES_256_GCM_SHA384",
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => "TLS_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 => "ECDHE-ECDSA-AES128-GCM-SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 => "ECDHE-ECDSA-AES256-GCM-SHA384",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 => "ECDHE-ECDSA-CHACHA20-POLY1305",
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => "ECDHE-RSA-AES128-GCM-SHA256",
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 => "ECDHE-RSA-AES256-GCM-SHA384",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => "ECDHE-RSA-CHACHA20-POLY1305",
        _ => EMPTY_FIELD,
    }
}

// === impl Record ===

impl Record {
    /// Starts the entry of a request, for the access log of `balancer`.
    pub(crate) fn begin(
        traffic: &Traffic,
        balancer: &Arc<str>,
        (origin, connection): (Origin, Arc<ConnectionInfo>),
        head: &Parts,
    ) -> Self {
        let host = String::from_utf8_lossy(without_port(host(head))).into_owned();
        let (scheme, path) = (origin.scheme(), head.uri.path_and_query().map_or("/", |path| path.as_str()));
        let request = format!("{} {scheme}://{host}:{}{path} {:?}", head.method, origin.port, head.version);
        let is_grpc = is_grpc(&head.headers);
        let kind = match (upgrade(&head.headers).is_some(), head.version == Version::HTTP_2) {
            (true, _) => {
                if origin.is_secure {
                    "wss"
                } else {
                    "ws"
                }
            }
            (false, true) => {
                if is_grpc {
                    "grpcs"
                } else {
                    "h2"
                }
            }
            (false, false) => scheme,
        };
        let received = request.len() + head_bytes(&head.headers);
        Self {
            balancer: Arc::clone(balancer),
            connection,
            began: (Instant::now(), traffic.clock().unix_ms()),
            client: origin.peer,
            kind,
            user_agent: text(&head.headers, &USER_AGENT).into_owned(),
            trace: String::new(),
            received: Arc::new(AtomicU64::new(u64::try_from(received).unwrap_or(0))),
            sent: 0,
            rule: None,
            redirect: String::new(),
            target: None,
            target_status: None,
            status: 0,
            timings: [None; 3],
            connect: None,
            request,
            traffic: traffic.clone(),
        }
    }

    /// Returns the shared counter of bytes received from the client.
    pub(crate) fn received(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.received)
    }

    /// Records the rule that matched the request, and the request's trace id.
    pub(crate) fn set_rule(&mut self, rule: &Rule, headers: &HeaderMap) {
        self.trace = text(headers, &TRACE).into_owned();
        let action = match rule.action {
            Action::Forward(_) if rule.login.is_some() => "authenticate,forward",
            Action::Redirect(_) if rule.login.is_some() => "authenticate,redirect",
            Action::FixedResponse(_) if rule.login.is_some() => "authenticate,fixed-response",
            Action::Forward(_) => "forward",
            Action::Redirect(_) => "redirect",
            Action::FixedResponse(_) => "fixed-response",
        };
        self.rule = Some((rule.priority, action));
    }

    /// Records that the login responded, so the rule's own action did not run.
    pub(crate) fn set_login_response(&mut self) {
        self.rule = self.rule.map(|(priority, _)| (priority, "authenticate"));
    }

    /// Records that the request is being forwarded to `target`.
    pub(crate) fn set_target(&mut self, target: &Arc<Target>) {
        self.target = Some(Arc::clone(target));
        self.timings[0] = Some(Instant::now());
    }

    /// Records the status of the target's response.
    pub(crate) fn set_target_status(&mut self, status: u16) {
        self.target_status = Some(status);
        self.timings[1] = Some(Instant::now());
    }

    /// Records the response to the client.
    pub(crate) fn set_response<B>(&mut self, response: &Response<B>) {
        self.status = response.status().as_u16();
        self.timings[2] = Some(Instant::now());
        if self.rule.is_some_and(|(_, action)| action.ends_with("redirect")) {
            self.redirect = text(response.headers(), &LOCATION).into_owned();
        }
        self.add_sent(head_bytes(response.headers()));
    }

    /// Adds to the number of bytes sent to the client.
    pub(crate) fn add_sent(&mut self, bytes: usize) {
        self.sent += u64::try_from(bytes).unwrap_or(0);
    }

    fn line(&self, now_ms: i64) -> String {
        let [forwarded, heard, answered] = self.timings;
        let seconds = |from: Option<Instant>, to: Option<Instant>| match from.zip(to) {
            Some((from, to)) => format!("{:.3}", to.duration_since(from).as_secs_f64()),
            None => "-1".to_owned(),
        };
        let status = self.target_status.map_or_else(|| EMPTY_FIELD.to_owned(), |status| status.to_string());
        let target = self.target.as_ref().map_or_else(|| EMPTY_FIELD.to_owned(), |it| it.address.to_string());
        let group = self.target.as_ref().map_or(EMPTY_FIELD, |target| &target.group);
        let (priority, action) = self.rule.map_or_else(
            || ("-1".to_owned(), EMPTY_FIELD),
            |(priority, action)| (priority.to_string(), action),
        );
        let balancer = self.balancer.split_once("loadbalancer/").map_or(&*self.balancer, |(_, name)| name);
        let visit = &self.connection;
        let mut line = format!("{} {} {balancer} {} {target}", self.kind, time(now_ms), self.client);
        let times =
            [seconds(Some(self.began.0), forwarded), seconds(forwarded, heard), seconds(heard, answered)];
        let received = self.received.load(Ordering::Relaxed);
        let own_status = if self.status == 0 { "460".to_owned() } else { self.status.to_string() };
        write!(line, " {} {own_status} {status} {received} {}", times.join(" "), self.sent)
            .expect("writing to a String cannot fail");
        for quoted in [&self.request, &self.user_agent] {
            line.push_str(&quote(quoted));
        }
        write!(line, " {} {} {group}", or_dash(visit.cipher), or_dash(visit.protocol))
            .expect("writing to a String cannot fail");
        for quoted in [&self.trace, &visit.host, &visit.certificate] {
            line.push_str(&quote(quoted));
        }
        write!(line, " {priority} {}", time(self.began.1)).expect("writing to a String cannot fail");
        for quoted in [action, &self.redirect, "", &target, &status, "", ""] {
            line.push_str(&quote(quoted));
        }
        write!(line, " TID_{:032x}", visit.id).expect("writing to a String cannot fail");
        line
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let now_ms = self.traffic.clock().unix_ms();
        let line = self.connect.as_ref().map_or_else(|| self.line(now_ms), |request| request.line(self));
        self.traffic.access_logs().write(&self.balancer, now_ms, line);
    }
}

fn or_dash(text: &str) -> &str {
    if text.is_empty() { EMPTY_FIELD } else { text }
}

/// Quotes a field, and escapes it so that a client cannot close the quotes or end the line.
fn quote(text: &str) -> String {
    let mut quoted = " \"".to_owned();
    for byte in or_dash(text).bytes() {
        match byte {
            b'"' | b'\\' | ..=0x1f | 0x7f.. => {
                write!(quoted, "\\x{byte:02X}").expect("writing to a String cannot fail");
            }
            plain => quoted.push(char::from(plain)),
        }
    }
    quoted.push('"');
    quoted
}

/// Formats a time with six fractional digits, as ELB's logs do.
fn time(unix_ms: i64) -> String {
    let second = prost_types::Timestamp { seconds: unix_ms.div_euclid(1_000), nanos: 0 }.to_string();
    format!("{}.{:03}000Z", second.trim_end_matches('Z'), unix_ms.rem_euclid(1_000))
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Cow<'a, str> {
    String::from_utf8_lossy(headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default())
}

/// Returns the size of the headers in bytes, excluding the request or status line.
fn head_bytes(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value): (_, &HeaderValue)| name.as_str().len() + value.len() + 4).sum()
}

#[cfg(test)]
mod tests {
    use berth_process::shutdown::Shutdown;
    use http::Request;

    use super::*;
    use crate::threads::Threads;
    use crate::transport::socket_store::Sockets;

    #[test]
    fn a_line_has_the_elb_fields_and_escapes_client_input() {
        let traffic = Traffic::new(Shutdown::new(), Threads::default(), Sockets::default());
        let agent = HeaderValue::from_bytes(b"x\" y\\\xc3\xa4").expect("the header value is valid");
        let request = Request::get("/a\"b").header("Host", "shop:80").header(USER_AGENT, agent);
        let head = request.body(()).expect("the request is valid").into_parts().0;
        let peer = "192.0.2.7:5000".parse().expect("the address is valid");
        let origin = Origin::new("10.0.0.1:8080".parse().expect("the address is valid"), peer, false);
        let arn = Arc::from("arn:aws:elasticloadbalancing:r:0:loadbalancer/app/shop/0123");
        let mut record = Record::begin(&traffic, &arn, (origin, Arc::default()), &head);
        record.set_response(&Response::builder().status(503).body(()).expect("the response is valid"));
        let line = record.line(1_700_000_000_001);
        let begins = "http 2023-11-14T22:13:20.001000Z app/shop/0123 192.0.2.7:5000 - -1 -1 -1 503 - ";
        assert!(line.starts_with(begins), "{line}");
        let said = r#" "GET http://shop:8080/a\x22b HTTP/1.1" "x\x22 y\x5C\xC3\xA4" - - - "-" "-" "-" -1 "#;
        assert!(line.contains(said), "{line}");
        assert!(line.contains(r#"Z "-" "-" "-" "-" "-" "-" "-" TID_"#), "{line}");
    }
}
