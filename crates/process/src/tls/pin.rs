//! CA pins: a joining host knows only the SHA-256 of the CA certificate, and finds the certificate in the server's chain.

use std::fmt;
use std::str::FromStr;

use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::{Error, parse, provider};

const PREFIX: &str = "sha256:";

/// The SHA-256 of a CA certificate, written as `sha256:` and 64 hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin(String);

// === impl Pin ===

impl Pin {
    /// Returns the SHA-256 fingerprint of the first certificate in `ca_pem`.
    pub fn of(ca_pem: &str) -> Result<Self, Error> {
        Ok(Self::of_der(&parse("the CA certificate", ca_pem)?[0]))
    }

    fn of_der(certificate: &[u8]) -> Self {
        Self(hex::encode(digest(&SHA256, certificate)))
    }
}

impl FromStr for Pin {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_digest =
            |digits: &&str| digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let digits = text.strip_prefix(PREFIX).filter(is_digest);
        Ok(Self(digits.ok_or("expected sha256: and 64 hexadecimal digits")?.to_ascii_lowercase()))
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.0)
    }
}

impl ServerCertVerifier for Pin {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let ca = chain.iter().find(|certificate| Self::of_der(certificate) == *self);
        let ca = ca.ok_or_else(|| rustls::Error::General("the server's CA does not match the pin".into()))?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone())?;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, chain, now, algorithms().all)?;
        verify_server_name(&certificate, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_is_parsed_as_it_is_printed() {
        let pin = Pin::of_der(b"certificate");
        assert_eq!(pin.to_string().parse(), Ok(pin.clone()));
        assert_eq!(format!("sha256:{}", pin.0.to_uppercase()).parse(), Ok(pin.clone()));
        for text in ["", "sha256:", &pin.0, &format!("{pin}0"), &format!("sha256:{}", "é".repeat(32))] {
            assert!(text.parse::<Pin>().is_err(), "{text}");
        }
    }
}
