//! Waits for the release command of a deployment, and reports its output.

use std::time::Duration;

use berth_proto::convention::phrase;
use berth_proto::ecs::v1::{self as ecs, DeploymentLifecycleHookStatus as Status};
use futures::StreamExt as _;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::POLL;
use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::logs::{self, LogStream, Source, Start};
use crate::names::{short, short_id};
use crate::release::{self, Release};

/// The number of recent service deployments in which the awaited one is looked for.
const RECENT: usize = 5;
/// How long to wait for the remaining output after the command has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the command's task may be missing before the user is told that it waits for a host.
const PLACEMENT_NOTICE: Duration = Duration::from_secs(10);
/// An unfinished line of this size is reported without waiting for its end.
const LINE_BYTES: usize = 64 * 1024;

/// Waits until the release command of `deployment` has succeeded, if the service has one. Returns the rest of `timeout`.
pub async fn until_released(
    context: &Context,
    session: &Session,
    service: &ecs::Service,
    deployment: Option<&ecs::Deployment>,
    timeout: Duration,
) -> Result<Duration, Failure> {
    let has_release = release::hooks(service).iter().any(|hook| Release::of(hook).is_some());
    let Some(deployment) = deployment.filter(|_| has_release) else { return Ok(timeout) };
    let (session, name, deadline) = (session.for_waits(), service.service_name(), Instant::now() + timeout);
    let is_awaited = |record: &ecs::ServiceDeployment| {
        record.target_service_revision.as_ref().is_some_and(|it| short(it.arn()) == short(deployment.id()))
    };
    if let Some(record) = api::service_deployments(&session, name, RECENT).await?.into_iter().find(is_awaited)
    {
        let follower =
            Follower { context, session, name, stream: None, received: 0, repeated: 0, partial: Vec::new() };
        Box::pin(follower.follow(record, deadline)).await?;
    }
    Ok(Duration::from_secs(deadline.saturating_duration_since(Instant::now()).as_secs()))
}

/// Returns a service deployment's release command, and its run if that has begun.
fn release_of(record: &ecs::ServiceDeployment) -> Option<(Release, ecs::DeploymentLifecycleHookDetail)> {
    // A deployment can succeed without its release command, if the command was removed meanwhile.
    let is_successful = record.status() == ecs::ServiceDeploymentStatus::Successful;
    let hooks = record.deployment_configuration.iter().flat_map(|it| &it.lifecycle_hooks);
    let (at, release) = hooks
        .filter(|hook| hook.lifecycle_stages().any(|it| it == ecs::DeploymentLifecycleHookStage::PreScaleUp))
        .enumerate()
        .find_map(|(at, hook)| Some((at, Release::of(hook)?)))?;
    let runs = record.lifecycle_hook_details.iter();
    let run =
        runs.filter(|run| run.lifecycle_stage() == ecs::ServiceDeploymentLifecycleStage::PreScaleUp).nth(at);
    let mut run = run.cloned().unwrap_or_default();
    if is_successful {
        run.set_status(Status::Succeeded);
    }
    Some((release, run))
}

struct Follower<'a> {
    context: &'a Context,
    session: Session,
    name: &'a str,
    stream: Option<LogStream>,
    /// The number of bytes of output so far.
    received: usize,
    /// The number of bytes at the start of `stream` that were already reported.
    repeated: usize,
    /// The unfinished last line of output.
    partial: Vec<u8>,
}

// === impl Follower ===

