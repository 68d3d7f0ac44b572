//! Builds the texts of service events, and detects duplicate events. Source: ECS service event messages.

use std::fmt;
use std::time::Duration;

use berth_proto::convention::phrase;
use berth_types::core::id::DeploymentId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::capacity_provider::CAPACITY_TIMEOUT;
use berth_types::ecs::service::rollout::TaskFailure;
use berth_types::ecs::service::shifting::ALL;
use berth_types::ecs::service::{Deployment, NewEvent, Service, ServiceAction};

use crate::placement::dedup_key;

/// The interval after which a service event is repeated if its condition persists. Source: ECS developer guide, service
/// event messages.
const REPEATED_AFTER: Duration = Duration::from_secs(6 * 3600);

/// Source: ECS, `rolloutStateReason`.
const BREAKER_PREFIX: &str = "ECS deployment circuit breaker: ";

/// Why a deployment or a rollback has failed. ECS words the failures of its circuit breaker differently in each place.
pub(super) enum FailureReason {
    /// The failed tasks have reached the circuit breaker's threshold.
    Breaker,
    /// The circuit breaker has tripped for the health check of an image.
    ImageHealthCheck,
    /// No instance could ever run the tasks.
    NoSuitableInstance,
    /// Any other cause, as a sentence.
    Other(String),
}

pub(super) fn steady(service: &Service) -> NewEvent {
    ServiceAction::SteadyState.with(format!("(service {}) has reached a steady state.", service.key.name))
}

pub(super) fn completed(service: &Service, deployment: DeploymentId) -> String {
    format!("(service {}) (deployment {deployment}) deployment completed.", service.key.name)
}

pub(super) fn stuck(service: &Service) -> String {
    format!(
        "(service {}) was unable to stop or start tasks during a deployment because of the service deployment \
         configuration. Update the minimumHealthyPercent or maximumPercent value and try again.",
        service.key.name
    )
}

pub(super) fn crash_loop(service: &Service) -> NewEvent {
    ServiceAction::TaskStartImpaired
        .with(format!("(service {}) is unable to consistently start tasks successfully.", service.key.name))
}

/// Returns the service event for PROVISIONING tasks that wait for capacity. `why` is one or more full sentences.
pub(super) fn waiting(service: &Service, supply: &str, why: &str) -> String {
    format!("(service {}) is waiting for capacity from the {supply}. {why}", service.key.name)
}

pub(super) fn timed_out(service: &Service) -> NewEvent {
    let name = &service.key.name;
    let minutes = CAPACITY_TIMEOUT.as_secs() / 60;
    ServiceAction::TaskPlacementFailure
        .with(format!("(service {name}) has stopped tasks that waited {minutes} minutes for capacity."))
}

/// Returns the reason given when a firing alarm fails a deployment.
pub(super) fn alarm(name: &str) -> String {
    format!("{} in the state ALARM.", phrase::alarm_detected(name))
}

/// Returns the service event with the warning that a deployment ignores its alarms. Without the warning, users would
/// assume that the alarms protect the deployment.
pub(super) fn alarms_ignored(service: &Service, deployment: DeploymentId, alarm: &str) -> String {
    format!(
        "(service {}) (deployment {deployment}) is ignoring its alarms: {alarm} was in the state ALARM when \
         it started.",
        service.key.name
    )
}

/// Returns the service event for a deployment alarm that does not exist.
pub(super) fn alarm_missing(service: &Service, deployment: DeploymentId, alarm: &str) -> String {
    let name = &service.key.name;
    format!(
        "(service {name}) (deployment {deployment}) cannot watch the alarm {alarm:.255}: it does not exist."
    )
}

/// Returns the reason given when a deployment cannot start because a listener rule already splits traffic between both
/// target groups.
pub(super) fn traffic_already_split(rule: &str, [first, second]: [&str; 2], share: u32) -> String {
    let left = percent(ALL - share);
    let right = percent(share);
    format!(
        "the rule {rule} sends {left} % to {first} and {right} % to {second}. A deployment can only start when \
         one of them receives all traffic."
    )
}

/// Returns the service event for a traffic shift that is paused because a listener rule was changed externally.
pub(super) fn weights_changed(
    service: &Service,
    deployment: DeploymentId,
    rule: &str,
    left: u32,
    found: Result<u32, String>,
) -> String {
    let found = match found {
        Ok(share) => format!("it now receives {} %", percent(share)),
        Err(reason) => reason,
    };
    format!(
        "(service {}) (deployment {deployment}) paused its traffic shift: the rule {rule} was set to send \
         it {} %, but {found}. Restore the rule, or stop the deployment.",
        service.key.name,
        percent(left)
    )
}

