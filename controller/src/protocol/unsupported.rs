//! Rejects requests for AWS services that Berth does not implement. They fail immediately, in the service's own
//! protocol, with a status that clients do not retry.
//!
//! The service is identified by the credential scope. The signature is not verified, because the response does not
//! depend on any state.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, HeaderValue};

use super::codec::Codec;
use super::fault::Fault;
use super::query::Dialect;
use super::sigv4::Authorization;
use super::{Endpoint, body, remote_write};
use crate::api::edge::RequestId;
use crate::services;

const CODE: &str = "UnsupportedService";
/// The signing names of the REST-XML services, whose errors have the same format as in the query protocol.
const XML: [&str; 4] = ["cloudfront", "s3-object-lambda", "s3-outposts", "s3express"];
/// The maximum length of a signing name. Every real name is shorter.
const NAME_LENGTH: usize = 64;

/// Middleware that rejects requests for unsupported services. It runs before routing, because a REST path can look like
/// a path of the image registry.
pub(super) async fn intercept(
    State(endpoint): State<Arc<Endpoint>>,
    request: Request,
    next: Next,
) -> Response {
    // Prometheus signs remote writes for the service `aps`, so that path is exempt.
    let service = service(request.headers()).filter(|_| request.uri().path() != remote_write::PATH);
    let Some(service) = service else { return next.run(request).await };
    let (request, body) = request.into_parts();
    body::discard(body).await;
    respond(&service, &request.headers, &RequestId::new(endpoint.entropy.u128()))
}

/// Returns the fault for an unknown operation of a service of which Berth has only placeholders.
pub(super) fn beyond_placeholders(service: &str) -> Option<Fault> {
    matches!(service, "kms" | "rds")
        .then(|| Fault::new(CODE, format!("Berth does not offer the AWS service {service}.")))
}

/// Returns the signing name of the request's service if Berth does not implement that service.
fn service(headers: &HeaderMap) -> Option<String> {
    let name = Authorization::of(headers).ok()?.service;
    let is_plain = name.len() <= NAME_LENGTH && name.bytes().all(|byte| byte.is_ascii_graphic());
    // If the operation is supported but the request is signed for another service, let it through. It then gets a
    // signature error, which is more helpful.
    let target =
        headers.get("x-amz-target").and_then(|target| super::target::of_target(target.to_str().ok()?));
    // The Session Manager plugin signs its data channel for `ssmmessages`.
    let is_served = matches!(name, "s3" | "ssmmessages")
        || target.is_some()
        || services::aws().any(|service| service.signing_name == name);
    (is_plain && !is_served).then(|| name.to_owned())
}

fn respond(service: &str, headers: &HeaderMap, id: &RequestId) -> Response {
    let codec = if XML.contains(&service) { Codec::Query(Dialect::Common) } else { Codec::of(headers) };
    let message = format!("Berth does not offer the AWS service {service}.");
    // Some clients probe for an optional SQS queue, and the only error that they tolerate is `QueueDoesNotExist`.
    if headers.get("x-amz-target").is_some_and(|target| target == "AmazonSQS.GetQueueUrl") {
        let fault = Fault::new("QueueDoesNotExist", format!("The specified queue does not exist. {message}"));
        let mut response = codec.fault(&fault, id);
        let code = HeaderValue::from_static("AWS.SimpleQueueService.NonExistentQueue;Sender");
        response.headers_mut().insert("x-amzn-query-error", code);
        return response.into_response();
    }
    codec.fault(&Fault::new(CODE, message), id).into_response()
}
