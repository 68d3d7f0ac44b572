//! Calls the API in-process with encoded protobuf messages, through the same routes and middleware as every gRPC call.

use bytes::{BufMut, Bytes, BytesMut};
use http::{Extensions, HeaderMap, HeaderValue, Method, Request, header};
use http_body_util::{BodyExt, Full};
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

use super::fault::Fault;
use super::target::Operation;
use crate::api::auth::Principal;
use crate::api::auth::grant::WebSocketBaseUrl;
use crate::api::edge::RequestId;
use crate::config::region::SelectedRegion;

/// The size of gRPC's message prefix: the compression flag and the length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The header for the caller's W3C trace context.
const TRACEPARENT: &str = "traceparent";

/// Calls a unary operation as `caller`, which may be anonymous, and returns the encoded response.
pub(super) async fn call(
    routes: &Routes,
    operation: &Operation,
    message: &[u8],
    caller: (Option<Principal>, SelectedRegion, RequestId, WebSocketBaseUrl),
    headers: &HeaderMap,
) -> Result<Bytes, Fault> {
    call_with(routes, &operation.path, message, caller, (headers, Extensions::new())).await
}

/// Calls the unary method at `path` like [`call`], and adds `extensions` to the request.
pub(super) async fn call_with(
    routes: &Routes,
    path: &str,
    message: &[u8],
    caller: (Option<Principal>, SelectedRegion, RequestId, WebSocketBaseUrl),
    (headers, extensions): (&HeaderMap, Extensions),
) -> Result<Bytes, Fault> {
    let mut request = request(path, message, caller, headers);
    request.extensions_mut().extend(extensions);
    let body = send(routes, request).await?;
    let body = body.collect().await.map_err(|status| Fault::from(&status))?;
    if let Some(status) = body.trailers().and_then(error_status) {
        return Err(Fault::from(&status));
    }
    let mut frame = body.to_bytes();
    if frame.len() < PREFIX_BYTES {
        return Err(Fault::from(&Status::internal("the response has no message")));
    }
    Ok(frame.split_off(PREFIX_BYTES))
}

/// Starts a call and returns its response body without reading it, for streaming operations.
pub(super) async fn call_streaming(
    routes: &Routes,
    operation: &Operation,
    message: &[u8],
    caller: (Option<Principal>, SelectedRegion, RequestId, WebSocketBaseUrl),
    headers: &HeaderMap,
) -> Result<Body, Fault> {
    send(routes, request(&operation.path, message, caller, headers)).await
}

async fn send(routes: &Routes, request: Request<Full<Bytes>>) -> Result<Body, Fault> {
    let response = match routes.clone().oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    };
    match error_status(response.headers()) {
        Some(status) => Err(Fault::from(&status)),
        None => Ok(response.into_body()),
    }
}

fn request(
    path: &str,
    message: &[u8],
    (principal, region, id, door): (Option<Principal>, SelectedRegion, RequestId, WebSocketBaseUrl),
    headers: &HeaderMap,
) -> Request<Full<Bytes>> {
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).expect("requests are bounded to a few MiB"));
    frame.put_slice(message);
    let mut request = Request::new(Full::new(frame.freeze()));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = path.parse().expect("a method path from the schema is a valid URI");
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    if let Some(trace) = headers.get(TRACEPARENT) {
        request.headers_mut().insert(TRACEPARENT, trace.clone());
    }
    if let Some(principal) = principal {
        request.extensions_mut().insert(principal);
    }
    request.extensions_mut().insert(region);
    request.extensions_mut().insert(id);
    request.extensions_mut().insert(door);
    request
}

/// Returns the gRPC error in response headers or trailers, if there is one.
pub(super) fn error_status(headers: &HeaderMap) -> Option<Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)
}
