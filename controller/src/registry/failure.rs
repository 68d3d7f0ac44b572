//! The errors of the OCI Distribution Specification, and their mapping from ECR exceptions.

use axum::response::{IntoResponse, Response};
use http::{HeaderName, StatusCode, header};
use serde_json::json;

use crate::api::error::Error;
use crate::protocol::direct::Fault;

/// An error response.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) code: Code,
    message: String,
    headers: Vec<(HeaderName, String)>,
}

/// An error code with its HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    BlobUnknown,
    BlobUploadInvalid,
    BlobUploadUnknown,
    /// A chunk that is out of order, or a range outside a blob.
    RangeInvalid,
    DigestInvalid,
    ManifestBlobUnknown,
    ManifestExists,
    ManifestInvalid,
    ManifestTooLarge,
    ManifestUnknown,
    NameInvalid,
    NameUnknown,
    TagInvalid,
    Unauthorized,
    Denied,
    Unsupported,
    NoSuchEndpoint,
    PaginationInvalid,
    TooManyRequests,
    UpstreamFailed,
    Unavailable,
}

// === impl Failure ===

impl Failure {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), headers: Vec::new() }
    }

    pub(super) fn with(mut self, headers: impl IntoIterator<Item = (HeaderName, String)>) -> Self {
        self.headers.extend(headers);
        self
    }

    /// Changes the error code to `to` if it is `from`.
    pub(super) fn recode(self, from: Code, to: Code) -> Self {
        if self.code == from { Self { code: to, ..self } } else { self }
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        let code = match fault.name.trim_end_matches("Exception") {
            "RepositoryNotFound" => Code::NameUnknown,
            "ImageNotFound" => Code::ManifestUnknown,
            "LayersNotFound" => Code::BlobUnknown,
            "ReferencedImagesNotFound" => Code::ManifestBlobUnknown,
            "UploadNotFound" => Code::BlobUploadUnknown,
            "InvalidLayerPart" => Code::RangeInvalid,
            "InvalidLayer" | "ImageDigestDoesNotMatch" => Code::DigestInvalid,
            "InvalidRequest" => Code::BlobUploadInvalid,
            // These errors must be about the manifest, because names, tags and digests were already validated when the
            // path was parsed.
            "InvalidParameter" | "Serialization" => Code::ManifestInvalid,
            "RequestEntityTooLarge" => Code::ManifestTooLarge,
            "ImageAlreadyExists" => Code::ManifestExists,
            "ImageTagAlreadyExists" => Code::TagInvalid,
            // Docker shows the message of a 4xx response and does not retry, which is right for a full disk.
            "AccessDenied" | "LimitExceeded" | "Client" => Code::Denied,
            "ExpiredToken" | "UnrecognizedClient" => Code::Unauthorized,
            "Throttling" => Code::TooManyRequests,
            "UnableToGetUpstreamImage" | "UnableToGetUpstreamLayer" => Code::UpstreamFailed,
            _ => Code::Unavailable,
        };
        Self::new(code, fault.message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Fault::from(&tonic::Status::from(error)).into()
    }
}

impl IntoResponse for Failure {
    fn into_response(mut self) -> Response {
        match self.code {
            Code::Unauthorized => {
                self.headers.push((header::WWW_AUTHENTICATE, r#"Basic realm="Berth""#.to_owned()))
            }
            Code::TooManyRequests | Code::Unavailable => {
                self.headers.push((header::RETRY_AFTER, "1".to_owned()))
            }
            _ => {}
        }
        let (status, code) = self.code.status_and_name();
        let body =
            super::json("application/json", &json!({"errors": [{"code": code, "message": self.message}]}));
        (status, axum::response::AppendHeaders(self.headers), body).into_response()
    }
}

// === impl Code ===

impl Code {
    /// Returns the HTTP status and the error code. Codes that the specification lacks follow the reference
    /// implementation.
    fn status_and_name(self) -> (StatusCode, &'static str) {
        match self {
            Self::BlobUnknown => (StatusCode::NOT_FOUND, "BLOB_UNKNOWN"),
            Self::BlobUploadInvalid => (StatusCode::BAD_REQUEST, "BLOB_UPLOAD_INVALID"),
            Self::BlobUploadUnknown => (StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN"),
            Self::RangeInvalid => (StatusCode::RANGE_NOT_SATISFIABLE, "SIZE_INVALID"),
            Self::DigestInvalid => (StatusCode::BAD_REQUEST, "DIGEST_INVALID"),
            Self::ManifestBlobUnknown => (StatusCode::BAD_REQUEST, "MANIFEST_BLOB_UNKNOWN"),
            Self::ManifestInvalid | Self::ManifestExists => (StatusCode::BAD_REQUEST, "MANIFEST_INVALID"),
            Self::ManifestTooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "MANIFEST_INVALID"),
            Self::ManifestUnknown => (StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN"),
            Self::NameInvalid => (StatusCode::BAD_REQUEST, "NAME_INVALID"),
            Self::NameUnknown => (StatusCode::NOT_FOUND, "NAME_UNKNOWN"),
            Self::TagInvalid => (StatusCode::BAD_REQUEST, "TAG_INVALID"),
            Self::Unauthorized => (StatusCode::UNAUTHORIZED, "UNAUTHORIZED"),
            Self::Denied => (StatusCode::FORBIDDEN, "DENIED"),
            Self::Unsupported => (StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED"),
            Self::NoSuchEndpoint => (StatusCode::NOT_FOUND, "UNSUPPORTED"),
            Self::PaginationInvalid => (StatusCode::BAD_REQUEST, "PAGINATION_NUMBER_INVALID"),
            Self::TooManyRequests => (StatusCode::TOO_MANY_REQUESTS, "TOOMANYREQUESTS"),
            // This is not a 5xx status, because Docker hides the message of a 5xx response.
            Self::UpstreamFailed => (StatusCode::FAILED_DEPENDENCY, "UNAVAILABLE"),
            Self::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE"),
        }
    }
}
