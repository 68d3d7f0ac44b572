//! `berth compose stop`, `start` and `restart`. They act on what is deployed, and take only the order from the file.

use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use clap::Args;
use tokio::time::Instant;

use super::super::compose::{entries, image_volumes};
use super::super::condition::Waiter;
use super::super::deployed::is_daemon;
use super::super::manifest::Condition;
use super::super::{deployed, stopped};
use super::members::{Members, stop_task};
use super::{Files, WaitLimit};
use crate::context::Context;
use crate::failure::Failure;
use crate::{image, service_tasks};

#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
    /// Has no effect: tasks get the `stop_grace_period` that they were deployed with
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Stop tasks that have data in a volume of their image that is not persistent
    #[arg(long)]
    pub(crate) discard_image_volumes: bool,
    #[command(flatten)]
    limit: WaitLimit,
}

#[derive(Debug, Args)]
pub(super) struct Start {
    /// The services [default: all, except those that have completed]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Wait until the services are healthy
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    limit: WaitLimit,
}

// === impl Stop ===

impl Stop {
    pub(crate) fn of(services: Vec<String>, limit: WaitLimit) -> Self {
        Self { services, timeout: None, discard_image_volumes: false, limit }
    }

    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let members = Members::find(context, files, &self.services).await?.at_rest(context).await?;
        let deadline = self.begin(context, &members).await?;
        if let Err(absent) = members.require_deployed() {
            context.output.note(&absent.message);
        }
        for group in members.in_start_order().into_iter().rev() {
            let mut tasks = Vec::new();
            for service in group {
                context.output.note(&format!("Stopping {}.", service.service_name()));
                Box::pin(stopped::stop(&members.session, service)).await?;
                tasks.extend(service_tasks::list(&members.session, service.service_name(), true).await?);
            }
            members.until_stopped(context, tasks, deadline).await?;
        }
        Ok(())
    }

    /// Stops the tasks and lets the scheduler replace them. A new deployment would also pick up a moved tag.
    pub(crate) async fn restart(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let members = Members::find(context, files, &self.services).await?;
        members.require_deployed()?;
        let (session, deadline) = (&members.session, self.begin(context, &members).await?);
        let waiter = Waiter::new(context, session, self.timeout());
        for group in members.in_start_order() {
            let (mut old, mut started) = (Vec::new(), Vec::new());
            for service in group {
                let tasks = service_tasks::list(session, service.service_name(), false).await?;
                for task in &tasks {
                    stop_task(session, task, "restart").await?;
                }
                if Box::pin(stopped::start(session, service, !self.services.is_empty())).await?
                    || service.desired_count() > 0
                {
                    context.output.note(&format!("Restarting {}.", service.service_name()));
                    started.push(service);
                }
                old.extend(tasks);
            }
            members.until_stopped(context, old, deadline).await?;
            for service in started {
                waiter.until(service.service_name(), awaited(&members, service, Condition::Started)).await?;
            }
        }
        Ok(())
    }

    pub(super) fn timeout(&self) -> Duration {
        self.limit.wait_timeout
    }

    /// Checks that the services can stop without losing a volume, and returns the deadline.
    pub(super) async fn begin(&self, context: &Context, members: &Members) -> Result<Instant, Failure> {
        if self.timeout.is_some() {
            context.output.note("--timeout has no effect: tasks get their `stop_grace_period`.");
        }
        for service in members
            .services
            .iter()
            .filter(|it| !self.discard_image_volumes && it.running_count() == 1 && !is_daemon(it))
        {
            let name = service.service_name();
            let (definition, _) = deployed::definition(&members.session, service.task_definition()).await?;
            let Some(container) = definition.container_definitions.last() else { continue };
            let declared = Box::pin(image::volumes::declared(&members.session, container.image()))
                .await
                .unwrap_or_default();
            if let Some(path) = image_volumes::at_risk(members.settings(name), container, &declared).first() {
                let text = format!(
                    "service {name} has {path} in a volume of its image, which is deleted with its task"
                );
                return Err(Failure::rejected(text)
                    .hint("save what you need with `berth cp` or a dump, and add --discard-image-volumes"));
            }
        }
        Ok(Instant::now() + self.timeout())
    }
}

// === impl Start ===

impl Start {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let members = Members::find(context, files, &self.services).await?;
        members.require_deployed()?;
        let waiter = Waiter::new(context, &members.session, self.limit.wait_timeout);
        let least = if self.wait { Condition::Healthy } else { Condition::Started };
        for group in members.in_start_order() {
            let mut started = Vec::new();
            for service in group {
                if Box::pin(stopped::start(&members.session, service, !self.services.is_empty())).await?
                    || service.desired_count() > 0
                {
                    started.push(service);
                } else if !self.services.is_empty() && !service.sleeping() {
                    context.output.note(&format!(
                        "{} is scaled to 0; `up` restores its count.",
                        service.service_name()
                    ));
                }
            }
            for service in started {
                waiter.until(service.service_name(), awaited(&members, service, least)).await?;
            }
        }
        Ok(())
    }
}

/// Returns the strictest condition that another service has on this one.
fn awaited(members: &Members, service: &ecs::Service, least: Condition) -> Condition {
    let key = members.key(service.service_name());
    let conditions = entries(&members.project.model["services"]).map(|(_, other)| match other["depends_on"]
        [key]["condition"]
        .as_str()
    {
        Some("service_completed_successfully") => Condition::Completed,
        Some("service_healthy") => Condition::Healthy,
        _ => least,
    });
    conditions.max().unwrap_or(least)
}
