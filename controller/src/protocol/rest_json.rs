//! REST-JSON, which EventBridge Scheduler and GuardDuty use. Some request fields are in the path and the query string,
//! and the others are in a JSON body.

use http::StatusCode;
use serde_json::{Map, Value, json};

use super::fault::Fault;
use super::json;
use super::target::Operation;

/// Decodes a request to protobuf bytes. `bound` holds the fields from the path and the query string, which override the
/// body.
pub(super) fn read(operation: &Operation, bound: Map<String, Value>, body: &[u8]) -> Result<Vec<u8>, Fault> {
    let mut members = Map::new();
    if !body.is_empty() {
        match crate::api::document::json(body).map_err(|error| Fault::malformed(error.to_string()))? {
            Value::Object(given) => members = given,
            _ => return Err(Fault::malformed("The request body must be a JSON object.")),
        }
    }
    members.extend(bound);
    Ok(json::read_value(operation.input, &Value::Object(members))?)
}

/// Returns the error code that REST-JSON clients expect for an exception. They read it from `x-amzn-errortype`.
pub(super) fn code(name: &str) -> &str {
    match name {
        "InvalidParameterException" => "ValidationException",
        "LimitExceededException" => "ServiceQuotaExceededException",
        "ServerException" => "InternalServerException",
        other => other,
    }
}

/// Returns the HTTP status and the body of an error response. Source: the API model of EventBridge Scheduler,
/// `httpStatusCode`.
pub(super) fn fault(fault: &Fault) -> (StatusCode, Vec<u8>) {
    let code = code(&fault.name);
    let status = match code {
        "ServiceQuotaExceededException" => StatusCode::PAYMENT_REQUIRED,
        "ResourceNotFoundException" => StatusCode::NOT_FOUND,
        "ConflictException" => StatusCode::CONFLICT,
        "ThrottlingException" => StatusCode::TOO_MANY_REQUESTS,
        _ => super::query::status(fault),
    };
    // The two services spell the member differently.
    (
        status,
        json!({"__type": code, "Message": fault.message, "message": fault.message}).to_string().into_bytes(),
    )
}

#[cfg(test)]
mod tests {
    use berth_proto::schedules::v1::UpdateScheduleRequest;
    use prost::Message as _;

    use super::*;

    #[test]
    fn the_path_wins_over_the_body() {
        let service = crate::services::aws().find(|service| service.signing_name == "scheduler").unwrap();
        let operation = service.operation("UpdateSchedule").unwrap();
        let bound = || Map::from_iter([("Name".to_owned(), json!("path"))]);
        let message = read(operation, bound(), br#"{"Name": "body", "State": "DISABLED"}"#).unwrap();
        let request = UpdateScheduleRequest::decode(&*message).unwrap();
        assert_eq!((request.name(), request.state()), ("path", "DISABLED"));
        assert!(read(operation, bound(), b"").is_ok() && read(operation, bound(), b"[]").is_err());
    }
}
