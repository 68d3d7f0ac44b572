//! Builds the JSON responses of the task endpoint, omitting fields whose value is unknown.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use serde_json::Value;

/// Builds a JSON response. Null fields are omitted, as the ECS agent omits them.
pub(super) fn response(status: StatusCode, mut value: Value) -> Response {
    prune(&mut value);
    (status, [(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response()
}

/// Formats a Unix time as an RFC 3339 JSON string, or as null for `None`.
pub(super) fn time(unix_ms: Option<i64>) -> Value {
    unix_ms.map_or(Value::Null, |at| crate::task::timestamp(at).to_string().into())
}

fn prune(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(prune);
        }
        Value::Array(entries) => entries.iter_mut().for_each(prune),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
