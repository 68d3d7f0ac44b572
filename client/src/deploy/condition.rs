//! Waits for `depends_on` conditions and one-shot services. Only tasks of the newest deployment count.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::admin::v1::ReleaseService;
use berth_proto::convention::phrase;
use berth_proto::convention::primary;
use berth_proto::ecs::v1 as ecs;
use tokio::time::{Instant, sleep};

use super::deployed;
use super::manifest::Condition;
use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::report::Activity;
use crate::time::unix_ms;
use crate::wait::machines::ScalingProgress;
use crate::wait::release::until_released;
use crate::wait::service::{OBSTRUCTED_FOR, until_all_released, until_deployed};
use crate::wait::{POLL, diagnosis};

/// If it is unclear whether a service runs once or is a server, it is assumed to be a server once it has run this
/// long.
const SETTLED_MS: i64 = 20_000;
/// Without a health check, a task that has run this long is healthy. The scheduler uses the same time.
const HEALTHY_MS: i64 = 5_000;
/// The longest wait for an image's HEALTHCHECK that the service has never passed. With Docker's defaults, it fails after 90 s.
const UNPROVEN_CHECK_MS: i64 = 100_000;
/// A wait for such a check ends this long before the deadline, because it must not fail a deployment.
const UNPROVEN_CHECK_MARGIN: Duration = Duration::from_secs(10);
/// The number of failures per desired task after which a wait gives up, unless the restart policy has its own limit.
const ATTEMPTS: usize = 5;

/// Waits for the service conditions of one `berth apply` run, under a shared deadline.
pub struct Waiter<'a> {
    context: &'a Context,
    session: Session,
    deadline: Instant,
    /// The project's services that will exit and so make room. If they are known, a task that can never fit ends a wait.
    one_shots: Option<Vec<String>>,
}

// === impl Waiter ===

impl<'a> Waiter<'a> {
    pub fn new(context: &'a Context, session: &Session, timeout: Duration) -> Self {
        Self { context, session: session.for_waits(), deadline: Instant::now() + timeout, one_shots: None }
    }

    pub fn remaining(&self) -> Duration {
        Duration::from_secs(self.deadline.saturating_duration_since(Instant::now()).as_secs())
    }

    /// If the service was deleted and is still draining, waits until its tasks have stopped. Returns the service only
    /// if it is active.
    pub async fn until_not_draining(&self, name: &str) -> Result<Option<ecs::Service>, Failure> {
        loop {
            match deployed::service(&self.session, name).await? {
                Some(service) if service.status() == "DRAINING" => self.pause(&service, "stop").await?,
                other => return Ok(other.filter(|service| service.status() == "ACTIVE")),
            }
        }
    }

    /// Returns a waiter that knows which services of a release will exit.
    pub fn among(self, services: &[ReleaseService]) -> Self {
        let one_shots = services
            .iter()
            .filter(|service| !matches!(service.goal(), Condition::Healthy | Condition::Stable));
        Self { one_shots: Some(one_shots.map(|service| service.name.clone()).collect()), ..self }
    }

    pub fn text(name: &str, condition: Condition) -> String {
        format!("waiting for {name} to {}", verb(condition))
    }

    /// Like [`Self::until`], but continues with any later deployment. Fails if the service has returned to an earlier one than
    /// `own`, also before this call.
    pub async fn until_newest(
        &self,
        name: &str,
        condition: Condition,
        own: Option<&ecs::Deployment>,
    ) -> Result<(), Failure> {
        let mut awaited = self.primary(name).await?;
        let has_returned = |own: &ecs::Deployment| {
            own.id != awaited.id && (created(&awaited) < created(own) || is_returned_to(&awaited))
        };
        if own.is_some_and(has_returned) {
            let text = format!("service {name} did not {}: it was rolled back or deleted", verb(condition));
            return Err(Failure::wait_failed(text).hint(format!("see `berth service events {name}`")));
        }

        loop {
            let result = if condition == Condition::Stable {
                let services = vec![(name.to_owned(), Some(awaited.clone()))];
                Box::pin(until_all_released(self.context, &self.session, services, self.remaining()))
                    .await
                    .map(drop)
            } else {
                Box::pin(self.follow(name, condition, awaited.id.as_deref())).await
            };
            let Err(failure) = result else { return Ok(()) };
            awaited = self.successor(name, &awaited).await?.ok_or(failure)?;
        }
    }

