//! TLS: the installation's private CA, and the certificates that it issues.
//!
//! A server certificate contains [`SERVER_NAME`] in addition to the server's addresses, and Berth's own clients verify
//! only that name. A server can therefore be reached at any address, behind any NAT, and still prove that it belongs to
//! the installation.
//!
//! Certificates do not expire. The CA serves one installation, is trusted nowhere else, and is replaced by reissuing.
//! An expiry date would only cause an outage when it is reached, and lock out hosts whose clock is wrong.

use std::fmt;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, pem};
use rustls::{ClientConfig, RootCertStore};
use serde::{Deserialize, Serialize};

use crate::crypto::provider;

mod pin;
mod server;
mod trust;

pub use pin::Pin;
pub use server::ServerCertificate;
pub use trust::Trust;

/// The maximum number of cross-certificates in a chain. A client whose CA is up to this many rotations old can still
/// verify a controller. webpki follows at most six intermediates.
const CROSS_CERTIFICATES: usize = 4;

/// The DNS name that every controller certificate contains, and that Berth's clients verify.
pub const SERVER_NAME: &str = "berth";

/// The DNS name in every proxy certificate, by which proxies authenticate each other.
pub const PROXY_NAME: &str = "proxy.berth";

/// The ALPN id of HTTP/2, the only protocol used between controllers and agents.
pub(crate) const ALPN_H2: &[u8] = b"h2";

/// The ALPN id of HTTP/1.1, which clients of the AWS API use.
pub(crate) const ALPN_HTTP1: &[u8] = b"http/1.1";

/// The installation's private certificate authority.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateAuthority {
    /// The CA certificate, which clients trust.
    pub certificate_pem: String,
    /// The CA's private key. Secret.
    pub key_pem: String,
    /// The cross-certificates, newest first: this CA signed by its predecessor, the predecessor signed by the CA before
    /// it, and so on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cross_certificates: Vec<String>,
}

/// A server's certificate and its key.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The certificate, followed by its chain.
    pub certificate_pem: String,
    /// The certificate's private key. Secret.
    pub key_pem: String,
}

/// An error in creating or using a certificate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot generate the authority {common_name:?}")]
    Generate {
        common_name: String,
        #[source]
        source: rcgen::Error,
    },
    #[error("cannot issue a certificate for {}", names.join(", "))]
    Issue {
        names: Vec<String>,
        #[source]
        source: rcgen::Error,
    },
    /// A certificate or key is not valid PEM.
    #[error("{what} is not valid PEM")]
    Pem {
        /// A description of the certificate or key, for the error message.
        what: &'static str,
        #[source]
        source: pem::Error,
    },
    /// rustls rejected a certificate or key.
    #[error("cannot use {what}")]
    Rejected {
        /// A description of the certificate or key, for the error message.
        what: &'static str,
        #[source]
        source: rustls::Error,
    },
}

// === impl CertificateAuthority ===

impl CertificateAuthority {
    /// Generates a self-signed CA with a new key.
    pub fn generate(common_name: &str) -> Result<Self, Error> {
        Self::create(common_name, None)
    }

    /// Generates the next CA, cross-signed by this CA, so that clients that trust only this CA can verify the new CA's
    /// certificates.
    pub fn successor(&self, common_name: &str) -> Result<Self, Error> {
        Self::create(common_name, Some(self))
    }

