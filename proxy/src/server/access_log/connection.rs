//! Log lines about whole connections. Source: ELB user guides, "Connection logs for your Application Load Balancer" and
//! "Access logs for your Network Load Balancer".

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustls::{CertificateError, Error, ServerConnection};
use tokio::time::Instant;

use super::{ConnectionInfo, EMPTY_FIELD, or_dash, quote, time};
use crate::balancing::routes::Listener;
use crate::server::headers::Origin;
use crate::tls::identity;
use crate::traffic::Traffic;

/// How a connection to an HTTP listener began.
pub(crate) enum Handshake<'a> {
    Plaintext,
    Completed(&'a ServerConnection, Duration),
    Failed(&'a io::Error),
}

/// The access log entry of a connection to a TLS listener.
pub(crate) struct TlsRecord {
    info: ConnectionInfo,
    alpn: String,
    began: Instant,
    handshake: Duration,
}

// === impl ConnectionInfo ===

impl ConnectionInfo {
    /// Writes the connection's line, if the listener has a connection log.
    pub(crate) fn log(
        &self,
        traffic: &Traffic,
        listener: &Listener,
        origin: Origin,
        handshake: Handshake<'_>,
    ) {
        let Some(source) = listener.connection_log() else { return };
        let (leaf, seconds, status) = match handshake {
            Handshake::Plaintext => (None, String::new(), EMPTY_FIELD),
            Handshake::Completed(tls, took) => (
                tls.peer_certificates().and_then(<[_]>::first),
                format!("{:.3}", took.as_secs_f64()),
                "Success",
            ),
            Handshake::Failed(error) => (None, String::new(), failure(error)),
        };
        let fields = leaf.and_then(|leaf| identity::verified(leaf)).unwrap_or_default();
        let field = |end: &str| {
            fields
                .iter()
                .find(|(name, _)| name.ends_with(end))
                .map_or(EMPTY_FIELD, |(_, value)| value.as_str())
        };
        let now_ms = traffic.clock().unix_ms();
        let ends = format!("{} {} {}", origin.peer.ip(), origin.peer.port(), origin.port);
        let tls = [self.protocol, self.cipher, &seconds].map(or_dash).join(" ");
        let client = format!("{} {} {}", quote(field("subject")), field("validity"), field("serial-number"));
        traffic.access_logs().write(
            source,
            now_ms,
            format!("{} {ends} {tls}{client} {status} TID_{:032x}", time(now_ms), self.id),
        );
    }
}

fn failure(error: &io::Error) -> &'static str {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
        Some(Error::InvalidCertificate(cause)) => match cause {
            CertificateError::UnknownIssuer => "Failed:ClientCertUntrusted",
            CertificateError::Revoked => "Failed:ClientCertCrlHit",
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => "Failed:ClientCertExpired",
            _ => "Failed:ClientCertInvalid",
        },
        _ => "Failed:UnmappedConnectionError",
    }
}

// === impl TlsRecord ===

impl TlsRecord {
    /// Starts the entry after the handshake of a connection that was accepted at `began`.
    pub(crate) fn new(traffic: &Traffic, tls: (&ServerConnection, &str), began: Instant) -> Self {
        let alpn = String::from_utf8_lossy(tls.0.alpn_protocol().unwrap_or_default()).into_owned();
        Self { info: ConnectionInfo::new(traffic, Some(tls)), alpn, began, handshake: began.elapsed() }
    }

    pub(crate) fn write(
        &self,
        traffic: &Traffic,
        arn: &str,
        (at, peer): (SocketAddr, SocketAddr),
        [received, sent]: [u64; 2],
    ) {
        let (now_ms, lasted_ms) = (traffic.clock().unix_ms(), self.began.elapsed().as_millis());
        let (end, start) = (time(now_ms), time(now_ms - i64::try_from(lasted_ms).unwrap_or(0)));
        let balancer = arn.split_once("loadbalancer/").map_or(arn, |(_, name)| name);
        let ConnectionInfo { cipher, protocol, host, certificate, .. } = &self.info;
        let (protocol, handshake_ms) = (protocol.to_lowercase().replace('.', ""), self.handshake.as_millis());
        let (host, alpn) = (or_dash(host), or_dash(&self.alpn));
        let line = format!(
            "tls 2.0 {end:.19} {balancer} - {peer} {at} {lasted_ms} {handshake_ms} {received} {sent} - {certificate} - \
             {cipher} {protocol} - {host} {alpn} - - {start:.19}"
        );
        traffic.access_logs().write(arn, now_ms, line);
    }
}