    /// Waits for the release command of a deployment. A later deployment stops that command, and runs its own instead.
    pub async fn until_released(&self, name: &str, mut awaited: ecs::Deployment) -> Result<(), Failure> {
        loop {
            let service = self.service(name).await?;
            let release_command =
                until_released(self.context, &self.session, &service, Some(&awaited), self.remaining());
            let Err(failure) = release_command.await else { return Ok(()) };
            awaited = self.successor(name, &awaited).await?.ok_or(failure)?;
        }
    }

    /// Returns the deployment with which another call has replaced this one.
    async fn successor(
        &self,
        name: &str,
        replaced: &ecs::Deployment,
    ) -> Result<Option<ecs::Deployment>, Failure> {
        let current = self.primary(name).await?;
        let is_later = current.id != replaced.id && created(&current) >= created(replaced);
        Ok((is_later && !is_returned_to(&current)).then_some(current))
    }

    /// Returns an empty deployment if the service does not exist. It is older than any other.
    async fn primary(&self, name: &str) -> Result<ecs::Deployment, Failure> {
        let service = self.service(name).await?;
        Ok(primary(&service).cloned().unwrap_or_default())
    }

    /// Returns an empty service if it does not exist, which a wait treats like one that was deleted.
    async fn service(&self, name: &str) -> Result<ecs::Service, Failure> {
        Ok(deployed::service(&self.session, name).await?.unwrap_or_default())
    }

    pub async fn until(&self, name: &str, condition: Condition) -> Result<(), Failure> {
        if condition == Condition::Stable {
            return until_deployed(self.context, &self.session, name, None, self.remaining()).await.map(drop);
        }
        Box::pin(self.follow(name, condition, None)).await
    }

    /// A rollback fails the wait, unless it returns to the `wanted` deployment.
    async fn follow(&self, name: &str, condition: Condition, wanted: Option<&str>) -> Result<(), Failure> {
        let goal = verb(condition);
        let failed = |reason: &str| {
            Failure::wait_failed(format!("service {name} did not {goal}: {reason}"))
                .hint(format!("see `berth ps --all --service {name}` and `berth logs TASK`"))
        };

        let first = self.service(name).await?;
        let (definition, _) = deployed::definition(&self.session, first.task_definition()).await?;
        let has_health_check =
            definition.container_definitions.iter().any(|container| container.health_check.is_some());

        let waiting = Self::text(name, condition);
        let progress = Activity::start(&self.context.reporter, &waiting);
        let mut seen_tasks = BTreeSet::new();
        let mut machines = ScalingProgress::default();
        // When the tasks last had a prospect of being placed.
        let mut hopeful_at = Instant::now();

        loop {
            let service = self.service(name).await?;
            let is_current = service.status() == "ACTIVE" && service.task_definition == first.task_definition;
            let deployment = match primary(&service) {
                Some(primary)
                    if is_current && (!is_returned_to(primary) || primary.id.as_deref() == wanted) =>
                {
                    primary
                }
                _ => {
                    let awaited = primary(&first).and_then(|deployment| deployment.id.as_deref());
                    let failure = failed("it was rolled back, changed or deleted");
                    return Err(diagnosis::explain(failure, &service, awaited));
                }
            };

            let filter = ecs::ListTasksRequest { started_by: deployment.id.clone(), ..Default::default() };
            let arns = api::task_arns(&self.session, filter, false).await?;
            let tasks = api::tasks(&self.session, &arns).await?.tasks;
            seen_tasks.extend(arns);

            let status = Status {
                deployment,
                tasks: &tasks,
                has_health_check,
                image_check: self.image_check(&service),
                is_on_trial: service.on_trial(),
                now_ms: self.context.now_unix_ms(),
            };
            let failed =
                |reason: &str| diagnosis::explain(failed(reason), &service, deployment.id.as_deref());
            if let Some(outcome) = status.evaluate(condition).map_err(failed)? {
                progress.done(&format!("{name} {outcome}"));
                if condition == Condition::Healthy && status.has_image_health(ecs::HealthStatus::Unhealthy) {
                    self.context.reporter.warn(&format!(
                        "{name} fails its image's HEALTHCHECK. That is ignored, because no version of {name} has passed \
                         it. If the check does not apply, set `healthcheck: {{disable: true}}`"
                    ));
                }
                return Ok(());
            }

            let ended_tasks = seen_tasks.len().saturating_sub(tasks.len());
            if keeps_failing(&service, deployment, ended_tasks) {
                return Err(failed(&format!("its tasks keep failing: {}", deployment.last_failure_reason())));
            }

            if service.capacity_obstacle.is_none() || self.may_get_room().await? {
                hopeful_at = Instant::now();
            } else if hopeful_at.elapsed() >= OBSTRUCTED_FOR {
                return Err(Failure::wait_failed(format!(
                    "service {name} cannot {goal}. {}",
                    service.capacity_obstacle()
                )));
            }

            progress.update(&(waiting.clone() + machines.of_service(&self.session, &service).await));
            self.pause(&service, goal).await?;
        }
    }

