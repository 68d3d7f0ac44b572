//! Serves a container's requests to read or set the scale-in protection of its task.

use axum::http::StatusCode;
use axum::response::Response;
use berth_proto::agent::v1 as wire;
use serde::Deserialize;
use serde_json::{Value, json};

use super::json;
use super::server::{Caller, Server};
use crate::controllers::request;
use crate::task::unix_ms;

/// The body of a request to update task protection.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct ProtectionRequest {
    protection_enabled: bool,
    expires_in_minutes: Option<i32>,
}

/// Parses the request body. Field names are case-insensitive, as in Go's JSON decoder, which the ECS agent uses.
fn parse_request(body: &[u8]) -> serde_json::Result<ProtectionRequest> {
    let mut members: serde_json::Map<String, Value> = serde_json::from_slice(body)?;
    for known in ["ProtectionEnabled", "ExpiresInMinutes"] {
        let found = members.keys().find(|name| *name != known && name.eq_ignore_ascii_case(known)).cloned();
        if let Some(value) = found.and_then(|name| members.remove(&name)) {
            members.entry(known).or_insert(value);
        }
    }
    serde_json::from_value(Value::Object(members))
}

// === impl Server ===

impl Server {
    pub(super) async fn protection(&self, caller: &Caller) -> Response {
        self.request_protection(caller, None).await
    }

    pub(super) async fn update_protection(&self, caller: &Caller, body: &[u8]) -> Response {
        match parse_request(body) {
            Ok(wanted) => self.request_protection(caller, Some(wanted)).await,
            Err(error) => {
                let arn = &caller.task.desired.arn;
                let text = format!("UpdateTaskProtection: invalid request: {error}");
                error_response(StatusCode::BAD_REQUEST, arn, "InvalidParameterException", &text)
            }
        }
    }

    async fn request_protection(&self, caller: &Caller, wanted: Option<ProtectionRequest>) -> Response {
        let task = &caller.task.desired;
        let Some(mut client) = self.parts.controllers.client() else {
            let text = "no controller is reachable; try again";
            return error_response(StatusCode::GATEWAY_TIMEOUT, &task.arn, "RequestCanceled", text);
        };
        let question = wire::ProtectTaskRequest {
            container_instance_id: self.parts.instance_id.clone(),
            task_id: task.id.clone(),
            protection_enabled: wanted.as_ref().map(|wanted| wanted.protection_enabled),
            expires_in_minutes: wanted.and_then(|wanted| wanted.expires_in_minutes),
        };
        match client.protect_task(request(question)).await {
            Ok(response) => render(&response.into_inner()),
            Err(status) if status.code() == tonic::Code::InvalidArgument => error_response(
                StatusCode::BAD_REQUEST,
                &task.arn,
                "InvalidParameterException",
                status.message(),
            ),
            Err(status) => error_response(
                StatusCode::INTERNAL_SERVER_ERROR,
                &task.arn,
                "ServerException",
                status.message(),
            ),
        }
    }
}

fn render(response: &wire::ProtectTaskResponse) -> Response {
    let document = match (&response.failure, &response.protection) {
        (Some(failure), _) => json!({
            "failure": { "Arn": failure.arn, "Detail": failure.detail, "Reason": failure.reason }
        }),
        (None, Some(protection)) => json!({
            "protection": {
                "ExpirationDate": json::time(protection.expiration_date.as_ref().map(unix_ms)),
                "ProtectionEnabled": protection.protection_enabled(),
                "TaskArn": protection.task_arn,
            }
        }),
        (None, None) => Value::Null,
    };
    json::response(StatusCode::OK, document)
}

fn error_response(status: StatusCode, arn: &str, code: &str, message: &str) -> Response {
    json::response(status, json!({ "error": { "Arn": arn, "Code": code, "Message": message } }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_names_are_case_insensitive_and_unknown_ones_are_rejected() {
        for body in [
            r#"{"ProtectionEnabled": true, "ExpiresInMinutes": 5}"#,
            r#"{"protectionEnabled": true, "EXPIRESINMINUTES": 5}"#,
        ] {
            let wanted = parse_request(body.as_bytes()).unwrap();
            assert_eq!((wanted.protection_enabled, wanted.expires_in_minutes), (true, Some(5)), "{body}");
        }
        for body in ["{}", r#"{"ProtectionEnabled": true, "Expires": 5}"#, "[]", ""] {
            assert!(parse_request(body.as_bytes()).is_err(), "{body}");
        }
    }
}
