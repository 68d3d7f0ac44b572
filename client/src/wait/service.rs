//! Waits until services are stable: each has one deployment, and every desired task is healthy. If the awaited
//! deployment fails, the wait ends at once, whether or not it is rolled back. Failures of earlier deployments do not
//! count.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::convention::phrase;
use berth_proto::convention::primary;
use berth_proto::ecs::v1::{Deployment, DeploymentRolloutState, Service, ServiceEvent};
use tokio::time::Instant;

use super::POLL;
use super::diagnosis::{self, Narrator};
use super::machines::ScalingProgress;
use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::names::{lost, short};
use crate::report::Activity;
use crate::report::Event;
use crate::time::unix_ms;
use crate::traffic_shift::TrafficShifts;

/// Events up to this much older than the start of the wait are still shown. Otherwise slight clock skew between the CLI
/// and the controller could hide the events of the request that preceded the wait.
const CLOCK_SKEW_MS: i64 = 1_000;

/// The number of consecutive failed attempts to start tasks after which the CLI stops waiting. Without a circuit
/// breaker, the scheduler itself retries for ever. With the scheduler's backoff, these attempts give an application's
/// dependencies half a minute to come up.
const FAILED_ATTEMPTS: i32 = 7;

/// The scheduler may be about to stop an old task, so a lack of room must last this long.
pub(crate) const OBSTRUCTED_FOR: Duration = Duration::from_secs(3);

/// The result of checking whether a service has become stable.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Stable,
    Waiting,
    Failed(String),
}

/// Selects which service events are reported while waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventScope {
    /// All events since the deployment in progress began. Used when the command only waits and changes nothing.
    #[default]
    Deployment,
    /// The events since the wait began. Used when the wait follows a change to the service.
    SinceNow,
    /// Shows the events since the wait began. Used when the user has requested a rollback, which then does not count as
    /// a failure.
    Rollback,
}

/// The state tracked for one service while waiting for it to become stable.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    event_scope: EventScope,
    began_unix_ms: i64,
    /// The deployment to wait for. Defaults to the primary deployment at the first poll.
    awaited: Option<Deployment>,
    seen: BTreeSet<String>,
    /// Since when the controllers have said that a new task will never fit.
    obstructed_since: Option<Instant>,
}

/// Waits until all the named services are stable.
pub async fn until_stable(
    context: &Context,
    session: &Session,
    names: &[String],
    timeout: Duration,
    event_scope: EventScope,
) -> Result<Vec<Service>, Failure> {
    let watches = names.iter().map(|_| Watch::new(context.now_unix_ms(), event_scope)).collect();
    follow(context, session, names, timeout, watches, Some(Narrator::default())).await
}

/// Waits for the deployment that a request returned. The deployment may already have been rolled back before the first
/// poll.
pub async fn until_deployed(
    context: &Context,
    session: &Session,
    name: &str,
    deployment: Option<&Deployment>,
    timeout: Duration,
) -> Result<Vec<Service>, Failure> {
    until_all_deployed(context, session, vec![(name.to_owned(), deployment.cloned())], timeout).await
}

/// Waits for the given deployment of each of several services, as [`until_deployed`] does for one.
pub async fn until_all_deployed(
    context: &Context,
    session: &Session,
    services: Vec<(String, Option<Deployment>)>,
    timeout: Duration,
) -> Result<Vec<Service>, Failure> {
    let (names, watches) = watch_each(context, services, EventScope::SinceNow);
    follow(context, session, &names, timeout, watches, Some(Narrator::default())).await
}

/// Like [`until_all_deployed`], for a release, whose follower reports the diagnoses itself. A service may be rolling back
/// to the awaited deployment, because it then returns to just what the release wants.
pub(crate) async fn until_all_released(
    context: &Context,
    session: &Session,
    services: Vec<(String, Option<Deployment>)>,
    timeout: Duration,
) -> Result<Vec<Service>, Failure> {
    let (names, watches) = watch_each(context, services, EventScope::Rollback);
    follow(context, session, &names, timeout, watches, None).await
}

/// Returns the names and their watches.
fn watch_each(
    context: &Context,
    services: Vec<(String, Option<Deployment>)>,
    scope: EventScope,
) -> (Vec<String>, Vec<Watch>) {
    let watch = |awaited| Watch { awaited, ..Watch::new(context.now_unix_ms(), scope) };
    services.into_iter().map(|(name, awaited)| (name, watch(awaited))).unzip()
}

