//! Finds the tasks of a service, for commands that take either a task or a service.

use berth_proto::ecs::v1 as ecs;

use crate::api;
use crate::context::Session;
use crate::failure::Failure;
use crate::names::{did_you_mean, is_id_prefix, short, without_kind};

/// Returns the service that `given` names, or `None` if it names a task. A text that can be both, such as `cafe`, means
/// the task if there is one.
pub async fn service_named(session: &Session, given: &str) -> Result<Option<String>, Failure> {
    let name = without_kind(given, &["service", "svc"]);
    if name != given {
        return Ok(Some(name.to_owned()));
    }
    let names = [given.to_owned()];
    if api::is_id_or_arn(given)
        || (is_id_prefix(given) && api::expand_task_ids(session, &names).await.is_ok())
    {
        return Ok(None);
    }
    match api::services(session, &names).await {
        Ok(found) if !found.services.is_empty() => Ok(Some(given.to_owned())),
        _ if is_id_prefix(given) => Ok(None),
        Ok(_) => {
            let arns = api::service_arns(session).await.unwrap_or_default();
            let meant = did_you_mean(given, arns.iter().map(|arn| short(arn)));
            let hint =
                meant.as_deref().unwrap_or("`berth ps` shows the tasks of the cluster and their services");
            Err(Failure::rejected(format!("there is no task or service `{given}`")).hint(hint))
        }
        Err(failure) => Err(failure),
    }
}

/// Describes the tasks that match a filter, oldest first. `stopped` includes those that are stopping or have stopped.
pub async fn matching(
    session: &Session,
    filter: ecs::ListTasksRequest,
    stopped: bool,
) -> Result<Vec<ecs::Task>, Failure> {
    let mut arns = api::task_arns(session, filter, stopped).await?;
    arns.sort();
    arns.dedup();
    let mut tasks = api::tasks(session, &arns).await?.tasks;
    tasks.sort_by_key(|task| task.created_at.as_ref().map(crate::time::unix_ms));
    Ok(tasks)
}

/// Describes the tasks that match a filter, and have been told to stop but still run.
pub async fn stopping(session: &Session, filter: ecs::ListTasksRequest) -> Result<Vec<ecs::Task>, Failure> {
    let desired_status = Some(ecs::DesiredStatus::Stopped.into());
    let filter = ecs::ListTasksRequest { desired_status, exclude_stopped: Some(true), ..filter };
    let mut tasks = matching(session, filter, false).await?;
    // Controllers up to 0.6.0 list the stopped tasks too.
    tasks.retain(|task| task.desired_status() == "STOPPED" && task.last_status() != "STOPPED");
    Ok(tasks)
}

/// Like [`matching`], for the tasks of a service.
pub async fn list(session: &Session, service: &str, stopped: bool) -> Result<Vec<ecs::Task>, Failure> {
    let filter = ecs::ListTasksRequest { service_name: Some(service.to_owned()), ..Default::default() };
    matching(session, filter, stopped).await
}

/// Returns one of a service's running tasks, counted from 1. Those of the newest deployment come first.
pub async fn running(session: &Session, service: &str, index: usize) -> Result<ecs::Task, Failure> {
    let mut tasks = list(session, service, false).await?;
    tasks.retain(|task| {
        task.last_status() == "RUNNING" && task.connectivity() != ecs::Connectivity::Disconnected
    });
    let newest = tasks.last().and_then(|task| task.started_by.clone());
    tasks.sort_by_key(|task| task.started_by != newest);
    let problem = match tasks.len() {
        0 => format!("service {service} has no running task"),
        count => format!("service {service} has no task number {index}: choose from 1 to {count}"),
    };
    let task = index.checked_sub(1).and_then(|at| tasks.into_iter().nth(at));
    task.ok_or_else(|| Failure::rejected(problem).hint(format!("see `berth ps --all --service {service}`")))
}
