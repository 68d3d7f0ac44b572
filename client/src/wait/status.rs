//! The four waiters of ECS's SDKs, as the Python and Go clients have them. Each returns the resources in their awaited
//! state, and fails with [`Exit::WaitFailed`](crate::failure::Exit) as soon as one is missing or cannot reach it.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::convention::primary;
use berth_proto::ecs::v1::{self as ecs, DeploymentRolloutState as Rollout, Service, Task};
use tokio::time::{Instant, sleep};

use super::service::Verdict;
use crate::api;
use crate::context::Session;
use crate::failure::Failure;

const INTERVAL: Duration = Duration::from_secs(1);

/// Waits until each service has finished its deployments, and runs its desired count. That includes a finished rollback,
/// which [`until_deployed`](super::service::until_deployed) treats as a failure.
pub async fn services_stable(
    session: &Session,
    services: &[String],
    timeout: Duration,
) -> Result<Vec<Service>, Failure> {
    let judge = |service: &Service| match primary(service).map(|it| (it.rollout_state(), it)) {
        _ if service.status() != "ACTIVE" => Verdict::Failed(format!("is {}", service.status())),
        Some((Rollout::Failed, it)) => {
            Verdict::Failed(format!("has a failed deployment: {}", it.rollout_state_reason()))
        }
        Some((Rollout::InProgress, _)) => Verdict::Waiting,
        _ => done_if(service.deployments.len() <= 1 && service.running_count() == service.desired_count()),
    };
    wait(session, services, timeout, describe_services, Service::service_arn, judge).await
}

/// Waits until each service has been deleted.
pub async fn services_inactive(
    session: &Session,
    services: &[String],
    timeout: Duration,
) -> Result<Vec<Service>, Failure> {
    let judge = |service: &Service| done_if(service.status() == "INACTIVE");
    wait(session, services, timeout, describe_services, Service::service_arn, judge).await
}

/// Waits until each task runs.
pub async fn tasks_running(
    session: &Session,
    tasks: &[String],
    timeout: Duration,
) -> Result<Vec<Task>, Failure> {
    let judge = |task: &Task| match task.last_status() {
        "STOPPED" => Verdict::Failed(format!("has stopped: {}", task.stopped_reason())),
        status => done_if(status == "RUNNING"),
    };
    wait(session, tasks, timeout, describe_tasks, Task::task_arn, judge).await
}

/// Waits until each task has stopped, with any exit code.
pub async fn tasks_stopped(
    session: &Session,
    tasks: &[String],
    timeout: Duration,
) -> Result<Vec<Task>, Failure> {
    let judge = |task: &Task| done_if(task.last_status() == "STOPPED");
    wait(session, tasks, timeout, describe_tasks, Task::task_arn, judge).await
}

type Described<T> = Result<(Vec<T>, Vec<ecs::Failure>), Failure>;

async fn describe_services(session: Session, names: Vec<String>) -> Described<Service> {
    api::services(&session, &names).await.map(|it| (it.services, it.failures))
}

async fn describe_tasks(session: Session, names: Vec<String>) -> Described<Task> {
    api::tasks(&session, &names).await.map(|it| (it.tasks, it.failures))
}

fn done_if(is_done: bool) -> Verdict {
    if is_done { Verdict::Stable } else { Verdict::Waiting }
}

async fn wait<T, F: Future<Output = Described<T>>>(
    session: &Session,
    names: &[String],
    timeout: Duration,
    describe: fn(Session, Vec<String>) -> F,
    arn: fn(&T) -> &str,
    judge: fn(&T) -> Verdict,
) -> Result<Vec<T>, Failure> {
    let (started, mut pending) = (Instant::now(), names.to_vec());
    let left = || timeout.saturating_sub(started.elapsed());
    let (mut all, mut places) = (Vec::new(), BTreeMap::new());
    loop {
        let session = Session { client: session.client.with_timeout(left()), ..session.clone() };
        let (found, missing) = describe(session, std::mem::take(&mut pending)).await?;
        if let Some(missing) = missing.first() {
            return Err(Failure::wait_failed(format!("{} is {}", missing.arn(), missing.reason())));
        }
        for resource in found {
            let name = arn(&resource).to_owned();
            match judge(&resource) {
                Verdict::Failed(reason) => return Err(Failure::wait_failed(format!("{name} {reason}"))),
                Verdict::Waiting => pending.push(name.clone()),
                Verdict::Stable => {}
            }
            let place = *places.entry(name).or_insert(all.len());
            match all.get_mut(place) {
                Some(known) => *known = resource,
                None => all.push(resource),
            }
        }
        let Some(first) = pending.first() else { return Ok(all) };
        if left() < INTERVAL / 10 {
            return Err(Failure::timed_out(format!("timed out while waiting for {first}")));
        }
        // The last polls come sooner, so that they have time to finish.
        sleep(INTERVAL.min(left() / 2)).await;
    }
}
