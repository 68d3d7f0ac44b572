//! The job that calls the lifecycle hooks that have a URL: it posts the details of the deployment, and records the
//! response.
//!
//! A hook is called until it responds with SUCCEEDED or FAILED, or the service's planner ends it at its timeout. The
//! `hookDetails` of a response are sent with the next call. A new leader starts again with the configured details.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use berth_process::telemetry::chain;
use berth_state::command::Command;
use berth_state::state::{State, View};
use berth_types::core::id::{HookId, ServiceDeploymentId, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::RecordHook;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::rollout::HookStatus;
use berth_types::ecs::service::settings::HookTarget;
use bytes::Bytes;
use http::Response;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, Worker};
use crate::limits::{HOOK_CALLS, WEBHOOK_TIMEOUT};
use crate::web;

/// The default delay before a hook that is in progress is called again. Source: ECS developer guide, lifecycle hooks, `callBackDelay`.
const DEFAULT_CALLBACK_DELAY: Duration = Duration::from_secs(30);

/// The delay before a hook that could not be reached is called again.
const RETRY: Duration = Duration::from_secs(5);

/// The minimum interval between two calls of one hook, and between two scans for running hooks.
const MIN_INTERVAL: Duration = Duration::from_millis(500);

/// The job that calls the URLs of deployment lifecycle hooks.
pub(super) struct Hooks {
    job: Job,
    /// The `hookDetails` of each hook's last response.
    details: Mutex<BTreeMap<RegionalKey<Key>, Value>>,
}

/// One run of a hook.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(ServiceKey, HookId);

/// The request to a hook that is in progress.
struct Call {
    deployment: ServiceDeploymentId,
    hook: HookId,
    url: String,
    body: Value,
}

/// The parsed response of a lifecycle hook.
#[derive(Debug, PartialEq, Eq)]
enum HookResponse {
    Finished(HookStatus, String),
    /// The hook has not finished. Call it again after this delay, passing these details if there are any.
    InProgress(Duration, Option<Value>),
    /// The server is overloaded, and sent this `Retry-After`.
    Busy(Duration),
}

// === impl Hooks ===

impl Worker for Hooks {
    type Key = RegionalKey<Key>;

    fn new(job: &Job) -> Self {
        Self { job: job.clone(), details: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        let settings = Settings::new("hook", DEFAULT_CALLBACK_DELAY);
        Settings {
            on_change: Some(MIN_INTERVAL),
            concurrency: HOOK_CALLS,
            backoff: (RETRY, RETRY),
            ..settings
        }
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| {
            let keys = |service: &Service| -> Vec<Key> {
                calls(state, service).into_iter().map(|call| Key(service.key.clone(), call.hook)).collect()
            };
            state.services().flat_map(|service| keys(service)).collect()
        })
    }

    async fn round(&self, at: Self::Key, _: Timestamp) -> Outcome {
        let Some(mut call) = self.find(&at) else {
            self.details.lock().remove(&at);
            return Outcome::quiescent("the hook has ended");
        };
        if let Some(details) = self.details.lock().get(&at) {
            call.body["hookDetails"] = details.clone();
        }
        let (status, reason) = match self.post(&call).await.as_ref().map(parse_response) {
            Err(error) => return Outcome::failed(format!("cannot call the hook: {}", chain(error))),
            Ok(HookResponse::Busy(delay)) => {
                return Outcome::failed("the hook sent Retry-After").not_before(delay);
            }
            Ok(HookResponse::InProgress(delay, details)) => {
                self.details.lock().extend(details.map(|details| (at, details)));
                return Outcome::quiescent("the hook is in progress").not_before(delay.max(MIN_INTERVAL));
            }
            Ok(HookResponse::Finished(status, reason)) => (status, reason),
        };
        let record =
            RecordHook { key: at.key.0.clone(), id: call.deployment, hook: call.hook, status, reason };
        match self.job.proposer.propose(Command::RecordHook(record).in_region(at.region.as_ref())).await {
            Ok(_) => Outcome::done(1, "recorded the response of the hook").not_before(DEFAULT_CALLBACK_DELAY),
            Err(error) => Outcome::failed(format!("cannot record the response of the hook: {error}")),
        }
    }
}

impl Hooks {
    fn find(&self, regional_key: &RegionalKey<Key>) -> Option<Call> {
        let (state, Key(service, hook)) =
            (self.job.feed.view().in_region(regional_key.region.as_ref()), &regional_key.key);
        calls(&state, state.service(service)?).into_iter().find(|call| call.hook == *hook)
    }

    async fn post(&self, call: &Call) -> Result<Response<Bytes>, web::Error> {
        self.job
            .web
            .send(web::post_json(&call.url, call.body.to_string())?, web::Body::Read, WEBHOOK_TIMEOUT)
            .await
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.0, self.1)
    }
}

