//! TLS connections to targets. As in ELB, a target's certificate is not verified: its address identifies it.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};

use berth_proto::traffic::v1::Protocol;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::limits::HANDSHAKE_TIMEOUT;
use crate::tls::server::HTTP2;
use crate::tls::tunnel::Tunnel;
use crate::transport::protocol::is_http2;

/// How the proxy connects to a target.
#[derive(Clone, Debug)]
pub(crate) enum TargetTransport {
    /// The proxy connects to the target directly, in plaintext.
    Plain,
    /// The proxy connects to the target directly, over TLS.
    Tls,
    /// The target is reached through an mTLS tunnel to the proxy on its host.
    Tunnel(Tunnel, Ipv4Addr),
}

/// A verifier that accepts any server certificate.
#[derive(Debug)]
struct AcceptAnyCertificate(Vec<SignatureScheme>);

/// The TLS client configurations: the first for HTTP/2 targets, the second for all other targets.
static CONFIGS: LazyLock<[Arc<ClientConfig>; 2]> = LazyLock::new(|| [config(&[HTTP2]), config(&[])]);

fn config(spoken: &[&[u8]]) -> Arc<ClientConfig> {
    let provider = berth_process::crypto::provider();
    let mut anybody = AcceptAnyCertificate(provider.signature_verification_algorithms.supported_schemes());
    anybody.0.push(SignatureScheme::ECDSA_NISTP521_SHA512);
    let builder =
        ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions();
    let builder = builder.expect("the provider supports the default TLS versions").dangerous();
    let mut config = builder.with_custom_certificate_verifier(Arc::new(anybody)).with_no_client_auth();
    config.alpn_protocols = spoken.iter().map(|one| one.to_vec()).collect();
    Arc::new(config)
}

/// Performs the TLS handshake on a connection to a target.
pub(crate) async fn connect_tls<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    address: SocketAddr,
    protocol: Protocol,
) -> io::Result<TlsStream<S>> {
    let name = ServerName::IpAddress(address.ip().into());
    let [http2, others] = &*CONFIGS;
    let config = if is_http2(protocol) { http2 } else { others };
    timeout(HANDSHAKE_TIMEOUT, TlsConnector::from(Arc::clone(config)).connect(name, stream)).await?
}

// === impl TargetTransport ===

impl TargetTransport {
    /// Returns the host whose proxy tunnels to the target, or `None` for a direct connection.
    pub(crate) fn host(&self) -> Option<Ipv4Addr> {
        match self {
            Self::Tunnel(_, host) => Some(*host),
            Self::Plain | Self::Tls => None,
        }
    }
}

// === impl AcceptAnyCertificate ===

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
