//! Authorises and serves a task's requests to inject faults into its own network. The response messages match those of
//! the ECS agent.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as ecs;
use serde_json::json;

use super::json;
use super::server::{Caller, Shared, not_found};
use crate::fault::{self, FaultError};

/// Serves a request to start, stop or check a network fault.
pub(super) async fn inject(
    State(server): Shared,
    Path((id, kind, step)): Path<(String, String, String)>,
    body: bytes::Bytes,
) -> Response {
    let Some(title) = fault::title(&kind, &step) else { return StatusCode::NOT_FOUND.into_response() };
    let order = match fault::parse(&kind, &step, &body) {
        Ok(order) => order,
        Err(text) => return error_response(StatusCode::BAD_REQUEST, &text),
    };
    let Some(caller) = server.caller(&id).await else { return not_found(&id, "fault injection") };
    if let Err(text) = check(&caller) {
        return error_response(StatusCode::BAD_REQUEST, &text);
    }
    let task = &caller.task.desired;
    match server.parts.faults.execute(task, order).await {
        Ok(status) => {
            tracing::info!(
                task = task.id,
                request = title,
                status,
                "a task started a network fault injection"
            );
            json::response(StatusCode::OK, json!({ "Status": status }))
        }
        Err(FaultError::Running(what)) => error_response(
            StatusCode::CONFLICT,
            &format!("There is already one network {what} fault running"),
        ),
        Err(FaultError::TimedOut) => {
            error_response(StatusCode::INTERNAL_SERVER_ERROR, &format!("{title}: request timed out"))
        }
        Err(FaultError::Failed(error)) => {
            tracing::warn!(task = task.id, request = title, error, "cannot inject a fault");
            error_response(StatusCode::INTERNAL_SERVER_ERROR, "internal error")
        }
    }
}

/// Returns an error unless the calling task enables fault injection and uses the `host` or `awsvpc` network mode.
fn check(caller: &Caller) -> Result<(), String> {
    let task = &caller.task.desired;
    if !task.definition.message.enable_fault_injection() {
        return Err(format!("enableFaultInjection is not enabled for task: {}", task.arn));
    }
    match task.definition.network_mode() {
        ecs::NetworkMode::Host | ecs::NetworkMode::Awsvpc => Ok(()),
        other => {
            let mode = other.aws_name();
            Err(format!("{mode} mode is not supported. Please use either host or awsvpc mode."))
        }
    }
}

fn error_response(status: StatusCode, text: &str) -> Response {
    json::response(status, json!({ "Error": text }))
}