fn percent(share: u32) -> f64 {
    f64::from(share) / 10.0
}

/// Formats a failure reason as a `rolloutStateReason`.
pub(super) fn rollout_reason(reason: &FailureReason) -> String {
    match reason {
        FailureReason::Breaker | FailureReason::ImageHealthCheck | FailureReason::NoSuitableInstance => {
            format!("{BREAKER_PREFIX}{}", reason.cause())
        }
        FailureReason::Other(text) => text.clone(),
    }
}

pub(super) fn failed(service: &Service, deployment: DeploymentId, reason: &FailureReason) -> String {
    let reason = reason.cause();
    format!("(service {}) (deployment {deployment}) deployment failed: {reason}", service.key.name)
}

/// Returns the service event that describes a deployment's first failed task. It has none of the task's output, which not
/// every reader of events may see.
pub(super) fn first_failure(service: &Service, deployment: DeploymentId, failure: &TaskFailure) -> String {
    let name = &service.key.name;
    let TaskFailure { task, reason, .. } = failure;
    format!("(service {name}) (deployment {deployment}) first failure: (task {task}) {reason}.")
}

pub(super) fn rollback_failed(service: &Service, to: DeploymentId, reason: &FailureReason) -> String {
    let reason = reason.cause();
    format!("(service {}) rollback to deployment {to} failed: {reason}", service.key.name)
}

pub(super) fn rolling_back(service: &Service, to: DeploymentId) -> String {
    format!("(service {}) rolling back to deployment {to}.", service.key.name)
}

/// Returns the `rolloutStateReason` for the earlier deployment that a rollback puts back in progress.
pub(super) fn rolling_back_reason(reason: &FailureReason, to: DeploymentId) -> String {
    match reason {
        FailureReason::Breaker | FailureReason::NoSuitableInstance => {
            format!("{BREAKER_PREFIX}{} {to}.", phrase::ROLLING_BACK)
        }
        FailureReason::ImageHealthCheck | FailureReason::Other(_) => {
            format!("{reason} {} {to}.", phrase::ROLLING_BACK_SENTENCE)
        }
    }
}

/// Returns the service event that announces the next start attempt after several consecutive failures.
pub(super) fn next_attempt(
    service: &Service,
    deployment: &Deployment,
    at: Timestamp,
    now: Timestamp,
) -> String {
    let seconds = at.since(now).as_secs() + 1;
    let failures = deployment.crashes;
    let reason = deployment.trouble.last_failure.as_ref().map_or("", |failure| &failure.reason);
    format!(
        "(service {}) starts the next tasks in {seconds} s, after {failures} failures in a row. Last failure: {reason}",
        service.key.name
    )
}

/// Returns the stop reason for a task that its service stops for scale-in or a deployment.
pub(super) fn scaling_reason(deployment: DeploymentId) -> String {
    format!("Scaling activity initiated by (deployment {deployment})")
}

/// Returns whether `event` should be recorded. It is a duplicate if an equivalent event was recorded within
/// `REPEATED_AFTER`. Only events since the deployment began or the service was last steady are compared.
///
/// A repeat of the newest event is always a duplicate: `apply` would drop it, so the planner would propose it for ever.
pub(super) fn is_new(service: &Service, primary: &Deployment, now: Timestamp, event: &str) -> bool {
    if service.events.back().is_some_and(|newest| newest.message == event) {
        return false;
    }

    let resolved = steady(service);
    let said = dedup_key(event);
    let recent = service
        .events
        .iter()
        .rev()
        .take_while(|earlier| earlier.message != resolved.message())
        .take_while(|earlier| earlier.created_at >= primary.created_at)
        .take_while(|earlier| now.since(earlier.created_at) < REPEATED_AFTER);
    !recent.map(|earlier| dedup_key(&earlier.message)).any(|earlier| earlier == said)
}

// === impl FailureReason ===

impl FailureReason {
    /// Returns the sentence for a service event, which does not name the circuit breaker.
    fn cause(&self) -> &str {
        match self {
            Self::Breaker => "tasks failed to start.",
            Self::ImageHealthCheck => "a task fails its image's HEALTHCHECK.",
            Self::NoSuitableInstance => {
                "no container instance is large enough for a task, or has the attributes it requires."
            }
            Self::Other(text) => text,
        }
    }
}

/// The wording for the status reason of a service deployment.
impl fmt::Display for FailureReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Breaker | Self::ImageHealthCheck => write!(formatter, "{BREAKER_PREFIX}{}", self.cause()),
            Self::NoSuitableInstance | Self::Other(_) => formatter.write_str(self.cause()),
        }
    }
}
