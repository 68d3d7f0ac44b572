//! Selects which of a listener's certificates is served to a client.
//!
//! The candidates are the certificates that match the requested name and that the client supports. They are ranked by
//! these preferences, in order: currently valid, an exact name over a wildcard, ECDSA over RSA, the longer key, and the
//! later expiry. If there is no candidate, the client gets the default certificate.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use berth_process::clock::Clock;
use berth_process::signing_key::certified_key;
use berth_proto::traffic::v1 as wire;
use rustls::SignatureAlgorithm;
use rustls::crypto::ring::DEFAULT_CIPHER_SUITES;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use tracing::warn;

/// The certificates of a TLS listener, indexed by host name.
#[derive(Debug)]
pub(crate) struct Certificates {
    default: Arc<Certificate>,
    /// Keyed by lower-case host name. The key of `*.shop.example` is `.shop.example`.
    by_host: BTreeMap<String, Vec<Arc<Certificate>>>,
}

#[derive(Debug)]
pub(crate) struct Certificate {
    pub(crate) arn: String,
    certified: Arc<CertifiedKey>,
    key_bits: usize,
    /// The validity period, in Unix seconds.
    validity: RangeInclusive<i64>,
}

// === impl Certificates ===

impl Certificates {
    /// Indexes the certificates, with the first usable one as the default. Returns `None` if none is usable.
    pub(crate) fn new(all: &[wire::Certificate]) -> Option<Self> {
        let (mut default, mut by_host) = (None, BTreeMap::<_, Vec<_>>::new());
        // A certificate has no chain while its first order is pending.
        for one in all.iter().filter(|one| !one.chain_pem.trim().is_empty()) {
            let Some(certificate) = Certificate::parse(one).map(Arc::new) else {
                warn!(certificate = one.arn, "cannot load a certificate");
                continue;
            };
            for name in &one.names {
                let name = name.strip_prefix('*').unwrap_or(name).to_lowercase();
                by_host.entry(name).or_default().push(Arc::clone(&certificate));
            }
            default.get_or_insert(certificate);
        }
        Some(Self { default: default?, by_host })
    }

    pub(crate) fn for_client(&self, hello: &ClientHello<'_>) -> &Certificate {
        let is_supported = |key: &dyn SigningKey| {
            let mut suites =
                DEFAULT_CIPHER_SUITES.iter().filter(|suite| hello.cipher_suites().contains(&suite.suite()));
            suites.any(|suite| suite.usable_for_signature_algorithm(key.algorithm()))
                && key.choose_scheme(hello.signature_schemes()).is_some()
        };
        self.choose(hello.server_name().unwrap_or_default(), Clock::system().unix_ms() / 1_000, is_supported)
    }

    fn choose(&self, host: &str, now: i64, is_supported: impl Fn(&dyn SigningKey) -> bool) -> &Certificate {
        let host = host.trim_end_matches('.').to_lowercase();
        let named = |name: &str, is_exact| {
            self.by_host.get(name).into_iter().flatten().map(move |one| (one, is_exact))
        };
        let candidates = named(&host, true).chain(named(host.find('.').map_or("", |at| &host[at..]), false));
        let best =
            candidates.filter(|(one, _)| is_supported(&*one.certified.key)).max_by_key(|(one, is_exact)| {
                let is_ecdsa = one.certified.key.algorithm() == SignatureAlgorithm::ECDSA;
                (one.validity.contains(&now), *is_exact, is_ecdsa, one.key_bits, *one.validity.end())
            });
        best.map_or(&self.default, |(one, _)| one).as_ref()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.for_client(&hello).certified))
    }
}

// === impl Certificate ===

impl Certificate {
    fn parse(given: &wire::Certificate) -> Option<Self> {
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(given.chain_pem.as_bytes()).collect::<Result<_, _>>().ok()?;
        let key = PrivateKeyDer::from_pem_slice(given.private_key_pem.as_bytes()).ok()?;
        let (_, leaf) = x509_parser::parse_x509_certificate(chain.first()?).ok()?;
        Some(Self {
            arn: given.arn.clone(),
            key_bits: leaf.public_key().parsed().map_or(0, |key| key.key_size()),
            validity: leaf.validity().not_before.timestamp()..=leaf.validity().not_after.timestamp(),
            certified: Arc::new(certified_key(chain.clone(), &key).ok()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, date_time_ymd};

    use super::*;

    fn made((arn, name, from, until): (&str, &str, i32, i32)) -> wire::Certificate {
        let (key, names) = (berth_process::crypto::generate_key().unwrap(), vec![name.to_owned()]);
        let mut params = CertificateParams::new(names.clone()).unwrap();
        (params.not_before, params.not_after) = (date_time_ymd(from, 1, 1), date_time_ymd(until, 1, 1));
        let chain_pem = params.self_signed(&key).unwrap().pem();
        wire::Certificate { arn: arn.into(), chain_pem, private_key_pem: key.serialize_pem(), names }
    }

    #[test]
    fn a_client_gets_the_best_valid_certificate_for_its_name() {
        let all = [
            ("default", "one.example", 2000, 2040),
            ("wildcard", "*.Shop.example", 2000, 2030),
            ("old", "a.shop.example", 2000, 2010),
            ("new", "a.shop.example", 2008, 2020),
        ];
        let certificates = Certificates::new(&all.map(made)).unwrap();
        let rows = [
            ("a.shop.example", 2005, "old"),
            ("a.shop.example", 2009, "new"),
            ("a.shop.example", 2015, "new"),
            ("a.shop.example", 2025, "wildcard"),
            ("B.Shop.Example", 2005, "wildcard"),
            ("x.y.shop.example", 2005, "default"),
            ("shop.example", 2005, "default"),
            ("", 2005, "default"),
        ];
        for (host, year, expected) in rows {
            let now = date_time_ymd(year, 1, 1).unix_timestamp();
            assert_eq!(certificates.choose(host, now, |_| true).arn, expected, "{host} in {year}");
        }
    }
}