async fn follow(
    context: &Context,
    session: &Session,
    names: &[String],
    timeout: Duration,
    mut watches: Vec<Watch>,
    mut narrator: Option<Narrator>,
) -> Result<Vec<Service>, Failure> {
    let session = session.for_waits();
    let deadline = Instant::now() + timeout;
    let progress = Activity::start(&context.reporter, &format!("waiting for {}", names.join(", ")));
    let (mut last_event, mut shifts, mut machines) =
        (None, TrafficShifts::default(), ScalingProgress::default());
    loop {
        let response = api::services(&session, names).await?;
        api::ensure_all_found(
            &response.failures,
            "service",
            "`berth service list` shows the services of the cluster",
        )?;
        context.reporter.send(Event::Services(&response.services));
        let verdicts: Vec<Verdict> = response
            .services
            .iter()
            .zip(&mut watches)
            .map(|(service, watch)| {
                let verdict = watch.evaluate(service);
                for event in watch.new_events(service) {
                    context.reporter.send(Event::ServiceEvent(&event));
                    last_event = Some(event);
                }
                verdict
            })
            .collect();
        let watched = || response.services.iter().zip(&watches);
        for ((service, watch), verdict) in watched().zip(&verdicts) {
            if let Some((narrator, found)) = narrator.as_mut().zip(diagnosis::of(service, watch.awaited_id()))
            {
                narrator.tell(context, &session, service.service_name(), found);
            }
            if let Some(failure) = failed(verdict, service) {
                return Err(diagnosis::explain(failure, service, watch.awaited_id()));
            }
        }
        if !verdicts.is_empty() && verdicts.iter().all(|verdict| *verdict == Verdict::Stable) {
            progress.done(&stable(&response.services));
            return Ok(response.services);
        }
        let mut lines = Vec::new();
        for service in &response.services {
            let shift = shifts.status(&session, service, context.now_unix_ms()).await;
            lines.push(line(service) + &shift + machines.of_service(&session, service).await);
        }
        progress.update_all(&lines);
        if Instant::now() >= deadline {
            let failure = Failure::timed_out(format!("not stable after {timeout:?}: {}", lines.join("; ")));
            if let Some((service, _)) = watched().find(|(service, _)| diagnosis::of(service, None).is_some())
            {
                return Err(diagnosis::explain(failure, service, None));
            }
            return Err(match last_event {
                Some(event) => failure.hint(format!("its last event: {}", event.message())),
                None => failure
                    .hint(format!("`berth service events {}` shows what is blocking it", names.join(" "))),
            });
        }
        tokio::time::sleep(POLL).await;
    }
}

fn failed(verdict: &Verdict, service: &Service) -> Option<Failure> {
    let Verdict::Failed(reason) = verdict else {
        return None;
    };
    let name = service.service_name();
    Some(Failure::wait_failed(format!("service {name}: {reason}")).hint(format!(
        "see `berth service events {name}` for what happened, and `berth ps --all --service {name}` for why \
         its tasks stopped"
    )))
}

