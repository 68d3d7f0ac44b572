//! Enforces the maximum lengths of AWS's API models, and Berth's limits on the size and depth of a request.
//!
//! Every protocol reaches the handlers as protobuf, so this one check covers all of them. It inspects the encoded
//! request, so an oversized request is never decoded. Minimum lengths and patterns are checked by the model.

use std::sync::LazyLock;

use axum::extract::Request;
use berth_proto::rpc::server::Check;
use berth_types::core::error::{ApiError, Exception};
use tonic::Status;
use tower::util::MapRequestLayer;

mod table;
mod walk;

use super::error::IntoStatus as _;
use table::{Operation, TABLE};
use walk::Violation;

/// Returns the layer that attaches an operation's length check to the request. The server runs the check once the body
/// has arrived.
pub(super) fn layer() -> MapRequestLayer<fn(Request) -> Request> {
    LazyLock::force(&TABLE);
    MapRequestLayer::new(|mut request| {
        if let Some(operation) = TABLE.operations.get(request.uri().path()) {
            request.extensions_mut().insert::<&'static dyn Check>(operation);
        }
        request
    })
}

/// Fuzz target: checks arbitrary bytes as the request of the operation at index `place`. Returns whether they passed.
#[cfg(any(test, fuzzing))]
pub fn fuzz(place: u16, message: &[u8]) -> bool {
    let operation = TABLE.operations.values().nth(usize::from(place) % TABLE.operations.len());
    let operation = operation.inspect(|operation| super::audit::redact::fuzz(operation.input, message));
    operation.is_some_and(|operation| operation.check(message).is_ok())
}

// === impl Operation ===

impl Check for Operation {
    fn check(&self, message: &[u8]) -> Result<(), Status> {
        let Err(violation) = walk::request(self, message) else { return Ok(()) };
        let path = match &violation {
            // Return the same status as the protobuf decoder would.
            Violation::Malformed(_) | Violation::Truncated => {
                return Err(Status::internal(violation.to_string()));
            }
            Violation::Length { path, .. } => path.as_str(),
            Violation::TooLarge(_) | Violation::TooDeep => "",
        };
        Err(ApiError::new(exception(self, path), violation.to_string()).into_status())
    }
}

/// Returns the exception that the service's own validation uses for the field at `path`.
fn exception(operation: &Operation, path: &str) -> Exception {
    match (operation.package, path) {
        ("iam", "AssumeRolePolicyDocument" | "PolicyDocument") => Exception::LimitExceeded,
        ("ssm", "Labels") if operation.name == "LabelParameterVersion" => {
            Exception::ParameterVersionLabelLimitExceeded
        }
        ("discovery", "Attributes") if operation.name == "UpdateServiceAttributes" => {
            Exception::NameAttributesLimitExceeded
        }
        ("acm", _) if path.starts_with("Tags") => Exception::InvalidParameter,
        ("acm" | "autoscaling" | "codedeploy" | "events" | "schedules" | "ssm", _) => Exception::Validation,
        ("cloudtrail", _) => Exception::InvalidLookupAttributes,
        ("cloudwatch", _) => Exception::InvalidParameterValue,
        ("discovery", _) => Exception::InvalidInput,
        ("sns", _) => berth_types::core::error::SnsError::InvalidParameter.into(),
        // The query protocol reports this exception as ValidationError.
        _ => Exception::InvalidParameter,
    }
}

#[cfg(test)]
mod tests;
