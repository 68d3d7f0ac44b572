//! Mutual TLS: asks clients for a certificate, and verifies it against a trust store.
//!
//! rustls verifies the chain. Revocation is checked here, because rustls reads only the first list of each CA, and a
//! trust store may have several. The lists come from the trust store's owner, like the CAs, so they need no signature.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_proto::traffic::v1 as wire;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::identity;

/// A listener's mutual TLS settings.
#[derive(Debug)]
pub(crate) struct ClientAuth {
    settings: wire::MutualTls,
    /// `None` in the mode `passthrough`, and if the trust store is unusable.
    store: Option<TrustStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The certificate chain of a connection, leaf first. The client has proved that it has the leaf's key.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    chain: Vec<CertificateDer<'static>>,
    /// The settings that the chain was last checked against, and its headers if it passed.
    checked: Mutex<(Arc<ClientAuth>, Option<Headers>)>,
}

type Headers = Vec<(HeaderName, HeaderValue)>;

#[derive(Debug)]
struct TrustStore {
    verifier: Arc<dyn ClientCertVerifier>,
    revoked: Revoked,
}

/// The revoked serial numbers, by the encoded name of their issuer.
type Revoked = BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>;

// === impl ClientAuth ===

impl ClientAuth {
    /// `store` is the routing table's entry for the trust store. If it is missing or unusable, no client is accepted.
    pub(crate) fn new(settings: &wire::MutualTls, store: Option<&wire::Certificate>) -> Self {
        let store = store.and_then(|store| TrustStore::parse(store.chain_pem.as_bytes()));
        if store.is_none() && !settings.trust_store.is_empty() {
            tracing::warn!(
                trust_store = settings.trust_store,
                "the trust store has no usable CA; rejecting all clients"
            );
        }
        Self {
            settings: settings.clone(),
            store,
            algorithms: berth_process::crypto::provider().signature_verification_algorithms,
        }
    }

    /// Returns whether the mode is `verify`.
    pub(crate) fn verifies(&self) -> bool {
        !self.settings.trust_store.is_empty()
    }

    fn headers(&self, chain: &[CertificateDer<'_>]) -> Option<Headers> {
        let all = if self.verifies() { identity::verified(chain.first()?)? } else { identity::passed(chain) };
        let header = |(name, value): (&str, String)| {
            let name = self.settings.header_names.get(name).map_or(name, String::as_str);
            Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?))
        };
        all.into_iter().map(header).collect()
    }
}

impl ClientCertVerifier for ClientAuth {
    fn client_auth_mandatory(&self) -> bool {
        self.verifies()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match &self.store {
            Some(store) if self.settings.advertises_names => store.verifier.root_hint_subjects(),
            _ => &[],
        }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        mut now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.verifies() {
            return Ok(ClientCertVerified::assertion());
        }
        let store = self.store.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        if self.settings.ignores_expiry {
            // Verifying as of the leaf's last valid second keeps every other check.
            let end = u64::try_from(parse(leaf)?.validity().not_after.timestamp()).unwrap_or(0);
            now = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs().min(end)));
        }
        let verified = store.verifier.verify_client_cert(leaf, intermediates, now)?;
        for der in std::iter::once(leaf).chain(intermediates) {
            if is_revoked(&store.revoked, &parse(der)?) {
                return Err(CertificateError::Revoked.into());
            }
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

// === impl ClientCertificate ===

impl ClientCertificate {
    /// Keeps a chain that has passed a handshake with `auth`.
    pub(super) fn new(auth: &Arc<ClientAuth>, chain: &[CertificateDer<'static>]) -> Self {
        Self { chain: chain.to_vec(), checked: Mutex::new((Arc::clone(auth), auth.headers(chain))) }
    }

    /// Adds the certificate's headers to a request, unless the listener's current settings reject the certificate.
    /// Returns whether they accept it. The chain is verified again only after the settings have changed.
    pub(crate) fn add_headers(&self, auth: &Arc<ClientAuth>, request: &mut HeaderMap) -> bool {
        let mut checked = self.checked.lock();
        if !Arc::ptr_eq(&checked.0, auth) {
            let verified = self
                .chain
                .split_first()
                .and_then(|(leaf, rest)| auth.verify_client_cert(leaf, rest, UnixTime::now()).ok());
            *checked = (Arc::clone(auth), verified.and_then(|_| auth.headers(&self.chain)));
        }
        request.extend(checked.1.iter().flatten().cloned());
        checked.1.is_some()
    }
}

// === impl TrustStore ===

impl TrustStore {
    fn parse(pem: &[u8]) -> Option<Self> {
        let mut revoked = Revoked::new();
        for der in CertificateRevocationListDer::pem_slice_iter(pem) {
            let der = der.ok()?;
            let (_, list) = parse_x509_crl(&der).ok()?;
            let serials = list.iter_revoked_certificates().map(|entry| entry.serial().to_bytes_be());
            revoked.entry(list.issuer().as_raw().to_vec()).or_default().extend(serials);
        }
        let mut roots = RootCertStore::empty();
        for der in CertificateDer::pem_slice_iter(pem) {
            let der = der.ok()?;
            // A client need not send an intermediate CA that is in the bundle, so its revocation is checked here.
            if !is_revoked(&revoked, &parse(&der).ok()?) {
                roots.add(der).ok()?;
            }
        }
        let builder = WebPkiClientVerifier::builder_with_provider(
            Arc::new(roots),
            Arc::new(berth_process::crypto::provider()),
        );
        Some(Self { verifier: builder.build().ok()?, revoked })
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    parse_x509_certificate(der).map(|(_, certificate)| certificate).map_err(|_| CertificateError::BadEncoding)
}

fn is_revoked(revoked: &Revoked, certificate: &X509Certificate<'_>) -> bool {
    revoked
        .get(certificate.issuer().as_raw())
        .is_some_and(|all| all.contains(&certificate.serial.to_bytes_be()))
}