/// Returns the requests for a service's hooks that have a URL and are in progress.
fn calls(state: &State, service: &Service) -> Vec<Call> {
    let mut calls = Vec::new();
    let Some(deployment) = service.records.current() else { return calls };
    for run in deployment.hooks.iter().filter(|run| run.status == HookStatus::InProgress) {
        let at = usize::try_from(run.hook).unwrap_or(usize::MAX);
        let Some(hook) = service.settings.hooks.get(at) else { continue };
        let HookTarget::Webhook(url) = &hook.target else { continue };
        let scope = state.scope();
        let body = json!({
            "serviceArn": scope.service(&service.key),
            "serviceDeploymentArn": scope.service_deployment(&service.key, deployment.id),
            "targetServiceRevisionArn": scope.service_revision(&service.key, deployment.target),
            "lifecycleStage": run.stage.as_str(),
            "hookId": run.id.to_string(),
            "hookDetails": hook.details.as_ref().map(|details| value(details)),
        });
        calls.push(Call { deployment: deployment.id, hook: run.id, url: url.clone(), body });
    }
    calls
}

fn value(value: &prost_types::Value) -> Value {
    use prost_types::value::Kind;
    match &value.kind {
        None | Some(Kind::NullValue(_)) => Value::Null,
        Some(Kind::NumberValue(number)) => json!(number),
        Some(Kind::StringValue(text)) => json!(text),
        Some(Kind::BoolValue(truth)) => json!(truth),
        Some(Kind::StructValue(object)) => {
            object.fields.iter().map(|(name, one)| (name.clone(), self::value(one))).collect()
        }
        Some(Kind::ListValue(list)) => list.values.iter().map(self::value).collect(),
    }
}

fn parse_response(response: &Response<Bytes>) -> HookResponse {
    match (response.status(), web::retry_after(response)) {
        (status, _) if status.is_success() => read(response.body()),
        (status, Some(delay)) if matches!(status.as_u16(), 429 | 503) => HookResponse::Busy(delay),
        (status, _) => failed(format!("It responded with {status}.")),
    }
}

fn failed(reason: String) -> HookResponse {
    HookResponse::Finished(HookStatus::Failed, reason)
}

/// Parses a hook's response as ECS does for a Lambda function: `hookStatus`, `callBackDelay` in seconds, and
/// `hookDetails`. A response without a valid `hookStatus` fails the hook.
fn read(body: &[u8]) -> HookResponse {
    let Ok(response) = serde_json::from_slice::<Value>(body) else {
        return failed("Its response is not JSON.".to_owned());
    };
    let delay = response
        .get("callBackDelay")
        .and_then(Value::as_u64)
        .map_or(DEFAULT_CALLBACK_DELAY, Duration::from_secs);
    match response.get("hookStatus").and_then(Value::as_str) {
        Some("SUCCEEDED") => HookResponse::Finished(HookStatus::Succeeded, String::new()),
        Some("FAILED") => failed("It responded with FAILED.".to_owned()),
        Some("IN_PROGRESS") => HookResponse::InProgress(delay, response.get("hookDetails").cloned()),
        Some(other) => failed(format!("Its hookStatus is {:?}.", format!("{other:.100}"))),
        None => failed("Its response has no hookStatus.".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_succeeded_status_is_a_success() {
        let rows = [
            (r#"{"hookStatus":"SUCCEEDED"}"#, HookResponse::Finished(HookStatus::Succeeded, String::new())),
            (r#"{"hookStatus":"FAILED"}"#, failed("It responded with FAILED.".into())),
            (r#"{"hookStatus":"IN_PROGRESS"}"#, HookResponse::InProgress(Duration::from_secs(30), None)),
            (
                r#"{"hookStatus":"IN_PROGRESS","callBackDelay":5,"hookDetails":{"step":2}}"#,
                HookResponse::InProgress(Duration::from_secs(5), Some(json!({"step": 2}))),
            ),
            (r#"{"hookStatus":"MAYBE"}"#, failed(r#"Its hookStatus is "MAYBE"."#.into())),
            ("{}", failed("Its response has no hookStatus.".into())),
            ("ok", failed("Its response is not JSON.".into())),
        ];
        for (body, expected) in rows {
            assert_eq!(read(body.as_bytes()), expected, "{body}");
        }
    }

    #[test]
    fn an_error_status_fails_the_hook() {
        let response = Response::builder().status(404).body(Bytes::from(r#"{"hookStatus":"SUCCEEDED"}"#));
        assert_eq!(parse_response(&response.unwrap()), failed("It responded with 404 Not Found.".into()));
    }
}