    fn image_check(&self, service: &ecs::Service) -> ImageCheck {
        if service.passed_image_health_check() {
            ImageCheck::Binding
        } else if self.remaining() > UNPROVEN_CHECK_MARGIN {
            ImageCheck::Awaited
        } else {
            ImageCheck::Ignored
        }
    }

    /// Returns whether a task may still exit and free its resources.
    async fn may_get_room(&self) -> Result<bool, Failure> {
        let Some(names) = &self.one_shots else { return Ok(true) };
        let services = api::services(&self.session, names).await?.services;
        Ok(services.iter().any(|service| service.running_count() + service.pending_count() > 0))
    }

    /// Sleeps until the next poll, or fails if the deadline has passed.
    async fn pause(&self, service: &ecs::Service, goal: &str) -> Result<(), Failure> {
        if Instant::now() >= self.deadline {
            let event = service.events.first().map_or("none", ecs::ServiceEvent::message);
            let failure =
                Failure::timed_out(format!("timed out waiting for {} to {goal}", service.service_name()))
                    .hint(format!(
                        "the deployment goes on; a higher time limit waits longer. Last event: {event}"
                    ));
            return Err(diagnosis::explain(failure, service, None));
        }
        sleep(POLL).await;
        Ok(())
    }
}

/// Returns whether a wait should give up. A restart policy with a limit, or a trial, leaves that to the controllers.
fn keeps_failing(service: &ecs::Service, deployment: &ecs::Deployment, ended_tasks: usize) -> bool {
    let is_limited = service.restart_policy.is_some_and(|policy| policy.max_attempts.is_some());
    let count =
        usize::try_from(deployment.desired_count() + deployment.completed_count()).unwrap_or(0).max(1);
    !is_limited && !service.on_trial() && ended_tasks >= ATTEMPTS * count
}

/// Returns whether the service is rolling back to this deployment.
fn is_returned_to(deployment: &ecs::Deployment) -> bool {
    phrase::is_rollback(deployment.rollout_state_reason())
}

fn created(deployment: &ecs::Deployment) -> Option<i64> {
    deployment.created_at.as_ref().map(unix_ms)
}

pub fn verb(condition: Condition) -> &'static str {
    match condition {
        Condition::Unspecified | Condition::Started => "start",
        Condition::Healthy => "become healthy",
        Condition::Completed | Condition::Settled => "complete",
        Condition::Stable => "become stable",
    }
}

/// A snapshot of a deployment and its tasks.
struct Status<'a> {
    deployment: &'a ecs::Deployment,
    tasks: &'a [ecs::Task],
    has_health_check: bool,
    image_check: ImageCheck,
    /// Whether the controllers judge this version. They tell a failing check from a slow start, so a wait leaves that to them.
    is_on_trial: bool,
    now_ms: i64,
}

/// How much the HEALTHCHECK counts that a service inherits from its image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ImageCheck {
    /// The service has passed it before.
    Binding,
    /// A wait includes the first result, and accepts any.
    Awaited,
    Ignored,
}

// === impl Status ===

