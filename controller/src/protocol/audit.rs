//! Tells the audit trail of requests that fail authentication here, before they reach the API's middleware.

use http::{HeaderMap, HeaderValue, header};

use super::fault::Fault;
use super::sigv4::Authorization;
use super::target;
use crate::api::audit::Trail;
use crate::api::edge::RequestId;

/// The exceptions of failed authentication.
const UNAUTHENTICATED: [&str; 5] = [
    "ExpiredTokenException",
    "IncompleteSignatureException",
    "InvalidSignatureException",
    "MissingAuthenticationTokenException",
    "UnrecognizedClientException",
];

/// Who a request claims to be from, and what it asks for. Only JSON names its operation in a header.
pub(super) struct Claim {
    authorization: Option<HeaderValue>,
    target: Option<HeaderValue>,
}

// === impl Claim ===

impl Claim {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self {
            authorization: headers.get(header::AUTHORIZATION).cloned(),
            target: headers.get("x-amz-target").cloned(),
        }
    }

    /// Records the fault if it is a failed authentication. A request with neither header is not an attempt: browsers and
    /// health checks send those.
    pub(super) fn report(&self, trail: &Trail, fault: &Fault, id: &RequestId) {
        let is_attempt = self.authorization.is_some() || self.target.is_some();
        if !is_attempt || !UNAUTHENTICATED.contains(&fault.name.as_str()) {
            return;
        }
        let signed =
            self.authorization.as_ref().and_then(|value| Authorization::parse(value.to_str().ok()?).ok());
        let target = self.target.as_ref().and_then(|value| target::of_target(value.to_str().ok()?));
        let path =
            target.and_then(|(service, name)| service.operation(name)).map(|operation| &*operation.path);
        trail.unauthenticated(path, signed.map(|signed| signed.access_key_id), &fault.name, id);
    }
}
