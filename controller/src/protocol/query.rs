//! The AWS query protocol: the request is a form with `Action=…&Version=…`, and the response is XML. EC2 uses its own
//! dialect.

use berth_proto::convention::DASHBOARD_NOT_FOUND;
use form_urlencoded::parse;
use http::{HeaderMap, StatusCode, header};
use serde_json::Value;

use super::fault::Fault;
use super::json::ReadError;
use super::schema::{Cardinality, Index, Schema, Shape};
use super::target::{self, Operation};
use super::{form, json};
use crate::api::edge::RequestId;
use crate::services::definition::AwsService;

/// The variant of the query protocol, which determines the response format and the error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    /// The standard query protocol, which most services use.
    Common,
    /// EC2's variant of the query protocol.
    Ec2,
}

// === impl Dialect ===

impl Dialect {
    /// Selects the dialect by the service in the request's signature, which is available even if the body cannot be
    /// read.
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let signature = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let is_of_ec2 = signature.is_some_and(|text| text.contains("/ec2/aws4_request"));
        if is_of_ec2 { Self::Ec2 } else { Self::Common }
    }

    /// Returns the XML element name of a list item.
    const fn item(self) -> &'static str {
        match self {
            Self::Common => "member",
            Self::Ec2 => "item",
        }
    }

    /// Returns the error code that query protocol clients expect for the exception `name`.
    fn code(self, name: &str) -> &str {
        match (self, name) {
            (Self::Common, "InvalidSignatureException") => "SignatureDoesNotMatch",
            (Self::Common, "UnrecognizedClientException") => "InvalidClientTokenId",
            (Self::Common, "ExpiredTokenException") => "ExpiredToken",
            (Self::Common, "InvalidParameterException") => "ValidationError",
            (Self::Common, "ServerException") => "InternalFailure",
            (
                Self::Common,
                "AlreadyExistsException" | "DBSubnetGroupNotFoundFault" | "InsufficientCapabilitiesException",
            ) => name,
            (
                Self::Common,
                "JWTPayloadSizeExceededException"
                | "OutboundWebIdentityFederationDisabledException"
                | "SessionDurationEscalationException",
            ) => name,
            (Self::Ec2, "InvalidSignatureException" | "UnrecognizedClientException") => "AuthFailure",
            (Self::Ec2, "ExpiredTokenException") => "RequestExpired",
            (Self::Ec2, "AccessDeniedException") => "UnauthorizedOperation",
            (Self::Ec2, "InvalidParameterException") => "InvalidParameterValue",
            (Self::Ec2, "ThrottlingException") => "RequestLimitExceeded",
            (Self::Ec2, "ServerException") => "InternalError",
            // Qualified codes such as `InvalidLaunchTemplateName.NotFoundException` keep their suffix.
            (Self::Ec2, qualified) if qualified.contains('.') => qualified,
            (_, "MissingAuthenticationTokenException") => "MissingAuthenticationToken",
            (_, "UnknownOperationException") => "InvalidAction",
            (Self::Common, "MissingRequiredParameterException") => "MissingParameter",
            // Keep the `Exception` suffix, because CloudWatch has a separate `ResourceNotFound` code for alarms.
            (Self::Common, "ResourceNotFoundException") => "ResourceNotFoundException",
            (_, other) => other.trim_end_matches("Exception").trim_end_matches("Fault"),
        }
    }
}

/// The exceptions of a service that AWS migrated away from the query protocol. That service's clients still identify
/// these exceptions by their query protocol error codes.
const RENAMED: [&str; 5] = [
    "InvalidParameterValueException",
    "MissingRequiredParameterException",
    "InvalidParameterCombinationException",
    "LimitExceededFault",
    "InvalidFormatFault",
];

/// Returns the `x-amzn-query-error` header value (`CODE;Sender` or `CODE;Receiver`) for an error in `RENAMED`, for
/// clients that use another protocol.
pub(super) fn query_error_header(fault: &Fault) -> Option<String> {
    let side = if fault.is_client_error() { "Sender" } else { "Receiver" };
    (RENAMED.contains(&&*fault.name) || shape_name(fault) != fault.name)
        .then(|| format!("{};{side}", Dialect::Common.code(&fault.name)))
}

