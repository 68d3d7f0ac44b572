//! Saves a task's role credentials with its in-memory files, where they survive an agent restart and never reach a
//! disk.

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use berth_proto::agent::v1::GetTaskCredentialsResponse as Credentials;
use berth_proto::rpc::Portable as _;
use prost::Message as _;

use crate::task_files::TaskFiles;

/// Which credentials a task asks for. They differ only if its role names an AWS role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    /// Those at the URI that SDKs are given.
    Default,
    /// Those for Berth's own API.
    Berth,
}

pub(crate) fn save(files: &TaskFiles, task_id: &str, kind: Kind, credentials: &Credentials) {
    if let Err(error) = files.write_private(task_id, kind.file(), &credentials.encode_to_vec()) {
        tracing::info!(
            task = task_id,
            %error,
            "cannot cache a task's credentials; they will be unavailable while the agent is down"
        );
    }
}

/// Returns the task's saved credentials, if they are still valid at `at_ms`.
pub(crate) fn load(files: &TaskFiles, task_id: &str, kind: Kind, at_ms: i64) -> Option<Credentials> {
    let saved = Credentials::read(&std::fs::read(files.path(task_id, kind.file())).ok()?).ok()?;
    (saved.expiration?.seconds > at_ms / 1_000).then_some(saved)
}

/// Renders credentials as the JSON response that AWS SDKs expect.
pub(crate) fn to_response(credentials: &Credentials) -> Response {
    let body = serde_json::json!({
        "RoleArn": credentials.role_arn,
        "AccessKeyId": credentials.access_key_id,
        "SecretAccessKey": credentials.secret_access_key,
        "Token": credentials.session_token,
        "Expiration": credentials.expiration.unwrap_or_default().to_string(),
    });
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

// === impl Kind ===

impl Kind {
    pub(crate) fn route(self) -> &'static str {
        match self {
            Self::Default => "/v2/credentials/{id}",
            Self::Berth => "/v2/credentials/{id}/berth",
        }
    }

    /// The name of the credentials file. It cannot collide with a task's other files: their names start with a
    /// container name, and so never with a dot.
    fn file(self) -> &'static str {
        match self {
            Self::Default => ".credentials",
            Self::Berth => ".berth-credentials",
        }
    }
}
