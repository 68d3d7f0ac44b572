//! Waits for the old tasks of services that are stable. A task may take minutes to stop, which is no fault of the new
//! version, so a release does not wait for it and this wait never fails because of it.

use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use tokio::time::{Instant, sleep};

use super::POLL;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::names::short_id;
use crate::report::Activity;
use crate::{api, service_tasks};

/// Waits until the tasks of `services` that are stopping now have stopped. Warns of those that outlast `timeout`, or whose
/// host is lost.
pub async fn old_tasks_stopped(context: &Context, session: &Session, services: &[&str], timeout: Duration) {
    if let Err(failure) = follow(context, &session.for_waits(), services, Instant::now() + timeout).await {
        context
            .reporter
            .warn(&format!("the new version is deployed, but old tasks may still be stopping: {failure}"));
    }
}

async fn follow(
    context: &Context,
    session: &Session,
    services: &[&str],
    deadline: Instant,
) -> Result<(), Failure> {
    let mut tasks = Vec::new();
    for service in services {
        let filter =
            ecs::ListTasksRequest { service_name: Some((*service).to_owned()), ..Default::default() };
        tasks.extend(service_tasks::stopping(session, filter).await?);
    }
    let mut progress = None;
    // Nobody can tell when a task on a lost host stops.
    while tasks.iter().any(|it| it.connectivity() != ecs::Connectivity::Disconnected)
        && Instant::now() < deadline
    {
        let status = status(&tasks);
        progress.get_or_insert_with(|| Activity::start(&context.reporter, &status)).update(&status);
        sleep(POLL).await;
        let arns: Vec<String> = tasks.into_iter().filter_map(|task| task.task_arn).collect();
        tasks = api::tasks(session, &arns).await?.tasks;
        tasks.retain(|task| task.last_status() != "STOPPED");
    }
    if !tasks.is_empty() {
        drop(progress);
        context.reporter.warn(&format!("the new version is deployed, but {}", status(&tasks)));
    } else if let Some(progress) = progress {
        progress.done("the old tasks have stopped");
    }
    Ok(())
}

fn status(tasks: &[ecs::Task]) -> String {
    match tasks {
        [only] => {
            let service = only.group().trim_start_matches("service:");
            format!("1 old task is still stopping: {} of {service}", short_id(only.task_arn()))
        }
        _ => format!("{} old tasks are still stopping", tasks.len()),
    }
}