/// Returns the name by which JSON and CBOR clients know an exception. CloudWatch has two with the code `ResourceNotFound`.
pub(super) fn shape_name(fault: &Fault) -> &str {
    let is_dashboard = fault.name == "ResourceNotFound" && fault.message.starts_with(DASHBOARD_NOT_FOUND);
    if is_dashboard { "DashboardNotFoundError" } else { &fault.name }
}

/// Returns the service and the operation name that a form's `Version` and `Action` select.
pub(super) fn operation(form: &[u8]) -> Option<(&'static AwsService, String)> {
    let named = |wanted: &str| parse(form).find(|(name, _)| name == wanted).map(|(_, value)| value);
    Some((target::of_version(&named("Version")?)?, named("Action")?.into_owned()))
}

/// Returns the `Action` parameter of a form.
pub(super) fn action(form: &[u8]) -> Option<String> {
    parse(form).find(|(name, _)| name == "Action").map(|(_, value)| value.into_owned())
}

/// Returns whether the request is an EC2 dry run, which only reports that the operation would have succeeded.
pub(super) fn is_dry_run(dialect: Dialect, form: &[u8]) -> bool {
    dialect == Dialect::Ec2 && parse(form).any(|(name, value)| name == "DryRun" && value == "true")
}

/// Decodes a form to the protobuf bytes of the request. Strict operations reject unknown parameters, and the others
/// ignore them.
pub(super) fn read(operation: &Operation, form: &[u8]) -> Result<Vec<u8>, ReadError> {
    match form::document(operation.input, form).map_err(|error| ReadError::Malformed(error.to_string()))? {
        (_, Some(name)) if operation.is_strict => {
            Err(ReadError::Constraint(format!("The parameter {name} is not recognized")))
        }
        (document, _) => json::read_value(operation.input, &document),
    }
}

/// Renders the JSON `document` of an operation's result as an XML response.
pub(super) fn render_response(
    dialect: Dialect,
    service: &AwsService,
    operation: &Operation,
    document: &[u8],
    id: &RequestId,
) -> String {
    let result: Value = serde_json::from_slice(document).expect("our own writer produces valid JSON");
    let mut members = String::new();
    element(dialect, &result, Some(operation.output), &mut members);
    let operation = &operation.name;
    match dialect {
        Dialect::Common => format!(
            "<{operation}Response xmlns=\"https://{}.amazonaws.com/doc/{}/\"><{operation}Result>{members}</{operation}Result>\
             <ResponseMetadata><RequestId>{id}</RequestId></ResponseMetadata></{operation}Response>",
            service.signing_name, service.query_version
        ),
        Dialect::Ec2 => format!(
            "<{operation}Response xmlns=\"http://{}.amazonaws.com/doc/{}/\"><requestId>{id}</requestId>{members}</{operation}Response>",
            service.signing_name, service.query_version
        ),
    }
}

/// STS reports an expired web identity token with another code and status than expired credentials.
fn is_expired_web_identity(fault: &Fault) -> bool {
    fault.message == crate::api::auth::oidc::TOKEN_EXPIRED
}

/// Renders an error as an XML response.
pub(super) fn fault(dialect: Dialect, fault: &Fault, id: &RequestId) -> String {
    let kind = if fault.is_client_error() { "Sender" } else { "Receiver" };
    let code = if is_expired_web_identity(fault) { fault.name.as_str() } else { dialect.code(&fault.name) };
    let message = escape(&fault.message);
    match dialect {
        Dialect::Common => format!(
            "<ErrorResponse><Error><Type>{kind}</Type><Code>{code}</Code><Message>{message}</Message></Error>\
             <RequestId>{id}</RequestId></ErrorResponse>"
        ),
        Dialect::Ec2 => format!(
            "<Response><Errors><Error><Code>{code}</Code><Message>{message}</Message></Error></Errors>\
             <RequestID>{id}</RequestID></Response>"
        ),
    }
}

