//! S3's error codes and their HTTP statuses.

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use http::{StatusCode, header};
use s3s::{S3Error, S3ErrorCode};
use tracing::{debug, warn};

use crate::api::edge::RequestId;
use crate::protocol::fault::Fault;

/// Creates an error from one of S3's error codes.
pub(super) fn new(code: &str, message: impl Into<String>) -> S3Error {
    let known = S3ErrorCode::from_bytes(code.as_bytes()).unwrap_or(S3ErrorCode::InternalError);
    let status = match code {
        "InsufficientStorage" => StatusCode::INSUFFICIENT_STORAGE,
        "NotModified" => StatusCode::NOT_MODIFIED,
        _ if code.starts_with("NoSuch") || code.ends_with("NotFoundError") => StatusCode::NOT_FOUND,
        _ => known.status_code().unwrap_or(StatusCode::BAD_REQUEST),
    };
    let mut error = S3Error::with_message(known, message.into());
    error.set_status_code(status);
    error
}

pub(super) fn denied(message: impl Into<String>) -> S3Error {
    new("AccessDenied", message)
}

pub(super) fn invalid(message: impl Into<String>) -> S3Error {
    new("InvalidArgument", message)
}

pub(super) fn not_implemented(message: impl Into<String>) -> S3Error {
    new("NotImplemented", message)
}

pub(super) fn slow_down(message: &str) -> S3Error {
    new("SlowDown", message)
}

pub(super) fn internal() -> S3Error {
    new("InternalError", "The response could not be encoded.")
}

/// Converts an API error to an S3 error. S3's own exceptions already have the right names.
pub(super) fn from_fault(fault: Fault, id: &RequestId) -> S3Error {
    if fault.status().is_server_error() {
        warn!(request_id = %id, exception = fault.name, error = fault.message, "a request got no response");
    } else {
        debug!(request_id = %id, exception = fault.name, error = fault.message, "a request was rejected");
    }
    let code = match fault.name.as_str() {
        "AccessDeniedException" => "AccessDenied",
        "ClientException" => "OperationAborted",
        "ExpiredTokenException" => "ExpiredToken",
        "InvalidParameterException" | "ValidationException" => "InvalidArgument",
        "LimitExceededException" => "LimitExceeded",
        "ServerException" => "InternalError",
        "ThrottlingException" => "SlowDown",
        "UnrecognizedClientException" => "InvalidAccessKeyId",
        "UnsupportedFeatureException" => "NotImplemented",
        own => own,
    };
    let mut error = new(code, fault.message);
    error.set_request_id(id.as_str());
    error
}

pub(super) fn response(error: S3Error) -> Response {
    match error.to_http_response() {
        Ok(response) => response.map(Body::new).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Returns the `MethodNotAllowed` response for the S3 Control API, which has S3's signing name but another error
/// format. Terraform tries S3 Control for tags, and falls back to S3's own calls when it gets this error.
pub(super) fn control_api() -> Response {
    let body = "<ErrorResponse><Error><Code>MethodNotAllowed</Code>\
                <Message>S3 Control is not supported.</Message></Error></ErrorResponse>";
    (StatusCode::METHOD_NOT_ALLOWED, [(header::CONTENT_TYPE, "application/xml")], body).into_response()
}
