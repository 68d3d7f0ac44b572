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
struct Wanted {
    protection_enabled: bool,
    expires_in_minutes: Option<i32>,
}

/// Parses the request body. Field names are case-insensitive, as in Go's JSON decoder, which the ECS agent uses.
fn read(body: &[u8]) -> serde_json::Result<Wanted> {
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
        self.ask_for_protection(caller, None).await
    }

    pub(super) async fn protect(&self, caller: &Caller, body: &[u8]) -> Response {
        match read(body) {
            Ok(wanted) => self.ask_for_protection(caller, Some(wanted)).await,
            Err(error) => {
                let arn = &caller.task.desired.arn;
                let text = format!("UpdateTaskProtection: invalid request: {error}");
                failed(StatusCode::BAD_REQUEST, arn, "InvalidParameterException", &text)
            }
        }
    }

    async fn ask_for_protection(&self, caller: &Caller, wanted: Option<Wanted>) -> Response {
        let task = &caller.task.desired;
        let Some(mut client) = self.parts.controllers.client() else {
            let text = "no controller is reachable; try again";
            return failed(StatusCode::GATEWAY_TIMEOUT, &task.arn, "RequestCanceled", text);
        };
        let question = wire::ProtectTaskRequest {
            container_instance_id: self.parts.instance_id.clone(),
            task_id: task.id.clone(),
            protection_enabled: wanted.as_ref().map(|wanted| wanted.protection_enabled),
            expires_in_minutes: wanted.and_then(|wanted| wanted.expires_in_minutes),
        };
        match client.protect_task(request(question)).await {
            Ok(answer) => show(&answer.into_inner()),
            Err(status) if status.code() == tonic::Code::InvalidArgument => {
                failed(StatusCode::BAD_REQUEST, &task.arn, "InvalidParameterException", status.message())
            }
            Err(status) => {
                failed(StatusCode::INTERNAL_SERVER_ERROR, &task.arn, "ServerException", status.message())
            }
        }
    }
}

fn show(answer: &wire::ProtectTaskResponse) -> Response {
    let document = match (&answer.failure, &answer.protection) {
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
    json::answer(StatusCode::OK, document)
}

fn failed(status: StatusCode, arn: &str, code: &str, message: &str) -> Response {
    json::answer(status, json!({ "error": { "Arn": arn, "Code": code, "Message": message } }))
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
            let wanted = read(body.as_bytes()).unwrap();
            assert_eq!((wanted.protection_enabled, wanted.expires_in_minutes), (true, Some(5)), "{body}");
        }
        for body in ["{}", r#"{"ProtectionEnabled": true, "Expires": 5}"#, "[]", ""] {
            assert!(read(body.as_bytes()).is_err(), "{body}");
        }
    }
}
