//! Serves the credentials of a task's IAM role. They are fetched from a controller and cached until they are close to
//! expiry.
//!
//! SDKs wait only a second or two, and a controller may have to call AWS. A fetch therefore outlives the request that
//! started it, and a slow one does not hold back credentials that are still valid.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::json;
use super::server::Server;
use crate::controllers::{REQUEST_TIMEOUT, request};
use crate::endpoint::credentials::{Kind, load, save, to_response};
use crate::limits::TASKS_PER_INSTANCE;
use crate::task::unix_ms;

/// Cached credentials with less validity left than this are renewed, unless they name another time. Clients refresh 15
/// minutes before expiry, and must then get credentials that last longer.
const MIN_VALIDITY_MS: i64 = 60 * 60 * 1_000;
/// How long a request waits for a renewal before it gets the older credentials.
const RENEWAL_WAIT: Duration = Duration::from_millis(500);
/// The pause between two fetches for one task, so that a task cannot flood the controllers or AWS.
const FETCH_PAUSE: Duration = Duration::from_secs(1);

type Issued = wire::GetTaskCredentialsResponse;

/// The cache of role credentials, by task id.
pub(super) struct Credentials {
    entries: Mutex<HashMap<(String, Kind), watch::Sender<Entry>>>,
    shutdown: Shutdown,
}

#[derive(Default)]
struct Entry {
    issued: Option<Issued>,
    /// Why the last fetch failed.
    error: Option<String>,
    is_fetching: bool,
    fetched_at: Option<Instant>,
}

/// Builds an error response with the `{code, message}` body that AWS clients expect.
pub(super) fn error_response(status: StatusCode, code: &str, message: &str) -> Response {
    json::response(status, json!({ "code": code, "message": message, "HTTPErrorCode": status.as_u16() }))
}

// === impl Credentials ===

impl Credentials {
    pub(super) fn new(shutdown: Shutdown) -> Self {
        Self { entries: Mutex::default(), shutdown }
    }

    /// Returns a task's entry. A new one starts with the `saved` credentials.
    fn entry(
        &self,
        task_id: &str,
        kind: Kind,
        saved: impl FnOnce() -> Option<Issued>,
    ) -> watch::Sender<Entry> {
        let (mut entries, key) = (self.entries.lock(), (task_id.to_owned(), kind));
        if entries.len() >= 2 * TASKS_PER_INSTANCE && !entries.contains_key(&key) {
            // Most entries are of stopped tasks. The others are loaded from their files again.
            entries.retain(|_, entry| entry.borrow().is_fetching);
        }
        entries
            .entry(key)
            .or_insert_with(|| watch::Sender::new(Entry { issued: saved(), ..Entry::default() }))
            .clone()
    }

    /// Returns an entry's credentials, and renews them with `fetch` if that is due.
    async fn get(
        &self,
        entry: watch::Sender<Entry>,
        now_ms: i64,
        fetch: impl Future<Output = Result<Issued, String>> + Send + 'static,
    ) -> Result<Issued, String> {
        let mut changes = entry.subscribe();
        if entry.send_if_modified(|entry| entry.start_fetch(now_ms)) {
            self.shutdown.spawn("task-credentials", OnError::Log, async move {
                let result = fetch.await;
                entry.send_modify(|entry| entry.end_fetch(result));
                Ok::<(), Infallible>(())
            });
        }
        let wait = if changes.borrow().valid(now_ms).is_some() { RENEWAL_WAIT } else { REQUEST_TIMEOUT };
        drop(timeout(wait, changes.wait_for(|entry| !entry.is_fetching)).await);
        let entry = changes.borrow();
        // The host's clock may be wrong, so the credentials of a successful fetch are served even if they seem expired.
        let newest = entry.issued.as_ref().filter(|_| entry.error.is_none() && !entry.is_fetching);
        let cause = entry.error.as_deref().unwrap_or("no controller has responded");
        entry.valid(now_ms).or(newest).cloned().ok_or_else(|| cause.to_owned())
    }
}

// === impl Entry ===

impl Entry {
    fn valid(&self, at_ms: i64) -> Option<&Issued> {
        self.issued
            .as_ref()
            .filter(|issued| issued.expiration.as_ref().map(unix_ms).unwrap_or_default() > at_ms)
    }

    /// Marks a fetch as running if one is due, and returns whether it did.
    fn start_fetch(&mut self, now_ms: i64) -> bool {
        let named = self.issued.as_ref().map(|issued| i64::from(issued.renew_before_seconds) * 1_000);
        let is_due = !self.is_fetching
            && self.valid(now_ms + named.filter(|ms| *ms > 0).unwrap_or(MIN_VALIDITY_MS)).is_none()
            && self.fetched_at.is_none_or(|at| at.elapsed() >= FETCH_PAUSE);
        self.is_fetching |= is_due;
        is_due
    }