/// Returns the HTTP status of an error. Authentication and authorisation errors are 403 in the query protocol, but 400
/// in the JSON protocol.
pub(super) fn status(fault: &Fault) -> StatusCode {
    let is_of_identity = matches!(
        fault.name.as_ref(),
        "AccessDeniedException"
            | "ExpiredTokenException"
            | "IDPRejectedClaimException"
            | "InvalidSignatureException"
            | "MissingAuthenticationTokenException"
            | "UnrecognizedClientException"
    );
    match &*fault.name {
        _ if is_expired_web_identity(fault) => StatusCode::BAD_REQUEST,
        _ if is_of_identity => StatusCode::FORBIDDEN,
        "OutboundWebIdentityFederationDisabledException" | "SessionDurationEscalationException" => {
            StatusCode::FORBIDDEN
        }
        "FeatureDisabled" => StatusCode::NOT_FOUND,
        "FeatureEnabled" => StatusCode::CONFLICT,
        "DryRunOperation" => StatusCode::PRECONDITION_FAILED,
        "NoSuchEntityException" => StatusCode::NOT_FOUND,
        "EntityAlreadyExistsException" | "DeleteConflictException" => StatusCode::CONFLICT,
        _ => fault.status(),
    }
}

/// Writes `value` as the content of an XML element. `message` is its type in the schema, or `None` if it is not a
/// message.
fn element(dialect: Dialect, value: &Value, message: Option<Index>, xml: &mut String) {
    match value {
        Value::Array(items) => {
            items.iter().for_each(|item| named(dialect, dialect.item(), (item, message), xml));
        }
        Value::Object(members) => {
            for (name, value) in members {
                let member = message.and_then(|message| Schema::get().at(message).by_json_name(name));
                let inner = member.and_then(|member| match member.shape {
                    Shape::Message(index) | Shape::BareList(index) => Some(index),
                    _ => None,
                });
                match (member.map(|member| member.cardinality), value) {
                    (Some(Cardinality::Map), Value::Object(entries)) => {
                        xml.push_str(&format!("<{name}>"));
                        for (key, value) in entries {
                            xml.push_str(&format!("<entry><key>{}</key>", escape(key)));
                            named(dialect, "value", (value, inner), xml);
                            xml.push_str("</entry>");
                        }
                        xml.push_str(&format!("</{name}>"));
                    }
                    (_, Value::Array(items)) => {
                        let item =
                            member.and_then(|member| member.xml_item).unwrap_or_else(|| dialect.item());
                        xml.push_str(&format!("<{name}>"));
                        items.iter().for_each(|value| named(dialect, item, (value, inner), xml));
                        xml.push_str(&format!("</{name}>"));
                    }
                    _ => named(dialect, name, (value, inner), xml),
                }
            }
        }
        Value::Null => {}
        Value::Bool(truth) => xml.push_str(&truth.to_string()),
        Value::Number(number) => xml.push_str(&number.to_string()),
        Value::String(text) => xml.push_str(&escape(text)),
    }
}

fn named(dialect: Dialect, name: &str, (value, message): (&Value, Option<Index>), xml: &mut String) {
    xml.push_str(&format!("<{name}>"));
    element(dialect, value, message, xml);
    xml.push_str(&format!("</{name}>"));
}

/// Escapes text for XML. A parser would drop a literal carriage return, and reject a document with an illegal control
/// character.
fn escape(text: &str) -> String {
    let is_illegal =
        |it| matches!(it, '\0'..='\u{8}' | '\u{b}' | '\u{c}' | '\u{e}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}');
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;");
    text.replace('\r', "&#13;").replace(is_illegal, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_gives_well_formed_xml() {
        assert_eq!(escape("\u{1b}[1m<a>\r\n"), "\u{fffd}[1m&lt;a&gt;&#13;\n");
    }

    #[test]
    fn error_statuses_tell_clients_whether_to_retry() {
        let rows = [
            ("ServerException", StatusCode::INTERNAL_SERVER_ERROR),
            ("InvalidParameterException", StatusCode::BAD_REQUEST),
            ("UnrecognizedClientException", StatusCode::FORBIDDEN),
        ];
        for (name, expected) in rows {
            assert_eq!(status(&Fault::new(name, "")), expected, "{name}");
        }
    }
}
