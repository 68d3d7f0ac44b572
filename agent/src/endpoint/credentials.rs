//! A task's credentials among its files, where they outlive the agent and never reach a disk.

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use berth_proto::agent::v1::GetTaskCredentialsResponse as Credentials;
use berth_proto::rpc::Portable as _;
use prost::Message as _;

use crate::task_files::TaskFiles;

/// The other files start with the name of a container, which has no dot.
const FILE: &str = ".credentials";

pub(crate) fn save(files: &TaskFiles, task_id: &str, credentials: &Credentials) {
    if let Err(error) = files.write_private(task_id, FILE, &credentials.encode_to_vec()) {
        tracing::info!(
            task = task_id,
            %error,
            "cannot cache a task's credentials; they will be unavailable while the agent is down"
        );
    }
}

/// The saved credentials, if they are still valid at `at_ms`.
pub(crate) fn load(files: &TaskFiles, task_id: &str, at_ms: i64) -> Option<Credentials> {
    let saved = Credentials::read(&std::fs::read(files.path(task_id, FILE)).ok()?).ok()?;
    (saved.expiration?.seconds > at_ms / 1_000).then_some(saved)
}

/// The response that AWS's SDKs expect.
pub(crate) fn show(credentials: &Credentials) -> Response {
    let body = serde_json::json!({
        "RoleArn": credentials.role_arn,
        "AccessKeyId": credentials.access_key_id,
        "SecretAccessKey": credentials.secret_access_key,
        "Token": credentials.session_token,
        "Expiration": credentials.expiration.unwrap_or_default().to_string(),
    });
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
