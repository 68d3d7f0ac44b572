//! Certificate Manager (ACM): the TLS certificates that load balancers serve. Private keys are encrypted before a
//! command is proposed, so the replicated state never holds one in plaintext.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::acm::v1 as pb;
use serde::{Deserialize, Serialize};

use self::settings::{Settings, is_in_zone, is_localhost};
use crate::core::arn::Scope;
use crate::core::error::{ApiError, Exception};
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod limits;
pub mod settings;

/// A TLS certificate that was either imported or requested through ACM.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Certificate {
    /// The id in the certificate's ARN.
    pub id: String,
    /// The certificate's details, such as its domain names, issuer and validity period.
    pub spec: Wire<pb::CertificateDetail>,
    /// The certificate in PEM format. Empty until a requested certificate is issued.
    pub body_pem: String,
    /// The chain of CA certificates, in PEM format.
    pub chain_pem: String,
    /// The private key, encrypted with the installation's encryption key.
    pub sealed_key: Vec<u8>,
    /// When the certificate was first imported or requested.
    pub created_at: Timestamp,
    /// When the certificate was last imported or issued.
    pub imported_at: Timestamp,
    pub tags: BTreeMap<String, String>,
    /// Incremented on every change. Certificates stored before this field existed have generation 0. A `Put` with
    /// generation 0 skips the staleness check.
    #[serde(default)]
    pub generation: Generation,
    /// The parameters and issuance state of a requested certificate, or `None` for an imported certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Request>,
}

/// A request for a certificate that Berth issues, and renews before it expires.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The domain names that the certificate covers.
    pub names: Vec<String>,
    /// The validation method that the client requested, `DNS` or `HTTP`. It is only echoed in responses.
    pub method: String,
    /// The idempotency token, which identifies a repeated request.
    pub token: String,
    /// The responses that proxies serve for ACME HTTP-01 challenges, by challenge token.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub proofs: BTreeMap<String, String>,
    /// The encrypted private key of the ACME account. The key is created for the first certificate, and later
    /// certificates copy it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed_account: Vec<u8>,
    /// Why the last attempt to issue the certificate failed, or `None` after a success.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// True if the private CA issues the certificate, because no ACME server was configured when it was requested.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_private: bool,
    /// True if the DNS validation records are named `_TOKEN.DOMAIN`, as on AWS, so that they can be added to a hosted
    /// zone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_token_records: bool,
    /// `RSA_2048` if the request specified it. Otherwise the key is ECDSA P-256.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_algorithm: Option<String>,
    /// True if the names must be validated with DNS-01.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dns01: bool,
    /// True if it was requested for a service's domain. It then follows the ACME settings, and never times out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_domain: bool,
    /// The ACME directory that last issued the certificate of a domain.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory: String,
}

/// The CA that issues requested certificates while no ACME server is configured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateCa {
    /// The CA's self-signed certificate.
    pub certificate_pem: String,
    /// The CA's private key, encrypted with the encryption context [`CA_SEAL_CONTEXT`].
    pub sealed_key: Vec<u8>,
}

/// A failed attempt to issue or renew a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The error message, including the ACME server's explanation.
    pub reason: String,
    /// The ACME server's `Retry-After` time. It is stored so that a new leader also respects it.
    pub retry_after: Option<Timestamp>,
}

/// How long Berth tries to issue a requested certificate before validation times out. Source: ACM user guide, "HTTP
/// validation" and "DNS validation".
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(72 * 60 * 60);

/// The time between orders while the clock is ahead. Let's Encrypt issues five certificates a week for one name.
const WRONG_CLOCK_WAIT: Duration = Duration::from_hours(48);

/// A change to the stored certificates or the private CA.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Stores a new certificate, or replaces an existing one with its next generation.
    Put(Box<Certificate>),
    /// Deletes the certificate with this id. Rejected if a listener uses it.
    Delete(String),
    /// Stores the private CA, unless one already exists.
    CreateCa(PrivateCa),
    /// Replaces the ACME settings with their next generation.
    PutSettings(Box<Settings>),
}

/// The ARN of the certificate with this id.
pub fn arn(id: &str, scope: &Scope) -> String {
    let (partition, region, account) = (&scope.partition, &scope.region, &scope.account);
    format!("arn:{partition}:acm:{region}:{account}:certificate/{id}")
}

/// The encryption context for encrypting the ACME account's key.
pub const ACCOUNT_SEAL_CONTEXT: &str = "acme account";

/// The encryption context for encrypting the private CA's key.
pub const CA_SEAL_CONTEXT: &str = "private ca";

/// Returns the encryption context for encrypting a certificate's private key.
pub fn seal_context(id: &str) -> String {
    format!("certificate:{id}")
}

// === impl Command ===

