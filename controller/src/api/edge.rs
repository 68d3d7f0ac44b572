//! The outermost middleware: assigns each call a request id, records its metrics, and ensures that every error sent to
//! a client has an AWS exception name.

use std::fmt;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_process::entropy::Entropy;
use berth_types::core::arn::uuid;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::chain::Next;
use super::error;
use super::metrics::Metrics;

/// The gRPC metadata key in which the request id is returned.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The id of one call in logs, traces and responses. The `edge` middleware adds it to the extensions of every request
/// that does not have one yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestId(Arc<str>);

/// The state of the [`edge`] middleware.
#[derive(Clone, Debug)]
pub(crate) struct Edge {
    /// The source of random request ids.
    pub(crate) entropy: Entropy,
    pub(crate) metrics: Metrics,
}

/// Middleware that assigns the request id, records call metrics, and adds missing error reasons.
pub(crate) async fn edge(
    State((edge, is_throttled)): State<(Edge, IsThrottled)>,
    mut request: Request,
    next: Next,
) -> Response {
    let (began, in_flight) = (Instant::now(), edge.metrics.begin());
    let id = request.extensions().get::<RequestId>().cloned();
    let id = id.unwrap_or_else(|| RequestId::new(edge.entropy.u128()));
    request.extensions_mut().insert(id.clone());
    let path = request.uri().path().to_owned();
    let mut response = next.run(request).await;
    drop(in_flight);
    if is_throttled(&path) {
        add_missing_reason(response.headers_mut());
    }
    let code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    edge.metrics.record_response(&path, code, began.elapsed());
    if let Ok(value) = HeaderValue::from_str(&id.0) {
        response.headers_mut().insert(REQUEST_ID, value);
    }
    response
}

/// A function that returns whether client rate and concurrency limits apply to a gRPC path.
pub(crate) type IsThrottled = fn(&str) -> bool;

/// Adds an exception name to an error that tonic generated without one.
fn add_missing_reason(headers: &mut HeaderMap) {
    let Some(bare) = Status::from_header_map(headers) else { return };
    if bare.code() != Code::Ok && bare.details().is_empty() {
        // If the new status cannot be encoded as headers, the original error is sent.
        let _ = error::with_reason(&bare).add_header(headers);
    }
}

// === impl RequestId ===

impl RequestId {
    /// Formats `number` as a UUID, like AWS's request ids.
    pub fn new(number: u128) -> Self {
        Self(uuid(number).into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
