//! Puts idle services to sleep and wakes them, with scaling activities.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::application_autoscaling::{Activity, Bounds, Cause, Command as Change, Scaling};
use berth_types::core::arn::uuid;
use berth_types::core::id::{Ids, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{Health, Task};
use berth_types::elbv2::TaskTargetStatus;

use crate::Plan;

/// Puts the idle services of a region to sleep, and wakes those that may sleep no longer. `unused_for` returns how long
/// a target group is known to have been unused on all proxies.
pub fn plan(view: &State, unused_for: &dyn Fn(&str) -> Duration, now: Timestamp, ids: &mut Ids) -> Plan {
    let commands = view.autoscaling.lifetimes.iter().filter_map(|(key, lifetime)| {
        let (service, idle_s) = (view.service(key)?, lifetime.idle_s?);
        if let Some(obstacle) = view.sleep_obstacle(service) {
            // Suspending scaling must not itself change the count.
            let is_suspended = view.autoscaling.target(key).is_some_and(|it| it.suspended.scaling_out);
            return if is_suspended { None } else { wake(view, key, obstacle, now, ids) };
        }
        let idle = Duration::from_secs(idle_s.into());
        let is_idle = is_settled(view, service, idle, now)
            && service.target_groups().all(|arn| unused_for(arn) >= idle);
        is_idle.then(|| {
            scale(view, service, (0, Cause::Idle), format!("no request for {idle_s} seconds"), now, ids)
        })
    });
    Plan { commands: commands.take(COMMANDS_PER_PLAN).collect(), ..Plan::default() }
}

/// Returns the sleeping services behind some target groups.
pub fn asleep_behind(view: &State, groups: &[String]) -> Vec<ServiceKey> {
    let groups: BTreeSet<&str> = groups.iter().map(String::as_str).collect();
    let asleep = view.autoscaling.lifetimes.iter().filter(|(_, it)| it.count_before_sleep.is_some());
    let services = asleep.filter_map(|(key, _)| view.service(key));
    services
        .filter(|it| it.target_groups().any(|arn| groups.contains(arn)))
        .map(|it| it.key.clone())
        .collect()
}

/// Returns the command that wakes a sleeping service. It names the service's generation, so it takes effect once
/// however many controllers propose it, and not at all after an operator has stopped the service.
pub fn wake(view: &State, key: &ServiceKey, reason: &str, now: Timestamp, ids: &mut Ids) -> Option<Command> {
    let count = view.autoscaling.wake_count(key)?;
    Some(scale(view, view.service(key)?, (count, Cause::Wake), reason.to_owned(), now, ids))
}

/// Returns whether a service has been healthy and unchanged for `period`. Sleep would hide a failure, and would
/// complete a deployment that has not proved itself.
fn is_settled(view: &State, service: &Service, period: Duration, now: Timestamp) -> bool {
    let may_stop = |task: &Task| {
        task.is_running()
            && task.observed.health != Health::Unhealthy
            && task.standing != Some(TaskTargetStatus::Unhealthy)
            && view.protected_until(task.id, now).is_none()
    };
    let tasks = || view.tasks_of(&service.key).filter(|task| !task.is_stopped() && view.is_reachable(task));
    service.desired_count > 0
        && service.steady
        && service.availability.outage.is_none()
        && service.events.back().is_none_or(|event| now.since(event.created_at) >= period)
        && tasks().next().is_some()
        && tasks().all(|task| may_stop(task))
}

fn scale(
    view: &State,
    service: &Service,
    (to, cause): (u32, Cause),
    inputs: String,
    now: Timestamp,
    ids: &mut Ids,
) -> Command {
    let from = service.desired_count;
    let fixed = Bounds { min: 0, max: from.max(to) };
    let bounds = view.autoscaling.target(&service.key).map_or(fixed, |target| target.bounds);
    let activity =
        Activity { id: uuid(ids.number()), at: now, from, to, bounds, cause, inputs, obstacle: None };
    let scaling = Scaling { service: service.key.clone(), generation: service.generation, activity };
    Command::Autoscaling(Box::new(Change::Scale(scaling)))
}
