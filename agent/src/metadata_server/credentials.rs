//! Serves the credentials of a task's IAM role. They are fetched from a controller and cached until they are close to
//! expiry.

use std::collections::HashMap;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use berth_proto::agent::v1 as wire;
use parking_lot::Mutex;
use serde_json::json;

use super::json;
use super::server::Server;
use crate::controllers::request;
use crate::endpoint::credentials::{load, save, to_response};
use crate::limits::TASKS_PER_INSTANCE;
use crate::task::unix_ms;

/// Cached credentials with less validity left than this are renewed. Clients refresh 15 minutes before expiry, and must
/// then get credentials that last longer.
const MIN_VALIDITY_MS: i64 = 60 * 60 * 1_000;

/// The cache of role credentials, by task id.
#[derive(Default)]
pub(super) struct Credentials(Mutex<HashMap<String, Arc<wire::GetTaskCredentialsResponse>>>);

/// Builds an error response with the `{code, message}` body that AWS clients expect.
pub(super) fn error_response(status: StatusCode, code: &str, message: &str) -> Response {
    json::response(status, json!({ "code": code, "message": message, "HTTPErrorCode": status.as_u16() }))
}

// === impl Credentials ===

impl Credentials {
    /// Returns the task's cached credentials if they expire later than `after_ms`.
    fn get_valid(&self, task_id: &str, after_ms: i64) -> Option<Arc<wire::GetTaskCredentialsResponse>> {
        self.0.lock().get(task_id).filter(|kept| expires_at_ms(kept) > after_ms).cloned()
    }

    fn insert(&self, task_id: &str, made: Arc<wire::GetTaskCredentialsResponse>, now_ms: i64) {
        let mut kept = self.0.lock();
        if kept.len() >= TASKS_PER_INSTANCE {
            kept.retain(|_, kept| expires_at_ms(kept) > now_ms);
        }
        if kept.len() < TASKS_PER_INSTANCE {
            kept.insert(task_id.to_owned(), made);
        }
    }
}

fn expires_at_ms(credentials: &wire::GetTaskCredentialsResponse) -> i64 {
    credentials.expiration.as_ref().map(unix_ms).unwrap_or_default()
}

// === impl Server ===

impl Server {
    pub(super) async fn credentials(&self, id: &str) -> Response {
        let unknown = || {
            let text = "CredentialsV2Request: Credentials not found";
            error_response(StatusCode::BAD_REQUEST, "InvalidIdInRequest", text)
        };
        let Some(task_id) = self.endpoint.credentials(id) else { return unknown() };
        let is_over = match self.parts.engine.task(task_id).await {
            Some(task) => task.is_finished,
            // The task engine did not return the task. That means the task has finished, unless the engine itself has
            // stopped: during a shutdown, the engine stops before this server.
            None => self.parts.engine.active().await.is_some(),
        };
        if is_over {
            return unknown();
        }
        let (now_ms, files) = (self.parts.clock.unix_ms(), self.parts.files.as_deref());
        if self.credentials.get_valid(task_id, now_ms).is_none()
            && let Some(saved) = files.and_then(|files| load(files, task_id, now_ms))
        {
            self.credentials.insert(task_id, Arc::new(saved), now_ms);
        }
        if let Some(kept) = self.credentials.get_valid(task_id, now_ms + MIN_VALIDITY_MS) {
            return to_response(&kept);
        }
        match self.fetch_credentials(task_id).await {
            Ok(made) => {
                if let Some(files) = files {
                    // The lock prevents concurrent writes to the credentials file.
                    let _writing = self.credentials.0.lock();
                    save(files, task_id, &made);
                }
                let made = Arc::new(made);
                self.credentials.insert(task_id, Arc::clone(&made), now_ms);
                to_response(&made)
            }
            Err(error) => match self.credentials.get_valid(task_id, now_ms) {
                Some(kept) => to_response(&kept),
                None => {
                    tracing::info!(task = task_id, error, "cannot get credentials for a task");
                    let text = "CredentialsV2Request: Credentials uninitialized for ID";
                    error_response(StatusCode::SERVICE_UNAVAILABLE, "CredentialsUninitialized", text)
                }
            },
        }
    }

    async fn fetch_credentials(&self, task_id: &str) -> Result<wire::GetTaskCredentialsResponse, String> {
        let mut client = self.parts.controllers.client().ok_or("no controller is reachable")?;
        let question = wire::GetTaskCredentialsRequest {
            for_berth: false,
            container_instance_id: self.parts.instance_id.clone(),
            task_id: task_id.to_owned(),
        };
        let response = client.get_task_credentials(request(question)).await;
        response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    }
}