impl Follower<'_> {
    async fn follow(mut self, mut record: ecs::ServiceDeployment, deadline: Instant) -> Result<(), Failure> {
        let (name, context) = (self.name, self.context);
        let mut notice_at = Some(Instant::now() + PLACEMENT_NOTICE);
        let Some((release, _)) = release_of(&record).filter(|(_, run)| run.status() != Status::Succeeded)
        else {
            return Ok(());
        };
        context.reporter.note(&format!("Running the release command of {name}: {}", release::line(&release)));
        while let Some((_, run)) = release_of(&record) {
            let is_missing =
                run.task_arn.is_some() && !self.attach(run.task_arn(), &release.container).await?;
            if matches!(run.status(), Status::Succeeded | Status::Failed | Status::TimedOut) {
                self.report_until(Instant::now() + DRAIN_TIMEOUT).await;
                // Docker can drop the last output from a followed log when the container exits, so read the log again.
                (self.stream, self.repeated) = (None, self.received);
                self.attach(run.task_arn(), &release.container).await?;
                self.report_until(Instant::now() + DRAIN_TIMEOUT).await;
                self.flush();
                return if run.status() == Status::Succeeded { Ok(()) } else { Err(self.failure(&run)) };
            }
            if record.finished_at.is_some() || record.rollback.is_some() {
                let reason = record.status_reason().to_owned();
                return Err(Failure::wait_failed(format!("the deployment of {name} ended early: {reason}")));
            }
            if is_missing && notice_at.take_if(|at| Instant::now() >= *at).is_some() {
                let services = api::services(&self.session, &[name.to_owned()]).await?.services;
                let newest =
                    services.first().and_then(|it| it.events.first()).map(ecs::ServiceEvent::message);
                context.reporter.note(&match newest.filter(|event| event.contains(phrase::QUOTA)) {
                    Some(event) => format!("It waits: {event}"),
                    None => format!("It waits for a host with room; see `berth service explain {name}`."),
                });
            }
            if Instant::now() >= deadline {
                return Err(Failure::timed_out(format!("the release command of {name} has not finished"))
                    .hint(format!(
                        "the deployment continues; see `berth service deployments {name} --details`"
                    )));
            }
            let next = Instant::now() + POLL;
            self.report_until(next).await;
            sleep_until(next).await;
            let service_deployment_arns = vec![record.service_deployment_arn().to_owned()];
            let request = ecs::DescribeServiceDeploymentsRequest { service_deployment_arns };
            record = self.session.client.call(request).await?.service_deployments.pop().unwrap_or_default();
        }
        Ok(())
    }

    /// Opens the container's log once it has started. Returns whether the task exists.
    async fn attach(&mut self, arn: &str, container: &str) -> Result<bool, Failure> {
        // A client inside a controller opens no log, because the output must not end up in the controllers' state.
        if self.stream.is_some() || self.session.client.is_embedded() {
            return Ok(true);
        }
        let Some(task) = api::tasks(&self.session, &[arn.to_owned()]).await?.tasks.pop() else {
            return Ok(false);
        };
        let has_exited = task.containers.iter().any(|it| it.name() == container && it.exit_code.is_some());
        if has_exited || task.last_status() == "RUNNING" {
            let source = Source {
                cluster: self.session.cluster.clone(),
                task: short(arn).to_owned(),
                container: container.to_owned(),
                follow: !has_exited,
            };
            let stream = logs::open(&self.session.client, &self.context.clock, source, Start::default());
            self.stream = Some(stream.fuse().boxed());
        }
        Ok(true)
    }

    async fn report_until(&mut self, deadline: Instant) {
        while Instant::now() < deadline {
            let Some(stream) = &mut self.stream else { return };
            let Ok(Some(chunk)) = timeout_at(deadline, stream.next()).await else { return };
            let (bytes, error) =
                chunk.map_or_else(|it| (Default::default(), it.message), |it| (it.bytes, it.error));
            let (old, bytes) = bytes.split_at(self.repeated.min(bytes.len()));
            self.repeated -= old.len();
            self.received += bytes.len();
            for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
                self.partial.extend_from_slice(piece);
                if piece.ends_with(b"\n") || self.partial.len() >= LINE_BYTES {
                    self.flush();
                }
            }
            // The exit code decides about the release, so a lost log does not end the wait.
            if !error.is_empty() {
                self.context.reporter.note(&format!("Its output cannot be read: {error}"));
            }
        }
    }

    fn flush(&mut self) {
        if !self.partial.is_empty() {
            self.context.reporter.note(&format!("  | {}", String::from_utf8_lossy(&self.partial).trim_end()));
            self.partial.clear();
        }
    }

    fn failure(&self, run: &ecs::DeploymentLifecycleHookDetail) -> Failure {
        let (name, task) = (self.name, short_id(run.task_arn()));
        Failure::wait_failed(format!("the release command of {name} failed: {}", run.reason()))
            .hint(format!("no task was replaced; `berth logs {task}` shows the command's output"))
    }
}
