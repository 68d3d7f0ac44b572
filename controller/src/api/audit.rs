//! The audit trail's middleware. It observes every call, whatever its protocol, and queues the calls that count as
//! audit events.
//!
//! ```text
//! call ► failures ► authenticate ► record ► authorise ► handler
//!           └──────────────┬─────────┘
//!                        Trail: rate limit ► queue ► redact ► store::audit, four times a second
//! ```
//!
//! A call never waits for the trail. Handlers need no audit code: [`operation`] derives from the schema which calls are
//! events.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use berth_process::token;
use berth_types::iam::access_key::Role;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use tonic::{Code, Status};

mod activity;
mod cloudtrail;
mod decoded;
mod event;
mod limits;
pub(crate) mod operation;
pub(crate) mod record;
pub(crate) mod redact;
mod resource;
pub(crate) mod secrets;
pub(crate) mod source;
mod throttle;
mod trail;

use event::{Call, Failure};
use limits::MESSAGE_BYTES;
use operation::{Kind, Operation};
use record::CallRecord;
use source::Source;
pub use trail::Trail;

use super::auth::Principal;
use super::chain::Next;
use super::edge::RequestId;
use super::error::aws_exception_of;
use crate::config::region::{Regions, SelectedRegion};

/// The size of the prefix of a gRPC message: its compression flag and its length.
const PREFIX_BYTES: usize = 5;

/// Marks a response that has passed through the [`record()`] layer.
#[derive(Clone, Copy)]
struct Audited;

/// An API call in progress. It is recorded in the audit trail on drop, so that it appears even if the client
/// disconnects. The call's change may still be committed after a disconnect.
struct InFlightCall {
    trail: Trail,
    call: Option<Call>,
    checks: CallRecord,
    request: BodyPrefix,
}

/// A copy of the first bytes of a request body, held until `take` is called.
#[derive(Clone, Default)]
struct BodyPrefix(Arc<Mutex<Option<Vec<u8>>>>);

/// The middleware layer that wraps authentication, and records the calls that fail it.
pub(crate) async fn record_auth_failures(
    State(trail): State<Trail>,
    request: Request,
    next: Next,
) -> Response {
    let (uri, source) = (request.uri().clone(), Source::of(request.extensions(), request.headers()));
    let id = request.extensions().get::<RequestId>().cloned();
    let bearer = request.headers().get(token::METADATA).cloned();
    let response = next.run(request).await;
    if response.extensions().get::<Audited>().is_none()
        && let Some(status) = Status::from_header_map(response.headers())
        && status.code() == Code::Unauthenticated
    {
        let bearer = bearer.as_ref().and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let key = bearer.and_then(|bearer| token::access_key_id(bearer).ok());
        let code = aws_exception_of(&status).name;
        trail.authentication_failed(source, Some(uri.path()), key.as_deref(), code, id);
    }
    response
}

/// The middleware layer that wraps authorisation. It records calls that make changes, read secrets or are denied.
pub(crate) async fn record(
    State((trail, regions)): State<(Trail, Regions)>,
    mut request: Request,
    next: Next,
) -> Response {
    let principal = request.extensions().get::<Principal>();
    let is_peer = principal.is_some_and(|principal| principal.role == Role::Peer);
    let operation = operation::by_path(request.uri().path());
    let is_internal = |package: &str| is_peer && ["peer", "blob"].contains(&package);
    let Some(operation) = operation.filter(|operation| !is_internal(operation.package)) else {
        return next.run(request).await;
    };
    let call = Call {
        principal: principal.cloned(),
        region: region(&request, &regions).filter(|_| !operation.is_global()),
        request_id: request.extensions().get::<RequestId>().cloned(),
        failure: Some(Failure::cancelled()),
        ..Call::new(Some(operation), Source::of(request.extensions(), request.headers()))
    };
    let mut running = InFlightCall {
        trail,
        call: Some(call),
        checks: CallRecord::default(),
        request: BodyPrefix::default(),
    };
    request.extensions_mut().insert(running.checks.clone());
    if operation.kind != Kind::Routine {
        request = request.map(|body| running.request.capture(body));
    }
    let response = next.run(request).await;
    let mut response = running.finish(operation, response).await;
    response.extensions_mut().insert(Audited);
    response
}

/// Returns a call's region, or `None` for the installation's home region. It is determined here because the region
/// layer runs later.
fn region(request: &Request, regions: &Regions) -> Option<String> {
    let named = || regions.choose(request.headers().get(berth_process::region::METADATA)?.to_str().ok()?);
    let chosen = request.extensions().get::<SelectedRegion>().cloned().or_else(named)?;
    chosen.0.map(|region| region.to_string())
}

/// The first message of a gRPC body, if it is complete, uncompressed and within the limit.
fn first_message(body: &[u8]) -> Option<Bytes> {
    let ([0, length @ ..], rest) = body.split_first_chunk::<PREFIX_BYTES>()? else { return None };
    let length =
        usize::try_from(u32::from_be_bytes(*length)).ok().filter(|length| *length <= MESSAGE_BYTES)?;
    rest.get(..length).map(Bytes::copy_from_slice)
}

// === impl InFlightCall ===

impl InFlightCall {
    async fn finish(&mut self, operation: &Operation, response: Response) -> Response {
        let Some(call) = &mut self.call else { return response };
        let status = Status::from_header_map(response.headers()).filter(|status| status.code() != Code::Ok);
        call.failure = status.as_ref().map(Failure::of);
        if status.is_some() || operation.is_stream || !operation.kind.may_be_event() {
            return response;
        }
        // Collecting the body does not wait: the handler has returned, so its single response message is already in
        // memory.
        let (parts, body) = response.into_parts();
        let body = match body.collect().await {
            Ok(body) => body,
            Err(error) => return Status::from_error(error.into_inner()).into_http(),
        };
        let trailers = body.trailers().cloned().map(Ok);
        let bytes = body.to_bytes();
        call.response = first_message(&bytes);
        Response::from_parts(parts, Body::new(Full::new(bytes).with_trailers(std::future::ready(trailers))))
    }
}

impl Drop for InFlightCall {
    fn drop(&mut self) {
        if let Some(mut call) = self.call.take() {
            call.checks = self.checks.take();
            call.mask_outcome();
            let head = self.request.take();
            self.trail.observe(call, || first_message(&head));
        }
    }
}

// === impl BodyPrefix ===

impl BodyPrefix {
    fn capture(&self, body: Body) -> Body {
        *self.0.lock() = Some(Vec::new());
        let head = self.clone();
        Body::new(body.map_frame(move |frame| {
            if let (Some(head), Some(data)) = (head.0.lock().as_mut(), frame.data_ref()) {
                let room = (PREFIX_BYTES + MESSAGE_BYTES).saturating_sub(head.len());
                head.extend_from_slice(&data[..data.len().min(room)]);
            }
            frame
        }))
    }

    fn take(&self) -> Vec<u8> {
        self.0.lock().take().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
