//! A server's certificate, which can be replaced while the server runs. Open connections are not affected.

use std::sync::Arc;

use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::{ALPN_H2, ALPN_HTTP1, Certificate, Error, parse, provider};
use crate::net::Protocol;
use crate::signing_key;

const CERTIFICATE: &str = "the server's certificate";
const KEY: &str = "the server's key";

/// A server certificate that can be replaced at run time. Clones share the certificate.
#[derive(Clone, Debug)]
pub struct ServerCertificate(Arc<RwLock<Arc<CertifiedKey>>>);

// === impl ServerCertificate ===

impl ServerCertificate {
    /// Loads a certificate and its key. Fails if the key is not supported or belongs to another certificate.
    pub fn new(certificate: &Certificate) -> Result<Self, Error> {
        Ok(Self(Arc::new(RwLock::new(certified_key(certificate)?))))
    }

    /// Serves `certificate` to new connections. On error, the previous certificate stays in use.
    pub fn replace(&self, certificate: &Certificate) -> Result<(), Error> {
        *self.0.write() = certified_key(certificate)?;
        Ok(())
    }

    pub(crate) fn config(self, protocol: Protocol) -> Result<ServerConfig, Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .map_err(|source| Error::Rejected { what: CERTIFICATE, source })?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(self));
        let alpn = match protocol {
            Protocol::Http2 => ALPN_H2,
            Protocol::Http1 => ALPN_HTTP1,
        };
        config.alpn_protocols = vec![alpn.to_vec()];
        Ok(config)
    }
}

impl ResolvesServerCert for ServerCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.read()))
    }
}

fn certified_key(certificate: &Certificate) -> Result<Arc<CertifiedKey>, Error> {
    let chain = parse(CERTIFICATE, &certificate.certificate_pem)?;
    let key = PrivateKeyDer::from_pem_slice(certificate.key_pem.as_bytes())
        .map_err(|source| Error::Pem { what: KEY, source })?;
    let certified = signing_key::certified_key(chain, &key);
    certified.map(Arc::new).map_err(|source| Error::Rejected { what: CERTIFICATE, source })
}