    fn create(common_name: &str, predecessor: Option<&Self>) -> Result<Self, Error> {
        let failed = |source| Error::Generate { common_name: common_name.to_owned(), source };
        let key = crate::crypto::generate_key().map_err(failed)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(failed)?;
        let mut cross_certificates = Vec::new();
        if let Some(predecessor) = predecessor {
            // Remove the path length limit, because later CAs will be below this cross-certificate in a chain.
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.use_authority_key_identifier_extension = true;
            let issuer = predecessor.issuer().map_err(failed)?;
            cross_certificates.push(params.signed_by(&key, &issuer).map_err(failed)?.pem());
            cross_certificates.extend(predecessor.cross_certificates.iter().cloned());
            cross_certificates.truncate(CROSS_CERTIFICATES);
        }
        Ok(Self { certificate_pem: certificate.pem(), key_pem: key.serialize_pem(), cross_certificates })
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, rcgen::Error> {
        Issuer::from_ca_cert_pem(&self.certificate_pem, KeyPair::from_pem(&self.key_pem)?)
    }

    /// Issues a server certificate, with a new key, for [`SERVER_NAME`] and `names` (DNS names or IP addresses).
    pub fn issue(&self, names: &[String]) -> Result<Certificate, Error> {
        self.sign(names).map_err(|source| Error::Issue { names: names.to_vec(), source })
    }

    /// Issues a proxy certificate with a new key, valid for both server and client authentication. It contains only
    /// [`PROXY_NAME`], so that a proxy cannot pose as a controller.
    pub fn issue_for_proxy(&self) -> Result<Certificate, Error> {
        let names = vec![PROXY_NAME.to_owned()];
        let uses = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign_for(names.clone(), uses).map_err(|source| Error::Issue { names, source })
    }

    fn sign(&self, names: &[String]) -> Result<Certificate, rcgen::Error> {
        let mut all = vec![SERVER_NAME.to_owned()];
        all.extend(names.iter().filter(|name| *name != SERVER_NAME).cloned());
        self.sign_for(all, vec![ExtendedKeyUsagePurpose::ServerAuth])
    }

    fn sign_for(
        &self,
        names: Vec<String>,
        uses: Vec<ExtendedKeyUsagePurpose>,
    ) -> Result<Certificate, rcgen::Error> {
        let issuer = self.issuer()?;
        let key = crate::crypto::generate_key()?;
        let own = names.first().cloned().unwrap_or_default();
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, own);
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = uses;
        let certificate = params.signed_by(&key, &issuer)?;
        let certificate_pem = certificate.pem() + &self.cross_certificates.concat();
        Ok(Certificate { certificate_pem, key_pem: key.serialize_pem() })
    }
}

impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

// === impl Certificate ===

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").finish_non_exhaustive()
    }
}

/// Returns a TLS client configuration that accepts only servers with a certificate from the CA in `ca_pem`.
pub fn client_config(ca_pem: &str) -> Result<ClientConfig, Error> {
    const AUTHORITY: &str = "the cluster's authority";
    let rejected = |source| Error::Rejected { what: AUTHORITY, source };
    let mut roots = RootCertStore::empty();
    for certificate in parse(AUTHORITY, ca_pem)? {
        roots.add(certificate).map_err(rejected)?;
    }
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .map_err(rejected)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    Ok(config)
}

/// Returns a TLS client configuration for external servers. It trusts the system's CAs and those in `extra_pem`. The
/// caller sets the ALPN protocols.
pub(crate) fn web_config(extra_pem: Option<&str>) -> Result<ClientConfig, Error> {
    const EXTRA: &str = "an authority that is to be trusted";
    let rejected = |source| Error::Rejected { what: EXTRA, source };
    let mut roots = RootCertStore::empty();
    // Skip unparsable system CAs: there are hundreds, and one bad certificate must not disable the rest.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    for certificate in extra_pem.map(|pem| parse(EXTRA, pem)).transpose()?.unwrap_or_default() {
        roots.add(certificate).map_err(rejected)?;
    }
    let builder =
        ClientConfig::builder_with_provider(Arc::new(provider())).with_safe_default_protocol_versions();
    Ok(builder.map_err(rejected)?.with_root_certificates(roots).with_no_client_auth())
}

/// Parses PEM certificates. Returns an error if there are none.
fn parse(what: &'static str, text: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match parsed {
        Ok(certificates) if certificates.is_empty() => {
            Err(Error::Pem { what, source: pem::Error::NoItemsFound })
        }
        parsed => parsed.map_err(|source| Error::Pem { what, source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issues_for_names_and_addresses() {
        let authority = CertificateAuthority::generate("berth test").unwrap();
        let names = ["controller-1.example.org", "10.0.0.7", "fd00::7", "berth"].map(str::to_owned);
        let certificate = authority.issue(&names).unwrap();
        ServerCertificate::new(&certificate).unwrap();
        client_config(&authority.certificate_pem).unwrap();
    }

    #[test]
    fn the_error_quotes_an_invalid_certificate_name() {
        let authority = CertificateAuthority::generate("berth test").unwrap();
        let error = authority.issue(&["höst".to_owned()]).unwrap_err();
        assert_eq!(error.to_string(), "cannot issue a certificate for höst");
    }

    #[test]
    fn invalid_pem_is_rejected() {
        for text in ["", "hello", "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----"] {
            let error = client_config(text).unwrap_err();
            assert_eq!(error.to_string(), "the cluster's authority is not valid PEM", "{text:?}");
        }
    }

    #[test]
    fn debug_output_contains_no_private_key() {
        let authority = CertificateAuthority::generate("berth test").unwrap();
        let certificate = authority.issue(&[]).unwrap();
        assert!(!format!("{authority:?} {certificate:?}").contains("PRIVATE"));
    }
}
