//! Records requests that fail authentication at the AWS endpoint in the audit trail. They never reach the API's audit
//! middleware.

use http::{HeaderMap, HeaderValue, header};

use super::fault::Fault;
use super::sigv4::Authorization;
use super::target;
use crate::api::audit::Trail;
use crate::api::edge::RequestId;

/// The exception names that mean failed authentication.
const UNAUTHENTICATED: [&str; 5] = [
    "ExpiredTokenException",
    "IncompleteSignatureException",
    "InvalidSignatureException",
    "MissingAuthenticationTokenException",
    "UnrecognizedClientException",
];

/// The unverified caller and operation in a request's headers. Only the AWS JSON protocol names its operation in a
/// header.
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

    /// Records the fault if it is a failed authentication. Requests without an `Authorization` or `X-Amz-Target` header
    /// are ignored, because browsers and health checks send those.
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