impl Command {
    /// Returns whether the command requires [`settings::LEVEL`].
    pub fn needs_settings_level(&self) -> bool {
        match self {
            Self::Put(certificate) => {
                certificate.request.as_ref().is_some_and(|it| it.is_dns01 || it.is_for_domain)
            }
            Self::Delete(_) | Self::CreateCa(_) => false,
            Self::PutSettings(_) => true,
        }
    }

    /// Returns whether the command requires the feature level that introduced the private CA.
    pub fn needs_private_ca_level(&self) -> bool {
        match self {
            Self::Put(certificate) => certificate
                .request
                .as_ref()
                .is_some_and(|it| it.has_token_records || it.key_algorithm.is_some()),
            Self::Delete(_) | Self::PutSettings(_) => false,
            Self::CreateCa(_) => true,
        }
    }
}

// === impl Request ===

impl Request {
    /// Returns whether the next order uses DNS-01. `zone` is the zone that Berth can write, or empty.
    pub fn uses_dns(&self, zone: &str) -> bool {
        self.is_dns01 || (self.is_for_domain && self.names.iter().all(|name| is_in_zone(name, zone)))
    }

    /// Returns the names whose validation record must exist in DNS. Within `zone`, a domain needs none. Nor does a name
    /// whose record goes into a hosted zone, which the ACME server cannot see.
    pub fn delegated_names<'a>(&'a self, zone: &'a str) -> impl Iterator<Item = &'a str> {
        let is_direct =
            move |name: &str| (self.is_for_domain || self.has_token_records) && is_in_zone(name, zone);
        self.names
            .iter()
            .map(String::as_str)
            .filter(move |name| self.is_dns01 && !zone.is_empty() && !is_direct(name))
    }
}

// === impl Certificate ===

impl Certificate {
    /// Returns whether the certificate has been issued or imported. False while a request is pending.
    pub fn is_issued(&self) -> bool {
        !self.body_pem.is_empty()
    }

    /// Returns whether the private CA issues this certificate.
    pub fn is_private(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.is_private)
    }

    /// Returns whether the certificate was requested for a service's domain.
    pub fn is_for_domain(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.is_for_domain)
    }

    /// Returns whether this is a domain's certificate that `directory` should issue, and has not issued yet.
    pub fn must_move_to(&self, directory: &str) -> bool {
        self.request.as_ref().is_some_and(|it| {
            it.is_for_domain && it.directory != directory && !it.names.iter().any(|name| is_localhost(name))
        })
    }

    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.spec.not_after.as_ref().is_some_and(|end| end.seconds <= now.unix_ms() / 1_000)
    }

    /// Returns whether the certificate is for `host`, which is in lower case. A wildcard matches exactly one label.
    pub fn covers(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, rest)| format!("*.{rest}")).unwrap_or_default();
        let mut names = self.spec.subject_alternative_names.iter().chain(&self.spec.domain_name);
        names.any(|name| name.eq_ignore_ascii_case(host) || name.eq_ignore_ascii_case(&wildcard))
    }

    /// Returns why the last attempt to issue or renew the certificate failed, if it did.
    pub fn failure(&self) -> Option<&Failure> {
        self.request.as_ref()?.failure.as_ref()
    }

    /// Returns whether a requested certificate is still not issued after the validation timeout.
    pub fn has_timed_out(&self, now: Timestamp) -> bool {
        !self.is_issued() && !self.is_for_domain() && now.since(self.created_at) >= VALIDATION_TIMEOUT
    }

    /// Returns whether a requested certificate needs to be issued: for the first time, or for renewal once a third of
    /// its lifetime remains.
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.request.is_some()
            && !self.has_timed_out(now)
            && !self.is_held_back(now)
            && (!self.is_issued() || now >= self.renewal().0)
    }

    /// Returns whether a renewal must wait, because the certificate was already due when it arrived. The clock is then
    /// wrong, and the next certificate would be no better.
    pub fn is_held_back(&self, now: Timestamp) -> bool {
        let (due_at, third) = self.renewal();
        let wait = self.imported_at..self.imported_at.plus(third.min(WRONG_CLOCK_WAIT));
        self.request.is_some() && self.is_issued() && self.imported_at >= due_at && wait.contains(&now)
    }

    /// Returns when a third of the lifetime remains, and the length of that third.
    fn renewal(&self) -> (Timestamp, Duration) {
        let seconds = |time: &Option<prost_types::Timestamp>| time.as_ref().map_or(0, |time| time.seconds);
        let (begin, end) = (seconds(&self.spec.not_before), seconds(&self.spec.not_after));
        let third = (end - begin) / 3;
        (
            Timestamp::from_unix_ms((end - third).saturating_mul(1_000)),
            Duration::from_secs(third.unsigned_abs()),
        )
    }
}

/// Returns the error for deleting a certificate that a listener uses.
pub fn in_use(arn: &str) -> ApiError {
    ApiError::new(Exception::ResourceInUse, format!("Certificate {arn} is in use."))
}
