//! Reads CA bundles and revocation lists from Berth's S3, and checks them with the parsers that proxies use.
//!
//! Errors never quote a file, which may be a private key that was uploaded by mistake.

use berth_types::core::error::{ApiError, ElbError};
use berth_types::elbv2::limits::{CA_BUNDLE_BYTES, CERTIFICATES_PER_TRUST_STORE, REVOCATION_BYTES};
use berth_types::elbv2::trust_store::PemFile;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use crate::api::error::Error;
use crate::api::handlers::Shared;

/// A kind of file in a trust store.
pub(super) struct Kind {
    max_bytes: usize,
    missing: ElbError,
    invalid: ElbError,
    /// Returns the number of entries in the file, or what is wrong with it.
    count: fn(&str) -> Result<usize, String>,
}

pub(super) const BUNDLE: Kind = Kind {
    max_bytes: CA_BUNDLE_BYTES,
    missing: ElbError::CaCertificatesBundleNotFound,
    invalid: ElbError::InvalidCaCertificatesBundle,
    count: count_authorities,
};

pub(super) const REVOCATION_LIST: Kind = Kind {
    max_bytes: REVOCATION_BYTES,
    missing: ElbError::RevocationContentNotFound,
    invalid: ElbError::InvalidRevocationContent,
    count: count_revoked,
};

// === impl Kind ===

impl Kind {
    /// Reads and checks an object. The operation's permissions include reading it.
    pub(super) async fn read(
        self,
        shared: &Shared,
        [bucket, key, version]: [&str; 3],
    ) -> Result<PemFile, Error> {
        if bucket.is_empty() || key.is_empty() {
            return Err(ApiError::invalid("An S3 bucket and an S3 key must be specified").into());
        }
        let error = |code: ElbError, why: &str| {
            ApiError::new(code.into(), format!("The object s3://{bucket}/{key} {why}"))
        };
        let installation = shared.installation().await?;
        let object = installation.s3().bucket(bucket).and_then(|bucket| bucket.object(key));
        let object = object.map_err(|_| error(self.missing, "does not exist in this installation's S3"))?;
        if !["", "null"].contains(&version) {
            return Err(error(self.missing, "has no such version: objects have no versions").into());
        }
        if object.size() > self.max_bytes as u64 {
            return Err(error(self.invalid, &format!("is larger than {} bytes", self.max_bytes)).into());
        }
        let bytes = Box::pin(shared.object_bytes((bucket, key), object, self.max_bytes)).await?;
        let text = String::from_utf8(bytes).map_err(|_| error(self.invalid, "is not in PEM format"))?;
        let entries = (self.count)(&text).map_err(|why| error(self.invalid, &why))?;
        Ok(PemFile { text: text.into(), entries: u32::try_from(entries).unwrap_or(u32::MAX) })
    }
}

/// Decodes a file whose PEM blocks must all have this label. A certificate inside a revocation list would otherwise
/// become trusted, because proxies receive the files as one text.
fn blocks<T: PemObject>(text: &str, label: &str) -> Result<Vec<T>, String> {
    let all: Option<Vec<T>> = T::pem_slice_iter(text.as_bytes()).map(Result::ok).collect();
    all.filter(|all| !all.is_empty() && all.len() == text.matches("-----BEGIN").count())
        .ok_or_else(|| format!("must contain PEM blocks of the type {label}, and no others"))
}

fn count_authorities(text: &str) -> Result<usize, String> {
    let all: Vec<CertificateDer<'static>> = blocks(text, "CERTIFICATE")?;
    if all.len() > CERTIFICATES_PER_TRUST_STORE {
        return Err(format!("has more than {CERTIFICATES_PER_TRUST_STORE} certificates"));
    }
    for (number, der) in (1..).zip(&all) {
        let is_ca = parse_x509_certificate(der).is_ok_and(|(_, certificate)| certificate.is_ca());
        if !is_ca || RootCertStore::empty().add(der.clone()).is_err() {
            return Err(format!("is not a CA bundle: certificate {number} is not X.509v3 with CA:TRUE"));
        }
    }
    Ok(all.len())
}

fn count_revoked(text: &str) -> Result<usize, String> {
    let all: Vec<CertificateRevocationListDer<'static>> = blocks(text, "X509 CRL")?;
    let counts = all.iter().map(|der| Some(parse_x509_crl(der).ok()?.1.iter_revoked_certificates().count()));
    counts.sum::<Option<usize>>().ok_or_else(|| "is not a valid certificate revocation list".to_owned())
}