fn stable(services: &[Service]) -> String {
    let one = |service: &Service| {
        let count = service.running_count();
        let task_definition = short(service.task_definition());
        format!(
            "{} is stable: {count}/{} running {task_definition}",
            service.service_name(),
            service.desired_count()
        )
    };
    services.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Formats a service's progress line, such as `web: 2/3 running, 1 pending, deploying web:4`.
fn line(service: &Service) -> String {
    let mut line = format!(
        "{}: {}/{} running",
        service.service_name(),
        service.running_count(),
        service.desired_count()
    );
    if service.pending_count() > 0 {
        line.push_str(&format!(", {} pending", service.pending_count()));
    }
    line.push_str(&lost(service));
    if let [newest, _, ..] = service.deployments.as_slice() {
        let newest = primary(service).unwrap_or(newest);
        line.push_str(&format!(
            ", deploying {} ({}/{})",
            short(newest.task_definition()),
            newest.running_count(),
            newest.desired_count()
        ));
    } else if service.running_count() == service.desired_count() && !is_stable(service) {
        line.push_str(", waiting for tasks to be healthy");
    }
    if let Some(found) = diagnosis::of(service, None) {
        return format!("{line}, {}", found.message);
    }
    for cause in [&service.placement_failure, &service.failing_check].into_iter().flatten() {
        line.push_str(&format!(", {cause}"));
    }
    if let Some(failing) = primary(service).filter(|one| one.failed_attempts() > 0 && !is_complete(one)) {
        line.push_str(&format!(", last failure: {}", failing.last_failure_reason()));
    }
    line
}

// === impl Watch ===

impl Watch {
    pub(crate) fn new(began_unix_ms: i64, event_scope: EventScope) -> Self {
        Self { event_scope, began_unix_ms, ..Self::default() }
    }

    fn awaited_id(&self) -> Option<&str> {
        self.awaited.as_ref()?.id.as_deref()
    }

    /// Decides from the latest description of the service whether it is stable, has failed or is still deploying.
    pub(crate) fn evaluate(&mut self, service: &Service) -> Verdict {
        if matches!(service.status(), "DRAINING" | "INACTIVE") {
            return Verdict::Failed(format!("it is being deleted ({})", service.status()));
        }
        let Some(primary) = primary(service) else {
            return Verdict::Waiting;
        };
        let wanted = &*self.awaited.get_or_insert_with(|| primary.clone());
        let mut judged = service.deployments.iter().filter(|one| one.id == wanted.id || one.id == primary.id);
        if let Some(deployment) = judged.find(|deployment| has_failed(deployment)) {
            let reason = match deployment.rollout_state_reason() {
                "" => "its deployment failed",
                reason => reason,
            };
            return Verdict::Failed(format!(
                "deployment of {}: {reason}",
                short(deployment.task_definition())
            ));
        }
        let is_other = wanted.id != primary.id;
        let is_rolling_back = phrase::is_rollback(primary.rollout_state_reason());
        if is_rolling_back && (is_other || self.event_scope != EventScope::Rollback) {
            return Verdict::Failed(primary.rollout_state_reason().to_owned());
        }
        if is_stable(service) {
            let is_older = primary.created_at.as_ref().map(unix_ms) < wanted.created_at.as_ref().map(unix_ms);
            if is_other && (is_older || wanted.task_definition != primary.task_definition) {
                return Verdict::Failed(format!(
                    "it is now at {} instead of {}: it was rolled back or updated by someone else",
                    short(primary.task_definition()),
                    short(wanted.task_definition())
                ));
            }
            return Verdict::Stable;
        }
        // A command that only waits may be waiting for a host that is being added.
        let obstacle =
            service.capacity_obstacle.as_ref().filter(|_| self.event_scope != EventScope::Deployment);
        self.obstructed_since = obstacle.map(|_| self.obstructed_since.unwrap_or_else(Instant::now));
        if let Some(obstacle) =
            obstacle.filter(|_| self.obstructed_since.is_some_and(|at| at.elapsed() >= OBSTRUCTED_FOR))
        {
            return Verdict::Failed(format!("its deployment cannot continue. {obstacle}"));
        }
        let breaker =
            service.deployment_configuration.as_ref().and_then(|own| own.deployment_circuit_breaker.as_ref());
        let has_breaker = breaker.is_some_and(|breaker| breaker.enable()) && !is_complete(primary);
        let attempts = primary.failed_attempts();
        // Give up only if at least one attempt has failed during the wait, because the cause of earlier failures may
        // have been fixed. A version on trial is left to the controllers, which know whether a dependency was away.
        if !has_breaker
            && !service.on_trial()
            && attempts >= FAILED_ATTEMPTS
            && attempts > wanted.failed_attempts()
        {
            let reason = primary.last_failure_reason();
            return Verdict::Failed(format!("its tasks failed {attempts} times in a row: {reason}"));
        }
        Verdict::Waiting
    }

    /// Returns the service events that have not been shown yet, oldest first. With [`EventScope::Deployment`] they go back
    /// to the start of the deployment in progress, and otherwise to the start of the wait.
    pub(crate) fn new_events(&mut self, service: &Service) -> Vec<ServiceEvent> {
        let since_unix_ms = match primary(service) {
            Some(deployment)
                if self.event_scope == EventScope::Deployment
                    && deployment.rollout_state() != DeploymentRolloutState::Completed =>
            {
                deployment.created_at.as_ref().map(unix_ms).unwrap_or_default()
            }
            _ => self.began_unix_ms - CLOCK_SKEW_MS,
        };
        let is_first_look = self.seen.is_empty();
        let is_settled = is_stable(service);
        let mut news = Vec::new();
        for event in service.events.iter().rev() {
            let is_new = self.seen.insert(event.id().to_owned());
            let is_current = event.created_at.as_ref().is_some_and(|at| unix_ms(at) >= since_unix_ms);
            if is_new && is_current && !(is_first_look && is_settled) {
                news.push(event.clone());
            }
        }
        news
    }
}

fn is_stable(service: &Service) -> bool {
    let [only] = service.deployments.as_slice() else { return false };
    // Older controller releases do not report the `steady` field.
    let is_healthy =
        service.steady.unwrap_or_else(|| only.rollout_state() != DeploymentRolloutState::InProgress);
    is_healthy && service.running_count() == service.desired_count()
}

fn is_complete(deployment: &Deployment) -> bool {
    deployment.rollout_state() == DeploymentRolloutState::Completed
}

fn has_failed(deployment: &Deployment) -> bool {
    deployment.rollout_state() == DeploymentRolloutState::Failed
}

#[cfg(test)]
mod tests;
