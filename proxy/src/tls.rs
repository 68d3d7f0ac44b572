//! TLS: which certificate a client gets, by the host that it names.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use rustls::crypto::ring::{Ticketer, default_provider};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use tracing::warn;

/// What clients that speak HTTP/2 ask for.
pub(crate) const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";
const HTTP10: &[u8] = b"http/1.0";

/// The TLS of a listener. It is costly to make, knows sessions, and stays the same over tables.
#[derive(Debug)]
pub(crate) struct Secure {
    told: (wire::Tls, Vec<wire::Certificate>),
    speaks_http: bool,
    pub(crate) config: Arc<ServerConfig>,
    certificates: Arc<Certificates>,
}

/// The certificates of a listener.
#[derive(Debug)]
struct Certificates {
    default: Named,
    /// By the hosts that they are for; `*.shop.example` by `.shop.example`.
    by_host: BTreeMap<String, Named>,
}

/// A certificate and its ARN.
type Named = (Arc<CertifiedKey>, Arc<str>);

// === impl Secure ===

impl Secure {
    /// The ARN of the certificate that a client gets who names this host.
    pub(crate) fn certificate(&self, host: &str) -> &str {
        &self.certificates.of(host).1
    }

    /// The TLS that a table tells of, which is the one of before if that says the same. Nothing where no certificate can be used.
    pub(crate) fn new(
        told: &wire::Tls,
        all: &[wire::Certificate],
        speaks_http: bool,
        before: Option<&Arc<Self>>,
    ) -> Option<Arc<Self>> {
        let named = told.certificates.iter().filter_map(|arn| all.iter().find(|one| one.arn == *arn));
        let certificates: Vec<wire::Certificate> = named.cloned().collect();
        let is_same = |before: &&Arc<Self>| {
            before.speaks_http == speaks_http && before.told.0 == *told && before.told.1 == certificates
        };
        if let Some(same) = before.filter(is_same) {
            return Some(Arc::clone(same));
        }
        let resolver = Arc::new(Certificates::new(&certificates)?);
        let versions: [(&'static SupportedProtocolVersion, bool); 2] =
            [(&TLS13, told.has_tls13), (&TLS12, told.has_tls12)];
        let versions: Vec<_> = versions.into_iter().filter(|(_, has)| *has).map(|(one, _)| one).collect();
        let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()));
        let builder = builder.with_protocol_versions(&versions);
        let builder = builder.inspect_err(|error| warn!(%error, "no version of TLS is left")).ok()?;
        let mut config = builder
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&resolver) as Arc<dyn ResolvesServerCert>);
        // Whoever speaks something else names that, and would be refused where there is a choice without it.
        if speaks_http {
            let spoken = [HTTP2, HTTP1, HTTP10].into_iter().skip(usize::from(!told.has_http2));
            config.alpn_protocols = spoken.map(<[u8]>::to_vec).collect();
        }
        if let Ok(ticketer) = Ticketer::new() {
            config.ticketer = ticketer;
        }
        Some(Arc::new(Self {
            told: (told.clone(), certificates),
            speaks_http,
            config: Arc::new(config),
            certificates: resolver,
        }))
    }
}

// === impl Certificates ===

impl Certificates {
    fn new(all: &[wire::Certificate]) -> Option<Self> {
        let (mut default, mut by_host) = (None, BTreeMap::new());
        for one in all {
            let Some(key) = certified(one) else {
                warn!(certificate = one.arn, "a certificate cannot be used");
                continue;
            };
            let named: Named = (key, Arc::from(one.arn.as_str()));
            for name in &one.names {
                let name = name.strip_prefix('*').unwrap_or(name).to_owned();
                by_host.entry(name).or_insert_with(|| named.clone());
            }
            default.get_or_insert(named);
        }
        Some(Self { default: default?, by_host })
    }

    /// The one for a host, else one for all hosts beside it, else the default.
    fn of(&self, host: &str) -> &Named {
        let host = host.to_lowercase();
        let beside = || self.by_host.get(&host[host.find('.')?..]);
        self.by_host.get(&host).or_else(beside).unwrap_or(&self.default)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&hello.server_name().map_or(&self.default, |host| self.of(host)).0))
    }
}

fn certified(one: &wire::Certificate) -> Option<Arc<CertifiedKey>> {
    let chain = CertificateDer::pem_slice_iter(one.chain_pem.as_bytes()).collect::<Result<_, _>>().ok()?;
    let key = PrivateKeyDer::from_pem_slice(one.private_key_pem.as_bytes()).ok()?;
    CertifiedKey::from_der(chain, key, &default_provider()).ok().map(Arc::new)
}

#[cfg(test)]
pub(crate) mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    /// A certificate for these hosts that is its own authority.
    pub(crate) fn made(arn: &str, names: &[&str]) -> wire::Certificate {
        let key = KeyPair::generate().expect("a key");
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let certificate = CertificateParams::new(names.clone()).and_then(|params| params.self_signed(&key));
        wire::Certificate {
            arn: arn.to_owned(),
            chain_pem: certificate.expect("a certificate").pem(),
            private_key_pem: key.serialize_pem(),
            names,
        }
    }

    #[test]
    fn a_client_gets_the_certificate_of_the_host_that_it_names() {
        let all = [
            made("default", &["one.example"]),
            made("wild", &["*.shop.example"]),
            made("exact", &["a.shop.example"]),
        ];
        let certificates = Certificates::new(&all).expect("certificates");
        let of = |host: &str| {
            let (found, arn) = certificates.of(host);
            all.iter().position(|one| certified(one).expect("usable").cert == found.cert && *one.arn == **arn)
        };
        let rows =
            [("a.shop.example", 2), ("B.Shop.Example", 1), ("x.y.shop.example", 0), ("shop.example", 0)];
        for (host, expected) in rows {
            assert_eq!(of(host), Some(expected), "{host}");
        }
    }

    #[test]
    fn sessions_outlive_tables_that_say_the_same() {
        let certificate = made("a", &["a.example"]);
        let told = wire::Tls { certificates: vec!["a".into()], has_tls13: true, ..wire::Tls::default() };
        let first = Secure::new(&told, std::slice::from_ref(&certificate), true, None).expect("usable");
        let other = Secure::new(&told, std::slice::from_ref(&certificate), false, Some(&first));
        assert!(other.expect("usable").config.alpn_protocols.is_empty(), "any protocol may be spoken");
        let second = Secure::new(&told, &[certificate], true, Some(&first)).expect("usable");
        assert!(Arc::ptr_eq(&first, &second));
        let other = Secure::new(&told, &[made("a", &["a.example"])], true, Some(&first)).expect("usable");
        assert!(!Arc::ptr_eq(&first, &other));
        assert!(
            Secure::new(&told, &[], true, Some(&first)).is_none(),
            "nothing is said in the clear instead"
        );
    }
}