    fn end_fetch(&mut self, result: Result<Issued, String>) {
        (self.is_fetching, self.fetched_at) = (false, Some(Instant::now()));
        match result {
            Ok(issued) => (self.issued, self.error) = (Some(issued), None),
            Err(error) => self.error = Some(error),
        }
    }
}

// === impl Server ===

impl Server {
    pub(super) async fn credentials(self: Arc<Self>, id: &str, kind: Kind) -> Response {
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
        let now_ms = self.parts.clock.unix_ms();
        let entry = self
            .credentials
            .entry(task_id, kind, || load(self.parts.files.as_deref()?, task_id, kind, now_ms));
        let fetch = Box::pin(Arc::clone(&self).renew_credentials(task_id.to_owned(), kind));
        match self.credentials.get(entry, now_ms, fetch).await {
            Ok(issued) => to_response(&issued),
            Err(cause) => {
                let text = format!("CredentialsV2Request: Credentials uninitialized for ID: {cause}");
                error_response(StatusCode::SERVICE_UNAVAILABLE, "CredentialsUninitialized", &text)
            }
        }
    }

    async fn renew_credentials(self: Arc<Self>, task_id: String, kind: Kind) -> Result<Issued, String> {
        let result = self.fetch_credentials(&task_id, kind).await;
        match (&result, self.parts.files.as_deref()) {
            (Ok(issued), Some(files)) => save(files, &task_id, kind, issued),
            (Ok(_), None) => {}
            (Err(error), _) => tracing::info!(task = task_id, error, "cannot get credentials for a task"),
        }
        result
    }

    async fn fetch_credentials(&self, task_id: &str, kind: Kind) -> Result<Issued, String> {
        let mut client = self.parts.controllers.client().ok_or("no controller is reachable")?;
        let question = wire::GetTaskCredentialsRequest {
            container_instance_id: self.parts.instance_id.clone(),
            task_id: task_id.to_owned(),
            for_berth: kind == Kind::Berth,
        };
        // The request's own deadline does not cover a controller that freezes in the middle of its response.
        let response = timeout(REQUEST_TIMEOUT, client.get_task_credentials(request(question))).await;
        let response = response.map_err(|_| "no controller has responded")?;
        response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use berth_types::core::time::Timestamp;
    use tokio::time::{advance, sleep};

    use super::*;

    const MINUTE_MS: i64 = 60_000;

    /// Requests credentials in `minute`. A fetch would take `seconds`, and return this key for an hour, or this error.
    async fn key(
        cache: &Credentials,
        minute: i64,
        seconds: u64,
        result: Result<&'static str, &'static str>,
    ) -> String {
        let fetch = async move {
            sleep(Duration::from_secs(seconds)).await;
            let expiration = Some(Timestamp::from_unix_ms((minute + 60) * MINUTE_MS).to_message());
            let access_key_id = result.map_err(str::to_owned)?.to_owned();
            Ok(Issued { access_key_id, expiration, renew_before_seconds: 1_800, ..Issued::default() })
        };
        let served = cache.get(cache.entry("task", Kind::Default, || None), minute * MINUTE_MS, fetch).await;
        served.map_or_else(|cause| cause, |issued| issued.access_key_id)
    }

    #[tokio::test(start_paused = true)]
    async fn credentials_are_renewed_when_due_and_outlast_failures_until_they_expire() {
        let cache = Credentials::new(Shutdown::new());
        let steps = [
            (0, Ok("first"), "first"),
            (29, Ok("early"), "first"),
            (31, Ok("second"), "second"),
            (90, Err("denied"), "second"),
            (92, Err("denied"), "denied"),
        ];
        for (minute, fetched, served) in steps {
            advance(FETCH_PAUSE).await;
            assert_eq!(key(&cache, minute, 0, fetched).await, served, "{minute}");
        }
        assert_eq!(key(&cache, 92, 0, Ok("too soon")).await, "denied");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_fetch_outlives_its_request_and_does_not_delay_valid_credentials() {
        let cache = Credentials::new(Shutdown::new());
        assert!(timeout(Duration::from_secs(2), key(&cache, 0, 3, Ok("first"))).await.is_err());
        assert_eq!(key(&cache, 0, 0, Ok("duplicate")).await, "first");
        advance(FETCH_PAUSE).await;
        assert_eq!(key(&cache, 45, 3, Ok("second")).await, "first");
        advance(Duration::from_secs(3)).await;
        assert_eq!(key(&cache, 45, 0, Ok("duplicate")).await, "second");
    }
}
