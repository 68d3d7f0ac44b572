//! The wire protocols of AWS clients. Each converts a request into a protobuf message, and a protobuf response into its
//! own format. All protocols share the processing between those two steps.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, HeaderName, StatusCode};
use tonic::body::Body;

use super::fault::Fault;
use super::json::TimeFormat;
use super::query::Dialect;
use super::target::{self, Operation};
use super::{cbor, event_stream, json, query, rest, rest_json, rest_xml};
use crate::api::edge::RequestId;
use crate::services::definition::AwsService;

/// One of AWS's wire protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Codec {
    /// AWS JSON 1.1: the operation in a header, JSON in the body.
    Json,
    /// The query protocol: a form in the request body, XML in the response.
    Query(Dialect),
    /// Smithy RPC v2: the operation in the path, CBOR in the body.
    Cbor,
    /// REST-JSON: the operation in the HTTP method and the path, JSON in the body.
    RestJson,
    /// REST-XML: the operation in the HTTP method and the path, XML in the body.
    RestXml,
}

/// A response to an AWS client.
pub(super) type Response = http::Response<Body>;

const TARGET: &str = "x-amz-target";
/// The maximum length of an operation name.
const MAX_NAME_LENGTH: usize = 128;
const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");
const ERROR_TYPE: HeaderName = HeaderName::from_static("x-amzn-errortype");
const QUERY_ERROR: HeaderName = HeaderName::from_static("x-amzn-query-error");
const FORM: &str = "application/x-www-form-urlencoded";
const JSON: HeaderValue = HeaderValue::from_static("application/x-amz-json-1.1");
const PLAIN_JSON: HeaderValue = HeaderValue::from_static("application/json");
const CBOR: HeaderValue = HeaderValue::from_static(cbor::MEDIA_TYPE);
const XML: HeaderValue = HeaderValue::from_static("text/xml");

// === impl Codec ===

impl Codec {
    /// Detects the protocol of a request from its headers.
    pub(super) fn of(headers: &HeaderMap) -> Self {
        match rest::signed_for(headers) {
            Some("guardduty" | "scheduler") => return Self::RestJson,
            Some("route53") => return Self::RestXml,
            _ => {}
        }
        let form = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        match form {
            Some(kind) if kind.starts_with(FORM) => Self::Query(Dialect::of(headers)),
            Some(kind) if kind.starts_with(cbor::MEDIA_TYPE) => Self::Cbor,
            _ => Self::Json,
        }
    }

    /// Returns whether all requests in this protocol must be signed. Only the query protocol has operations that allow
    /// anonymous calls.
    pub(super) fn is_signed(self) -> bool {
        !matches!(self, Self::Query(_))
    }

    /// Finds the service and the operation that a request calls.
    pub(super) fn operation(
        self,
        request: &Parts,
        body: &[u8],
    ) -> Option<(&'static AwsService, &'static Operation)> {
        let (service, name) = match self {
            Self::Json => {
                let target = request.headers.get(TARGET)?.to_str().ok()?;
                let (service, name) = target::of_target(target)?;
                (service, name.to_owned())
            }
            Self::Query(_) => query::operation(body)?,
            Self::Cbor => cbor::operation(request.uri.path())?,
            Self::RestJson | Self::RestXml => {
                return rest::route(request).map(|route| (route.service, route.operation));
            }
        };
        Some((service, service.operation(&name)?))
    }

    /// Returns the error for a request that names an unknown operation.
    pub(super) fn not_served(self, request: &Parts, body: &[u8]) -> Fault {
        let target =
            || request.headers.get(TARGET).and_then(|target| target.to_str().ok()).map(str::to_owned);
        let name = match self {
            Self::Json => target(),
            Self::Query(_) => query::action(body),
            Self::Cbor => request.uri.path().rsplit('/').next().map(str::to_owned),
            Self::RestJson | Self::RestXml => Some(format!("{}:{}", request.method, request.uri.path())),
        };
        // The name is echoed to the client and logged, so accept only short, printable ASCII.
        let is_plain =
            |name: &String| name.len() <= MAX_NAME_LENGTH && name.chars().all(|char| char.is_ascii_graphic());
        Fault::not_served(&name.filter(is_plain).unwrap_or_default())
    }

