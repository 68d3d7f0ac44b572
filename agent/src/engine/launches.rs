//! The spans of each task's launch and first health verdict. Without a collector, this holds nothing.

use std::collections::BTreeMap;

use berth_process::telemetry::Span;
use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1::HealthStatus;
use berth_types::ecs::service::STABLE_RUN;
use berth_types::ecs::task::step::Action;

use crate::task::{Task, unix_ms};

/// The traced tasks by id, until they are healthy, unhealthy or stopping.
#[derive(Default)]
pub(super) struct Launches(BTreeMap<String, Launch>);

struct Launch {
    /// Ends when the task is running.
    span: Option<Span>,
    traceparent: String,
    running_since_ms: Option<i64>,
}

// === impl Launches ===

impl Launches {
    /// Returns the parent for the span of `action`. It is empty for a stop or a late restart, which no deployment caused.
    pub(super) fn parent(&mut self, task: &Task, action: Action, now_ms: i64) -> &str {
        let desired = task.desired();
        if matches!(action, Action::Stop | Action::Discard) {
            return "";
        }

        if !self.0.contains_key(&desired.id)
            && matches!(task.last_status(), "PROVISIONING" | "PENDING")
            && let Some(span) = Span::begin_at("launch task", &desired.traceparent, task.arrived_at_ms())
        {
            let span = span
                .with("task", &desired.id)
                .with("cluster", &desired.cluster)
                .with("group", &desired.group);
            let launch = Launch { traceparent: span.traceparent(), span: Some(span), running_since_ms: None };
            self.0.insert(desired.id.clone(), launch);
        }
        match self.0.get(&desired.id) {
            Some(launch) if launch.is_recent(now_ms) => &launch.traceparent,
            _ => "",
        }
    }

    /// Ends the spans that a task's new report decides.
    pub(super) fn observe(&mut self, task: &Task, report: &wire::TaskReport, now_ms: i64) {
        let id = &report.task_id;
        let Some(launch) = self.0.get_mut(id) else {
            // The host has rejected the task before its first operation.
            let was_rejected =
                report.stopped_at.is_some() && report.pull_started_at.is_none() && report.stop_code.is_some();
            if was_rejected
                && let Some(span) =
                    Span::begin_at("launch task", &task.desired().traceparent, task.arrived_at_ms())
            {
                span.with("task", id).end(Some(&report.stopped_reason));
            }
            return;
        };

        launch.running_since_ms = report.started_at.as_ref().map(unix_ms);
        let Some(since_ms) = launch.running_since_ms else {
            if report.stopped_at.is_some()
                && let Some(span) = self.0.remove(id).and_then(|launch| launch.span)
            {
                span.end(failure(report).as_deref());
            }
            return;
        };

        if let Some(span) = launch.span.take() {
            span.end_at(since_ms, None);
        }

        let outcome = match health(task, report) {
            Some(HealthStatus::Healthy) => Some(("wait for health", None)),
            Some(HealthStatus::Unhealthy) => {
                Some(("wait for health", Some("The task failed its container health checks.".to_owned())))
            }
            _ if !task.is_stopping() => return,
            Some(_) => failure(report).map(|reason| ("wait for health", Some(reason))),
            None => {
                let has_crashed = report
                    .containers
                    .iter()
                    .any(|container| container.exit_code.is_some_and(|code| code != 0));
                if has_crashed && launch.is_recent(now_ms) {
                    failure(report).map(|reason| ("run task", Some(reason)))
                } else {
                    None
                }
            }
        };

        if let Some((name, error)) = outcome
            && let Some(span) = Span::begin_at(name, &launch.traceparent, since_ms)
        {
            span.with("task", id).end(error.as_deref());
        }
        self.0.remove(id);
    }
}

impl Launch {
    fn is_recent(&self, now_ms: i64) -> bool {
        self.running_since_ms.is_none_or(|since| u128::from(now_ms.abs_diff(since)) < STABLE_RUN.as_millis())
    }
}

/// Returns the worse result of the task definition's and the images' health checks, or `None` if neither has any.
fn health(task: &Task, report: &wire::TaskReport) -> Option<HealthStatus> {
    let definition = &task.desired().definition;
    let mut containers = definition.containers.iter().zip(&definition.order);
    let has_own = containers.any(|(container, order)| order.essential && container.health_check.is_some());
    let of_image = report.image_health_status.map(|_| report.image_health_status());
    let results = has_own.then(|| report.health_status()).into_iter().chain(of_image);
    results.max_by_key(|status| (*status == HealthStatus::Unhealthy, *status != HealthStatus::Healthy))
}

/// Returns why a task has stopped by itself, or `None` if a controller has stopped it.
fn failure(report: &wire::TaskReport) -> Option<String> {
    let mut exits = String::new();
    for container in &report.containers {
        if let Some(code) = container.exit_code
            && code != 0
        {
            exits.push_str(&format!("; {} exited with {code}", container.name));
        }
    }
    report.stop_code.map(|_| format!("{}{exits}", report.stopped_reason))
}
