//! Certificates that load balancers prove themselves with. Their private keys are sealed by whoever proposes them: the state never holds one in
//! the clear.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::acm::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::error::{ApiError, Exception};
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub(crate) mod apply;
pub mod limits;
pub mod validate;
mod view;

/// A certificate that somebody brought, or that is issued.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Certificate {
    /// Stands in its ARN.
    pub id: String,
    /// Whom it is for, who vouches for it, and until when.
    pub spec: Wire<pb::CertificateDetail>,
    /// As PEM.
    pub body_pem: String,
    /// Those of the authorities above it, as PEM.
    pub chain_pem: String,
    /// Its private key, encrypted under the cluster's sealing key.
    pub sealed_key: Vec<u8>,
    /// When it was first brought, and when last.
    pub created_at: Timestamp,
    /// See above.
    pub imported_at: Timestamp,
    /// What people mark it with.
    pub tags: BTreeMap<String, String>,
    /// Counts up with every change. 0 in what was stored before there were any: such a change is not checked.
    #[serde(default)]
    pub generation: Generation,
    /// What an ACME server is asked for; nothing for one that somebody brought.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Request>,
}

/// A certificate that is to be issued, and issued again before it ends.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The hosts that it is to be for.
    pub names: Vec<String>,
    /// How its client expects to prove that they are its own. Echoed.
    pub method: String,
    /// By which a repeated request is known.
    pub token: String,
    /// What proxies answer to the server, by the token that it asks for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub proofs: BTreeMap<String, String>,
    /// The private key of the account with the server, sealed. The first certificate makes it, and all others have it from there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed_account: Vec<u8>,
    /// Why the last attempt failed; none after a success.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The private CA issues it, because no ACME server was configured when it was requested.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_private: bool,
    /// Its validation records have names of their own, as on AWS, so that they fit into a hosted zone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_token_records: bool,
    /// The key algorithm to show, if the request named AWS's default. No effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_algorithm: Option<String>,
}

/// The CA that issues requested certificates while no ACME server is configured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateCa {
    /// Its self-signed certificate.
    pub certificate_pem: String,
    /// Its private key, sealed for [`CA_SEAL`].
    pub sealed_key: Vec<u8>,
}

/// A failed attempt to issue or renew a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The error, with the server's explanation.
    pub reason: String,
    /// The server's `Retry-After`. It is stored so that it also binds the next leader.
    pub retry_after: Option<Timestamp>,
}

/// For so long it is tried to get a certificate. Source: ACM user guide, "HTTP validation" and "DNS validation".
const PATIENCE: Duration = Duration::from_secs(72 * 60 * 60);

/// A change of certificates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Keeps a certificate, or its next generation in its place.
    Put(Box<Certificate>),
    /// Takes one out that no listener has.
    Delete(String),
    /// Stores the private CA, unless there is one.
    CreateCa(PrivateCa),
}

/// The ARN of the certificate with this id.
pub fn arn(id: &str, scope: &Scope) -> String {
    let (partition, region, account) = (&scope.partition, &scope.region, &scope.account);
    format!("arn:{partition}:acm:{region}:{account}:certificate/{id}")
}

/// What the key of the ACME account is sealed for.
pub const ACCOUNT_SEAL: &str = "acme account";

/// What the key of the private CA is sealed for.
pub const CA_SEAL: &str = "private ca";

/// What the private key of a certificate is sealed for.
pub fn seal_of(id: &str) -> String {
    format!("certificate:{id}")
}

// === impl Command ===

impl Command {
    /// Whether it needs the feature level of the private CA.
    pub(crate) fn is_new(&self) -> bool {
        match self {
            Self::Put(certificate) => certificate
                .request
                .as_ref()
                .is_some_and(|it| it.has_token_records || it.key_algorithm.is_some()),
            Self::Delete(_) => false,
            Self::CreateCa(_) => true,
        }
    }
}

// === impl Certificate ===

impl Certificate {
    /// Whether there is one: what was requested may not be issued yet.
    pub fn is_issued(&self) -> bool {
        !self.body_pem.is_empty()
    }

    /// Whether the private CA issues it.
    pub fn is_private(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.is_private)
    }

    /// Why the last attempt to issue or renew it failed.
    pub fn failure(&self) -> Option<&Failure> {
        self.request.as_ref()?.failure.as_ref()
    }

    /// Whether it was requested, and it took too long to prove whose the hosts are.
    pub fn is_given_up(&self, now: Timestamp) -> bool {
        !self.is_issued() && now.since(self.created_at) >= PATIENCE
    }

    /// Whether it has to be issued: for the first time, or again when a third of its time is left.
    pub fn is_due(&self, now: Timestamp) -> bool {
        if self.request.is_none() || self.is_given_up(now) {
            return false;
        }
        let seconds = |time: &Option<prost_types::Timestamp>| time.as_ref().map_or(0, |time| time.seconds);
        let (begin, end) = (seconds(&self.spec.not_before), seconds(&self.spec.not_after));
        !self.is_issued() || now.unix_ms() / 1_000 >= end - (end - begin) / 3
    }
}

/// The refusal to delete a certificate that a listener has.
pub(crate) fn in_use(arn: &str) -> ApiError {
    ApiError::new(Exception::ResourceInUse, format!("Certificate {arn} is in use."))
}