impl Status<'_> {
    fn has_image_health(&self, health: ecs::HealthStatus) -> bool {
        self.tasks.iter().any(|task| task.image_health_status() == health)
    }

    /// Evaluates a `depends_on` condition. Returns a description of how it was met, or `None` if it is not met yet. If
    /// it can never be met, returns an error with the reason.
    fn evaluate(&self, condition: Condition) -> Result<Option<&'static str>, &str> {
        let deployment = self.deployment;
        if deployment.rollout_state() == ecs::DeploymentRolloutState::Failed {
            return Err(deployment.rollout_state_reason());
        }
        if deployment.abandoned_count() > 0 {
            return Err(deployment.last_failure_reason());
        }
        if deployment.desired_count() == 0 {
            return match (deployment.completed_count(), condition) {
                (0, _) => {
                    let is_complete = deployment.rollout_state() == ecs::DeploymentRolloutState::Completed;
                    Ok(is_complete.then_some("has no tasks"))
                }
                (_, Condition::Healthy) => Err("it exited"),
                _ => Ok(Some("completed")),
            };
        }

        match condition {
            Condition::Unspecified | Condition::Started => {
                Ok(self.all_running(|_| true).then_some("started"))
            }
            Condition::Healthy => self.evaluate_health(),
            Condition::Completed | Condition::Stable => Ok(None),
            Condition::Settled => {
                Ok(self.have_run(SETTLED_MS).then_some("is still running; not waiting for it to exit"))
            }
        }
    }

    fn evaluate_health(&self) -> Result<Option<&'static str>, &'static str> {
        use ecs::HealthStatus::{Healthy, Unhealthy, Unknown};
        let unhealthy = |reason| if self.is_on_trial { Ok(None) } else { Err(reason) };

        if self.tasks.iter().any(|task| task.health_status() == Unhealthy) {
            return unhealthy("its health check fails");
        }
        if self.has_health_check {
            return Ok(self.all_running(|task| task.health_status() == Healthy).then_some("is healthy"));
        }

        let is_pending = self.has_image_health(Unknown);
        match self.image_check {
            ImageCheck::Binding if self.has_image_health(Unhealthy) => unhealthy(
                "it is unhealthy: its image's HEALTHCHECK fails, which the service has passed before",
            ),
            ImageCheck::Binding if is_pending => Ok(None),
            ImageCheck::Awaited if is_pending && !self.have_run(UNPROVEN_CHECK_MS) => Ok(None),
            _ if self.all_running(|task| task.image_health_status() == Healthy) => Ok(Some("is healthy")),
            _ => Ok(self.have_run(HEALTHY_MS).then_some("is running")),
        }
    }

    /// Returns whether the desired number of tasks run and pass `test`.
    fn all_running(&self, test: impl Fn(&ecs::Task) -> bool) -> bool {
        let count = self.tasks.iter().filter(|task| task.last_status() == "RUNNING" && test(task)).count();
        i32::try_from(count).is_ok_and(|count| count >= self.deployment.desired_count())
    }

    fn have_run(&self, duration_ms: i64) -> bool {
        self.all_running(|task| {
            task.started_at.as_ref().is_some_and(|started| self.now_ms - unix_ms(started) >= duration_ms)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_images_check_fails_a_wait_only_if_the_service_has_passed_it() {
        use ImageCheck::{Awaited, Binding, Ignored};
        use ecs::HealthStatus::{Healthy, Unhealthy, Unknown};
        let deployment = ecs::Deployment { desired_count: Some(1), ..Default::default() };
        for (image_check, health, now_ms, expected) in [
            (Binding, Some(Unhealthy), 9_000, None),
            (Binding, Some(Unknown), 900_000, Some(false)),
            (Binding, Some(Healthy), 1_000, Some(true)),
            (Binding, None, 9_000, Some(true)),
            (Awaited, Some(Unhealthy), 9_000, Some(true)),
            (Awaited, Some(Unknown), 9_000, Some(false)),
            (Awaited, Some(Unknown), 900_000, Some(true)),
            (Ignored, Some(Unknown), 9_000, Some(true)),
        ] {
            let tasks = &[ecs::Task {
                last_status: Some("RUNNING".to_owned()),
                started_at: Some(Default::default()),
                image_health_status: health.map(Into::into),
                ..Default::default()
            }];
            let status = Status {
                deployment: &deployment,
                tasks,
                has_health_check: false,
                image_check,
                is_on_trial: false,
                now_ms,
            };
            let result = status.evaluate(Condition::Healthy).ok().map(|outcome| outcome.is_some());
            assert_eq!(result, expected, "{image_check:?} {health:?} {now_ms}");
        }
    }

    #[test]
    fn a_running_task_is_not_yet_healthy_or_complete() {
        use ecs::HealthStatus::{Healthy, Unhealthy, Unknown};
        let deployment = ecs::Deployment { desired_count: Some(1), ..Default::default() };
        for (health, condition, expected) in [
            (Unknown, Condition::Started, Some(true)),
            (Unknown, Condition::Healthy, Some(false)),
            (Healthy, Condition::Healthy, Some(true)),
            (Unhealthy, Condition::Healthy, None),
            (Healthy, Condition::Completed, Some(false)),
        ] {
            let task = ecs::Task {
                last_status: Some("RUNNING".to_owned()),
                health_status: Some(health.into()),
                ..Default::default()
            };
            let tasks = &[task];
            let status = Status {
                deployment: &deployment,
                tasks,
                has_health_check: true,
                image_check: ImageCheck::Awaited,
                is_on_trial: false,
                now_ms: 0,
            };
            assert_eq!(
                status.evaluate(condition).ok().map(|outcome| outcome.is_some()),
                expected,
                "{health:?} {condition:?}"
            );
        }
    }
}
