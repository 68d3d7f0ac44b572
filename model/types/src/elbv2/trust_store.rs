//! Trust stores, and the mutual TLS settings of the listeners that use them.
//!
//! A trust store has its own copy of each file, so the S3 objects may be changed or deleted afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Listener, LoadBalancer, Settings, Tables, arn_segment};
use crate::core::arn::Scope;
use crate::core::error::{ApiError, ElbError};
use crate::core::id::Generation;

/// The feature level that adds trust stores and mutual TLS.
pub const LEVEL: u32 = 22;

/// Headers that frame or route a request, or that the proxy sets. A client certificate header cannot take their names.
const PROTECTED_HEADERS: &str = "authorization connection content-length content-type cookie expect host keep-alive \
    proxy-connection te trailer transfer-encoding upgrade x-forwarded-for x-forwarded-port x-forwarded-proto";

/// The CA certificates and revocation lists with which listeners verify client certificates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TrustStore {
    pub name: String,
    /// The id used in the ARN.
    pub id: u64,
    pub bundle: PemFile,
    /// The revocation lists, by revocation id.
    pub revocations: BTreeMap<i64, PemFile>,
    /// Ids are not reused, so that a repeated removal cannot remove a newer list.
    pub last_revocation_id: i64,
    /// The tags. Trust stores have no attributes.
    pub settings: Settings,
    pub generation: Generation,
}

/// A CA bundle or a revocation list that a controller has parsed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PemFile {
    pub text: Arc<str>,
    /// The number of certificates that it contains or revokes.
    pub entries: u32,
}

/// Returns the default name of the client certificate header that a listener attribute renames, if it renames one.
pub fn renamed_header(attribute: &str) -> Option<String> {
    let name = attribute.strip_prefix("routing.http.request.")?.strip_suffix(".header_name")?;
    name.starts_with("x_amzn_mtls_").then(|| name.replace('_', "-"))
}

/// Returns whether a client certificate header may be given this name.
pub fn is_header_name(name: &str) -> bool {
    let plain = name.to_ascii_lowercase().replace('_', "-");
    plain.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !PROTECTED_HEADERS.split_whitespace().any(|known| known == plain)
        && (!plain.starts_with("x-amzn-") || plain.starts_with("x-amzn-mtls-"))
}

// === impl TrustStore ===

impl TrustStore {
    pub fn arn(&self, scope: &Scope) -> String {
        scope.elb(format_args!("truststore/{}/{:016x}", self.name, self.id))
    }
}

// === impl Tables ===

impl Tables {
    /// Looks up a trust store by its ARN.
    pub fn trust_store(&self, arn: &str, scope: &Scope) -> Option<&TrustStore> {
        let found = self.trust_stores.get(arn_segment(arn, 1)?).map(AsRef::as_ref);
        found.filter(|store| store.arn(scope) == arn)
    }

    /// Returns the ARNs of the listeners that use the trust store `arn`.
    pub fn listeners_trusting(&self, arn: &str, scope: &Scope) -> Vec<String> {
        let all =
            self.balancers().flat_map(|balancer| balancer.listeners.iter().map(move |one| (balancer, one)));
        let users = all.filter(|(_, listener)| listener.trust_store() == Some(arn));
        users.map(|(balancer, listener)| balancer.listener_arn(listener, scope)).collect()
    }

    pub fn check_trust_store_unused(&self, arn: &str, scope: &Scope) -> Result<(), ApiError> {
        let Some(listener) = self.listeners_trusting(arn, scope).pop() else { return Ok(()) };
        let text = format!("Trust store '{arn}' is currently in use by the listener '{listener}'");
        Err(ApiError::new(ElbError::TrustStoreInUse.into(), text))
    }
}

// === impl LoadBalancer ===

impl LoadBalancer {
    pub(crate) fn has_mutual_tls(&self) -> bool {
        self.listeners.iter().any(|listener| listener.spec.mutual_authentication.is_some())
    }
}

// === impl Listener ===

impl Listener {
    /// Returns the ARN of the trust store, if the listener verifies client certificates.
    pub fn trust_store(&self) -> Option<&str> {
        self.spec.mutual_authentication.as_ref()?.trust_store_arn.as_deref()
    }
}
