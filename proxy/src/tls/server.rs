//! The TLS settings of a listener, and the handshake with a client.

use std::io;
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use rustls::crypto::ring::Ticketer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, NoServerSessionStorage, ResolvesServerCert};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, ServerConnection, SupportedProtocolVersion};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::warn;

use crate::limits::HANDSHAKE_TIMEOUT;
use crate::tls::certificates::Certificates;
use crate::tls::client::{ClientAuth, ClientCertificate};

/// The ALPN identifier of HTTP/2.
pub(crate) const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";
const HTTP10: &[u8] = b"http/1.0";

/// The TLS state of a listener. It is expensive to build and holds resumable sessions, so it is reused across routing
/// table updates.
#[derive(Debug)]
pub(crate) struct ListenerTls {
    settings: (wire::Tls, Vec<wire::Certificate>),
    is_http: bool,
    config: Arc<ServerConfig>,
    certificates: Arc<Certificates>,
    trust_store: Option<wire::Certificate>,
    /// `None` if clients are not asked for a certificate.
    pub(crate) client_auth: Option<Arc<ClientAuth>>,
}

// === impl ListenerTls ===

impl ListenerTls {
    /// Completes the handshake. Also returns the ARN of the certificate that was served.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<(TlsStream<TcpStream>, &str)> {
        let handshake = async {
            let started = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
            let arn = self.certificates.for_client(&started.client_hello()).arn.as_str();
            Ok((started.into_stream(Arc::clone(&self.config)).await?, arn))
        };
        timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake)).await?
    }

    /// Returns the certificate that a client sent in a completed handshake.
    pub(crate) fn client_certificate(&self, connection: &ServerConnection) -> Option<Arc<ClientCertificate>> {
        let chain = connection.peer_certificates().filter(|chain| !chain.is_empty())?;
        Some(Arc::new(ClientCertificate::new(self.client_auth.as_ref()?, chain)))
    }

    /// Builds the TLS state from a listener's settings, or reuses `before` if they are unchanged. Returns `None` if no
    /// certificate or TLS version is usable.
    pub(crate) fn new(
        told: &wire::Tls,
        all: &[wire::Certificate],
        is_http: bool,
        before: Option<&Arc<Self>>,
    ) -> Option<Arc<Self>> {
        let named = told.certificates.iter().filter_map(|arn| all.iter().find(|one| one.arn == *arn));
        let certificates: Vec<wire::Certificate> = named.cloned().collect();
        let trust_store =
            told.mutual.as_ref().and_then(|it| all.iter().find(|one| one.arn == it.trust_store));
        let is_same = |before: &&Arc<Self>| {
            before.is_http == is_http
                && before.settings.0 == *told
                && before.settings.1 == certificates
                && before.trust_store.as_ref() == trust_store
        };
        if let Some(same) = before.filter(is_same) {
            return Some(Arc::clone(same));
        }
        let resolver = Arc::new(Certificates::new(&certificates)?);
        let versions: [(&'static SupportedProtocolVersion, bool); 2] =
            [(&TLS13, told.has_tls13), (&TLS12, told.has_tls12)];
        let versions: Vec<_> = versions.into_iter().filter(|(_, has)| *has).map(|(one, _)| one).collect();
        let builder = ServerConfig::builder_with_provider(Arc::new(berth_process::crypto::provider()));
        let builder = builder.with_protocol_versions(&versions);
        let builder = builder
            .inspect_err(|error| warn!(%error, "the listener's policy enables no supported TLS version"))
            .ok()?;
        let client_auth =
            told.mutual.as_ref().map(|settings| Arc::new(ClientAuth::new(settings, trust_store)));
        let builder = match &client_auth {
            Some(auth) => builder.with_client_cert_verifier(Arc::clone(auth) as Arc<dyn ClientCertVerifier>),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::clone(&resolver) as Arc<dyn ResolvesServerCert>);
        // Only HTTP listeners offer HTTP in ALPN. On other listeners, the offer would reject every client whose
        // protocol is not in the list.
        if is_http {
            let spoken = [HTTP2, HTTP1, HTTP10].into_iter().skip(usize::from(!told.has_http2));
            config.alpn_protocols = spoken.map(<[u8]>::to_vec).collect();
        } else {
            config.alpn_protocols = told.alpn.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        }
        if client_auth.is_some() {
            // A resumed session would skip the check of the certificate, which may have expired since.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        } else if let Ok(ticketer) = Ticketer::new() {
            config.ticketer = ticketer;
        }
        Some(Arc::new(Self {
            settings: (told.clone(), certificates),
            is_http,
            config: Arc::new(config),
            certificates: resolver,
            trust_store: trust_store.cloned(),
            client_auth,
        }))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rcgen::CertificateParams;

    use super::*;

    /// Creates a self-signed certificate for these host names.
    pub(crate) fn made(arn: &str, names: &[&str]) -> wire::Certificate {
        let key = berth_process::crypto::generate_key().expect("the key is generated");
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let certificate = CertificateParams::new(names.clone()).and_then(|params| params.self_signed(&key));
        wire::Certificate {
            arn: arn.to_owned(),
            chain_pem: certificate.expect("the certificate is signed").pem(),
            private_key_pem: key.serialize_pem(),
            names,
        }
    }

    #[test]
    fn tls_state_is_reused_while_the_settings_are_unchanged() {
        let certificate = made("a", &["a.example"]);
        let reported = wire::Tls { certificates: vec!["a".into()], has_tls13: true, ..wire::Tls::default() };
        let first = ListenerTls::new(&reported, std::slice::from_ref(&certificate), true, None)
            .expect("the certificate is usable");
        let other = ListenerTls::new(&reported, std::slice::from_ref(&certificate), false, Some(&first));
        assert!(
            other.expect("the certificate is usable").config.alpn_protocols.is_empty(),
            "any protocol may be spoken"
        );
        let second = ListenerTls::new(&reported, &[certificate], true, Some(&first))
            .expect("the certificate is usable");
        assert!(Arc::ptr_eq(&first, &second));
        let other = ListenerTls::new(&reported, &[made("a", &["a.example"])], true, Some(&first))
            .expect("the certificate is usable");
        assert!(!Arc::ptr_eq(&first, &other));
        assert!(
            ListenerTls::new(&reported, &[], true, Some(&first)).is_none(),
            "nothing is said in the clear instead"
        );
    }
}
