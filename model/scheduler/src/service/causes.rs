//! Names the health check that a task fails, in its stop reason and in a service event. Source: ECS developer guide,
//! service event messages and stopped task errors.

use std::collections::BTreeMap;

use berth_state::elbv2::view::admission;
use berth_state::elbv2::view::target::target_endpoints;
use berth_state::state::State;
use berth_types::core::id::TaskId;
use berth_types::ecs::image_health;
use berth_types::ecs::service::{NewEvent, Service};
use berth_types::ecs::task::{Health, Task};

/// The most tasks that get an event of their own when they fail together. More would push out the service's history.
const EVENTS_PER_ROUND: usize = 3;

/// A load balancer's health check that a task fails.
struct FailedCheck {
    /// The target group or the Classic Load Balancer, as ECS names it in parentheses.
    place: String,
    /// The checked port and the error, if the proxies' verdict is stored.
    detail: Option<(u16, String)>,
}

/// Groups tasks that are stopped for failing health checks by their stop reason.
pub(super) fn unhealthy_stops(
    view: &State,
    service: &Service,
    tasks: &[TaskId],
) -> BTreeMap<String, Vec<TaskId>> {
    let mut by_reason: BTreeMap<String, Vec<TaskId>> = BTreeMap::new();
    for id in tasks {
        let reason = match view.task(*id).and_then(|task| failed_check(view, service, task)) {
            Some(check) => format!("Task failed ELB health checks in ({})", check.place),
            None => "Task failed container health checks".to_owned(),
        };
        by_reason.entry(reason).or_default().push(*id);
    }
    by_reason
}

/// Returns the service events for those of `tasks` that have begun to fail a load balancer's health check.
pub(super) fn unhealthy_events(view: &State, service: &Service, tasks: &[TaskId]) -> Vec<NewEvent> {
    let event = |id: &TaskId| {
        let FailedCheck { place, detail } = failed_check(view, service, view.task(*id)?)?;
        let (port, error) = match detail {
            Some((port, error)) => (format!(" (port {port})"), error),
            None => (String::new(), "Health checks failed".to_owned()),
        };
        let name = &service.key.name;
        Some(NewEvent::from(format!(
            "(service {name}) (task {id}){port} is unhealthy in ({place}) due to (reason {error})."
        )))
    };
    let blocked = tasks.first().and_then(|id| blocked_event(view, service, view.task(*id)?));
    tasks.iter().filter_map(event).take(EVENTS_PER_ROUND).chain(blocked).collect()
}

/// Describes the check of a load balancer or an image that keeps a task of the newest deployment from becoming healthy.
pub fn failing_check(view: &State, service: &Service) -> Option<String> {
    if service.steady {
        return None;
    }
    let newest = service.primary()?.id;
    let mut tasks =
        view.tasks_of(&service.key).filter(|task| task.is_running() && task.deployment() == Some(newest));
    tasks.find_map(|task| match failed_check(view, service, task).and_then(|check| check.detail) {
        Some((port, error)) => Some(format!("the health check of port {port} fails: {error}")),
        None => image_health::has_failed(service, task).then(|| "the image's HEALTHCHECK fails".to_owned()),
    })
}

/// Returns an event that names the security groups which keep a task's load balancer out.
pub(super) fn blocked_event(view: &State, service: &Service, task: &Task) -> Option<NewEvent> {
    let cause = admission::of_service_task(view, task)?;
    Some(format!("(service {}) {cause}", service.key.name).into())
}

/// Returns the load balancer check that an unhealthy task fails. `None` if its container health check fails, which is
/// the more direct cause.
fn failed_check(view: &State, service: &Service, task: &Task) -> Option<FailedCheck> {
    if task.observed.health == Health::Unhealthy {
        return None;
    }

    let (first, first_group) = service.balancers_of(task).next()?;
    let verdict = target_endpoints(view, service, task).into_iter().find_map(|(arn, address)| {
        let group = view.elb().group(&arn, view.scope())?;
        let error = view.elb().health(&group.name)?.verdict(address, Some(task.id))?.failure.clone()?;
        Some((arn, (address.port(), error)))
    });

    let (group, detail) = verdict.unzip();
    let place = if first_group.is_empty() {
        format!("elb {}", first.load_balancer_name())
    } else {
        format!("target-group {}", group.as_deref().unwrap_or(first_group))
    };
    Some(FailedCheck { place, detail })
}
