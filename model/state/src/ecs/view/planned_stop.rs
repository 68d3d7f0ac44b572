//! Decides when the requests of a project's service wait for its next task (docs/design/stopping-tasks.md).

use berth_types::core::time::Timestamp;
use berth_types::ecs::service::availability::OutageCause;
use berth_types::ecs::service::trial::Outcome;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{Health, StopCode, Task};
use berth_types::elbv2::TaskTargetStatus;

use crate::state::State;

/// Requests wait for a container's health check only if it runs at least this often. The first result takes one interval,
/// and a site that already works must not keep its visitors waiting for long.
const AWAITED_CHECK_INTERVAL_SECONDS: i32 = 10;

/// Returns whether stopping a task now, for this reason, is a planned stop.
pub(crate) fn is_planned(view: &State, task: &Task, code: StopCode) -> bool {
    let Some(service) = task.service().and_then(|key| view.service(&key)) else { return false };
    let serves = view.gets_requests(task)
        && task.standing == Some(TaskTargetStatus::Healthy)
        && task.observed.health != Health::Unhealthy;

    matches!(code, StopCode::ServiceSchedulerInitiated | StopCode::UserInitiated)
        && serves
        && service.has_project_defaults()
        && service.balancers_of(task).next().is_some()
}

/// Returns whether a planned stop has taken a service's last task, and the next one is still expected.
pub fn awaits_next_task(view: &State, service: &Service) -> bool {
    let wants_tasks = service.status == ServiceStatus::Active && service.desired_count > 0;
    if !service.has_project_defaults() || !wants_tasks || is_down(service) {
        return false;
    }
    let Some(stopped_at) = last_planned_stop(view, service) else { return false };

    let keeps_failed_version = service.verdict().is_some_and(|verdict| {
        verdict.at >= stopped_at && !matches!(verdict.outcome, Outcome::RolledBack(_))
    });
    !keeps_failed_version
}

/// Returns whether an outage says that no task is to be expected. One from before the service's last change does not,
/// because it stays open for a while after a rollback or a fix. Nor do the crashes of a version whose trial may still roll
/// it back.
fn is_down(service: &Service) -> bool {
    service.availability.outage.as_ref().is_some_and(|outage| {
        let awaits_verdict = outage.cause == OutageCause::RepeatedExits && service.open_trial().is_some();
        outage.generation == service.generation && !awaits_verdict
    })
}

/// Returns when the last task that served was stopped, if no task serves now and that stop was planned.
fn last_planned_stop(view: &State, service: &Service) -> Option<Timestamp> {
    let has_served = |task: &Task| {
        task.scheduling.is_planned_stop
            || task.first_served_at.is_some()
            || task.standing == Some(TaskTargetStatus::Healthy)
    };
    let mut last = None;
    for task in view.tasks_of(&service.key).filter(|task| has_served(task)) {
        // The time of an exit is from the host's clock, which may be behind.
        let stopped_at = task.stop_reason()?.at.max(task.first_served_at.unwrap_or_default());
        // No replacement follows a stop that a lost host cannot confirm.
        let is_planned = task.scheduling.is_planned_stop && (task.is_stopped() || view.is_reachable(task));
        last = last.max(Some((stopped_at, is_planned)));
    }
    last.and_then(|(stopped_at, is_planned)| is_planned.then_some(stopped_at))
}

/// Returns whether held requests should go on waiting for the first result of a new task's own health checks.
pub(super) fn is_check_awaited(view: &State, task: &Task) -> bool {
    let Some(definition) = view.task_definition(&task.definition) else { return false };
    let containers = &definition.definition.container_definitions;
    let mut intervals =
        containers.iter().filter_map(|container| Some(container.health_check.as_ref()?.interval));

    task.observed.health == Health::Unknown
        && definition.facts.has_health_check()
        && intervals.all(|seconds| seconds.is_some_and(|seconds| seconds <= AWAITED_CHECK_INTERVAL_SECONDS))
}
