//! The CA certificates with which a client verifies controllers. They can be replaced while the client runs.

use std::sync::Arc;

use parking_lot::RwLock;
use rustls::ClientConfig;

use super::{ALPN_H2, Error, Pin, client_config, provider};

/// A replaceable set of trusted CA certificates. Clones share the set.
#[derive(Clone, Debug)]
pub struct Trust(Arc<RwLock<Arc<ClientConfig>>>);

// === impl Trust ===

impl Trust {
    /// Trusts the CA certificates in `ca_pem`.
    pub fn new(ca_pem: &str) -> Result<Self, Error> {
        client_config(ca_pem).map(Self::of)
    }

    /// Trusts the CA whose certificate matches `pin`. The server must include that certificate in its chain.
    pub fn pinned(pin: Pin) -> Result<Self, Error> {
        let mut config = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .map_err(|source| Error::Rejected { what: "the CA pin", source })?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(pin))
            .with_no_client_auth();
        config.alpn_protocols = vec![ALPN_H2.to_vec()];
        Ok(Self::of(config))
    }

    /// Replaces the trusted CAs with those in `ca_pem`. On error, nothing changes.
    pub fn replace(&self, ca_pem: &str) -> Result<(), Error> {
        *self.0.write() = Arc::new(client_config(ca_pem)?);
        Ok(())
    }

    /// Returns the TLS client configuration for a new connection, with the currently trusted CAs.
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0.read())
    }

    fn of(config: ClientConfig) -> Self {
        Self(Arc::new(RwLock::new(Arc::new(config))))
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConnection, ServerConnection};

    use super::super::{Certificate, CertificateAuthority, SERVER_NAME, ServerCertificate};
    use super::*;
    use crate::net::Protocol;

    /// Whether the client accepts the server's certificate.
    fn accepts(trust: &Trust, certificate: &Certificate) -> bool {
        let config = ServerCertificate::new(certificate).unwrap().config(Protocol::Http2).unwrap();
        let mut server = ServerConnection::new(Arc::new(config)).unwrap();
        let mut client = ClientConnection::new(trust.config(), SERVER_NAME.try_into().unwrap()).unwrap();
        let (mut hello, mut reply) = (Vec::new(), Vec::new());
        client.write_tls(&mut hello).unwrap();
        server.read_tls(&mut hello.as_slice()).unwrap();
        server.process_new_packets().unwrap();
        while server.wants_write() {
            server.write_tls(&mut reply).unwrap();
        }
        let mut reply = reply.as_slice();
        while !reply.is_empty() {
            client.read_tls(&mut reply).unwrap();
            if client.process_new_packets().is_err() {
                return false;
            }
        }
        !client.is_handshaking()
    }

    fn with_ca(mut certificate: Certificate, certificate_authority: &CertificateAuthority) -> Certificate {
        certificate.certificate_pem += &certificate_authority.certificate_pem;
        certificate
    }

    #[test]
    fn an_old_ca_verifies_its_successors_and_not_the_reverse() {
        let first = CertificateAuthority::generate("berth 0").unwrap();
        let mut newest = first.clone();
        for number in 1..=4 {
            newest = newest.successor(&format!("berth {number}")).unwrap();
        }
        let (old, new) = (first.issue(&[]).unwrap(), with_ca(newest.issue(&[]).unwrap(), &newest));
        let trust = Trust::new(&first.certificate_pem).unwrap();
        assert!(accepts(&trust, &old) && accepts(&trust, &new));
        trust.replace(&newest.certificate_pem).unwrap();
        assert!(!accepts(&trust, &old) && accepts(&trust, &new));
    }

    #[test]
    fn a_pin_accepts_only_controllers_of_its_ca() {
        let (ours, theirs) = (
            CertificateAuthority::generate("ours").unwrap(),
            CertificateAuthority::generate("ours").unwrap(),
        );
        let trust = Trust::pinned(Pin::of(&ours.certificate_pem).unwrap()).unwrap();
        assert!(accepts(&trust, &with_ca(ours.issue(&[]).unwrap(), &ours)));
        assert!(!accepts(&trust, &with_ca(theirs.issue(&[]).unwrap(), &theirs)));
        assert!(
            !accepts(&trust, &with_ca(theirs.issue(&[]).unwrap(), &ours)),
            "the CA certificate is public"
        );
        assert!(
            !accepts(&trust, &with_ca(ours.issue_for_proxy().unwrap(), &ours)),
            "a proxy is no controller"
        );
    }
}