    /// Converts a request into the operation's encoded protobuf message.
    pub(super) fn read(self, operation: &Operation, request: &Parts, body: &[u8]) -> Result<Vec<u8>, Fault> {
        Ok(match self {
            Self::Json => json::read(operation.input, body)?,
            Self::Cbor => cbor::read(operation.input, body)?,
            Self::RestJson => rest_json::read(operation, rest::bound(operation, request), body)?,
            Self::RestXml => rest_xml::read(operation.input, rest::bound(operation, request), body)?,
            Self::Query(dialect) if query::is_dry_run(dialect, body) => {
                let text = "Request would have succeeded, but DryRun flag is set.";
                return Err(Fault::new("DryRunOperation", text));
            }
            Self::Query(_) => query::read(operation, body)?,
        })
    }

    /// Converts an encoded protobuf response into an HTTP response in this protocol.
    pub(super) fn encode_response(
        self,
        service: &AwsService,
        operation: &Operation,
        message: &[u8],
        id: &RequestId,
    ) -> Result<Response, Fault> {
        let mut document = Vec::with_capacity(message.len() * 2);
        let unreadable = |_| Fault::new("ServerException", "The response could not be encoded.");
        let times = match self {
            Self::Json | Self::Cbor | Self::RestJson => TimeFormat::EpochSeconds,
            Self::Query(_) | Self::RestXml => TimeFormat::Rfc3339,
        };
        json::write(operation.output, message, times, &mut document).map_err(unreadable)?;
        Ok(match self {
            Self::Json => response(StatusCode::OK, JSON, document, id),
            Self::RestJson => match rest::route_of(operation).map_or(StatusCode::OK, |route| route.status) {
                StatusCode::NO_CONTENT => response(StatusCode::NO_CONTENT, PLAIN_JSON, Vec::new(), id),
                status => response(status, PLAIN_JSON, document, id),
            },
            Self::RestXml => {
                let (status, headers, body) = rest_xml::render_response(operation, &document);
                let mut response = response(status, XML, body, id);
                response.headers_mut().extend(headers);
                response
            }
            Self::Cbor => cbor::with_protocol_header(response(
                StatusCode::OK,
                CBOR,
                cbor::write(operation.output, &document),
                id,
            )),
            Self::Query(dialect) => {
                let document = query::render_response(dialect, service, operation, &document, id);
                response(StatusCode::OK, XML, document.into_bytes(), id)
            }
        })
    }

    /// Converts a fault into an HTTP error response in this protocol.
    pub(super) fn fault(self, fault: &Fault, id: &RequestId) -> Response {
        let mut response = match self {
            Self::Json => {
                let mut document =
                    serde_json::json!({ "__type": query::shape_name(fault), "message": fault.message });
                if !fault.resource_ids.is_empty() {
                    document["resourceIds"] = fault.resource_ids.clone().into();
                }
                response(fault.status(), JSON, document.to_string().into_bytes(), id)
            }
            Self::Query(dialect) => {
                response(query::status(fault), XML, query::fault(dialect, fault, id).into_bytes(), id)
            }
            Self::Cbor => cbor::with_protocol_header(response(fault.status(), CBOR, cbor::fault(fault), id)),
            Self::RestJson => {
                let (status, body) = rest_json::fault(fault);
                response(status, PLAIN_JSON, body, id)
            }
            Self::RestXml => {
                let (status, body) = rest_xml::fault(fault, id);
                return response(status, XML, body, id);
            }
        };
        if let Some(code) =
            query::query_error_header(fault).and_then(|code| HeaderValue::from_str(&code).ok())
        {
            response.headers_mut().insert(QUERY_ERROR, code);
        }
        let name = if self == Self::RestJson { rest_json::code(&fault.name) } else { &fault.name };
        if let Ok(name) = HeaderValue::from_str(name) {
            response.headers_mut().insert(ERROR_TYPE, name);
        }
        response
    }
}

/// Builds the response of a streaming operation. All protocols use AWS's event stream format for it.
pub(super) fn stream(operation: &'static Operation, body: Body, id: &RequestId) -> Response {
    let body = event_stream::body(operation, event_stream::messages(body));
    response_with_headers(StatusCode::OK, event_stream::MEDIA_TYPE, body, id)
}

fn response(status: StatusCode, kind: HeaderValue, document: Vec<u8>, id: &RequestId) -> Response {
    response_with_headers(status, kind, Body::new(http_body_util::Full::new(Bytes::from(document))), id)
}

fn response_with_headers(status: StatusCode, kind: HeaderValue, body: Body, id: &RequestId) -> Response {
    let mut response = http::Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, kind);
    if let Ok(id) = HeaderValue::from_str(id.as_str()) {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}
