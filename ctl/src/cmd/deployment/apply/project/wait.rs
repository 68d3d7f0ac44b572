//! `berth compose wait`, and the wait of `up --abort-on-container-exit`.

use std::collections::BTreeSet;

use berth_proto::convention::primary;
use berth_proto::ecs::v1 as ecs;
use clap::Args;

use super::Files;
use super::members::{Members, family};
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::names::short_id;
use crate::wait::POLL;
use crate::{api, service_tasks};

#[derive(Debug, Args)]
pub(super) struct Wait {
    /// The services
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
}

// === impl Wait ===

impl Wait {
    /// Exits with the first code that is not 0. A service without a running task counts with its last one.
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<Exit, Failure> {
        let members = Members::find(context, files, &self.services).await?;
        members.require_deployed()?;
        let mut arns = Vec::new();
        for service in &members.services {
            let mut tasks = tasks_of(&members, service).await?;
            let last = tasks.last().cloned().ok_or_else(|| {
                Failure::rejected(format!("service {} has no task to wait for", service.service_name()))
            })?;
            tasks.retain(|task| !has_ended(task));
            arns.extend(tasks.into_iter().chain([last]).filter_map(|task| task.task_arn));
        }
        arns.dedup();
        loop {
            let tasks = api::tasks(&members.session, &arns).await?.tasks;
            if tasks.iter().all(has_ended) {
                let exits = tasks.iter().map(|task| report(context, task)).collect::<Result<Vec<_>, _>>()?;
                return Ok(exits.into_iter().find(|exit| *exit != Exit::Success).unwrap_or(Exit::Success));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Returns the tasks of the newest deployments that have ended, apart from those in `known`, in the order of their exits.
pub(super) async fn ended(members: &Members, known: &BTreeSet<String>) -> Result<Vec<ecs::Task>, Failure> {
    let mut all = Vec::new();
    for service in &members.services {
        let tasks = tasks_of(members, service).await?;
        all.extend(tasks.into_iter().filter(|task| has_ended(task) && !known.contains(task.task_arn())));
    }
    all.sort_by_key(|task| task.execution_stopped_at.as_ref().map_or(i64::MAX, crate::time::unix_ms));
    Ok(all)
}

/// Says how a task has ended, and returns its exit code.
pub(super) fn report(context: &Context, task: &ecs::Task) -> Result<Exit, Failure> {
    let name = format!("task {} of {}", short_id(task.task_arn()), family(task));
    let code = task.containers.last().and_then(|container| container.exit_code);
    let code =
        code.ok_or_else(|| Failure::wait_failed(format!("{name} did not run: {}", task.stopped_reason())))?;
    context.output.note(&format!("The {name} exited with code {code}."));
    Ok(if code == 0 { Exit::Success } else { Exit::Container(u8::try_from(code).unwrap_or(u8::MAX)) })
}

async fn tasks_of(members: &Members, service: &ecs::Service) -> Result<Vec<ecs::Task>, Failure> {
    let mut tasks = service_tasks::list(&members.session, service.service_name(), true).await?;
    tasks.retain(|task| primary(service).is_some_and(|newest| newest.id == task.started_by));
    Ok(tasks)
}

fn has_ended(task: &ecs::Task) -> bool {
    task.last_status() == "STOPPED"
}
