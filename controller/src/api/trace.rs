//! Tracing middleware: wraps every call in a span, as a child of the caller's span if it sent a `traceparent`.

use std::panic::AssertUnwindSafe;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_process::telemetry;
use berth_types::core::error::{ApiError, Exception};
use futures::FutureExt;
use tokio::time::Instant;
use tonic::{Code, Status};
use tracing::{Instrument, Span, debug, debug_span, error, field, info_span};

use super::auth::Principal;
use super::chain::Next;
use super::edge::RequestId;
use super::error::{IntoStatus, aws_exception_of};

/// The gRPC metadata key for the caller's W3C trace context.
const TRACEPARENT: &str = "traceparent";

/// Controllers call each other thousands of times a second, so those calls are traced only at debug level.
const PEERS: &str = "/berth.peer.v1.Peers/";
const BLOBS: &str = "/berth.blob.v1.";

/// Hosts and monitors make these calls all the time, so they join their caller's trace but start none.
const ROUTINE: [&str; 4] = ["/berth.agent.", "/berth.traffic.", "/berth.host.v1.HostCredentials/", "/grpc."];

/// Middleware that runs the call in a tracing span, and turns a handler's panic into an error response.
pub(crate) async fn trace(_: State<()>, request: Request, next: Next) -> Response {
    let span = span(&request);
    if let Some(parent) = request.headers().get(TRACEPARENT).and_then(|value| value.to_str().ok()) {
        telemetry::set_parent(&span, parent);
    } else if ROUTINE.iter().any(|start| request.uri().path().starts_with(start)) {
        telemetry::suppress(&span);
    }
    run_and_log(request, next).instrument(span).await
}

async fn run_and_log(request: Request, next: Next) -> Response {
    let began = Instant::now();
    let response =
        AssertUnwindSafe(next.run(request)).catch_unwind().await.unwrap_or_else(|_| panic_response());
    let status = Status::from_header_map(response.headers());
    let code = status.as_ref().map_or(Code::Ok, Status::code);
    Span::current().record("rpc.grpc.status_code", i32::from(code));
    if let Some(status) = status.as_ref().filter(|_| code != Code::Ok && telemetry::is_exporting()) {
        record_failure(status);
    }
    let elapsed_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
    match status {
        // No client input should cause an internal error, so log it for the operator to investigate.
        Some(status) if code == Code::Internal && !is_from_tonic(&status) => {
            error!(error = status.message(), "a request failed");
        }
        _ => debug!(?code, elapsed_us, "answered"),
    }
    response
}

/// By OpenTelemetry's conventions for gRPC, a server's span fails only with these codes. A rejection is the caller's error.
fn record_failure(status: &Status) {
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    Span::current().record("exception", aws_exception_of(status).name);
    if matches!(status.code(), Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss)
    {
        telemetry::record_error(status.message());
    }
}

/// Returns whether an internal error came from tonic, because a message was undecodable or the caller disconnected
/// before sending it. Berth's own errors always have details.
fn is_from_tonic(status: &Status) -> bool {
    status.details().is_empty()
}

/// Returns the response for a handler that panicked. A panic fails only that call, not every call on its connection.
fn panic_response() -> Response {
    ApiError::new(Exception::Server, "The request failed because of an internal error in this controller.")
        .into_status()
        .into_http()
}

fn span(request: &Request) -> Span {
    let path = request.uri().path();
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
    if path.starts_with(PEERS) || path.starts_with(BLOBS) {
        return debug_span!(
            "peer_call",
            otel.kind = "server",
            rpc.method = method,
            rpc.grpc.status_code = field::Empty
        );
    }
    let id = request.extensions().get::<RequestId>().map(RequestId::as_str);
    let principal = request.extensions().get::<Principal>().map(|principal| &*principal.access_key_id);
    info_span!(
        "call",
        otel.name = method,
        otel.kind = "server",
        rpc.system = "grpc",
        rpc.service = service,
        rpc.method = method,
        rpc.grpc.status_code = field::Empty,
        request_id = id,
        principal,
        cluster = field::Empty,
        exception = field::Empty,
    )
}
