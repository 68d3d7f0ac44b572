//! Interrupted instances: their hours, and the end of what tasks of FARGATE_SPOT have there.
//!
//! A service's task is replaced first, which is its planner's work; here it is stopped when its notice is over. What no service
//! wants has no successor to wait for, and uses its notice to end.

use std::time::Duration;

use crate::command::Command;
use crate::core::time::Timestamp;
use crate::ecs::container_instance::{ContainerInstance, InstanceStatus};
use crate::ecs::interruption::{HOURS, INTERRUPTED, Interruption, NOTICE, REASON, concerns, hours};
use crate::ecs::limits::COMMANDS_PER_PLAN;
use crate::ecs::task::{DesiredStatus, StopCode, Task};
use crate::plan::Plan;
use crate::state::State;

/// How long a container has to end that says nothing else. Source: ECS agent, `ECS_CONTAINER_STOP_TIMEOUT`.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Plans for every instance.
pub fn plan(view: &State, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    for instance in view.instances().filter(|instance| instance.status != InstanceStatus::Inactive) {
        follow_hours(instance, now, &mut plan);
        if let Some(interruption) = Interruption::of(instance) {
            end_tasks(view, instance, interruption, now, &mut plan);
        }
    }
    if plan.commands.len() > COMMANDS_PER_PLAN {
        plan.commands.truncate(COMMANDS_PER_PLAN);
        plan.wake_at(now);
    }
    plan
}

fn follow_hours(instance: &ContainerInstance, now: Timestamp, plan: &mut Plan) {
    let hours = hours(instance);
    if let Some(hours) = hours {
        plan.wake_at(hours.next_change(now));
    }
    let is_open = hours.is_none_or(|hours| hours.are_now(now));
    match Interruption::of(instance) {
        None if !is_open => {
            let interruption = Interruption { since: now, by_hours: true };
            plan.notes.push(format!("{}: {HOURS} have ended", instance.id));
            plan.commands.push(Command::PutAttributes(vec![(instance.id, interruption.attributes())]));
        }
        Some(Interruption { by_hours: true, .. }) if is_open => {
            plan.notes.push(format!("{}: {HOURS} have started", instance.id));
            plan.commands.push(Command::DeleteAttributes(vec![(instance.id, INTERRUPTED.to_owned())]));
        }
        _ => {}
    }
}

fn end_tasks(
    view: &State,
    instance: &ContainerInstance,
    interruption: Interruption,
    now: Timestamp,
    plan: &mut Plan,
) {
    let is_there = |task: &&Task| {
        concerns(task, instance) && !task.is_stopped() && task.desired == DesiredStatus::Running
    };
    let mut over = Vec::new();
    for task in view.tasks_on(instance.id).map(AsRef::as_ref).filter(is_there) {
        let is_replaced = task.service().is_some_and(|key| view.service(&key).is_some());
        let last = interruption.since.plus(NOTICE - stop_timeout(view, task));
        if is_replaced && last > now {
            plan.wake_at(last);
        } else {
            over.push(task);
        }
    }
    plan.stop(view, &over, StopCode::SpotInterruption, REASON);
}

/// How long its slowest container may take to end.
fn stop_timeout(view: &State, task: &Task) -> Duration {
    let definition = view.task_definition(&task.definition);
    let containers = definition.iter().flat_map(|known| &known.definition.container_definitions);
    let asked = containers.filter_map(|container| u64::try_from(container.stop_timeout?).ok()).max();
    asked.map_or(STOP_TIMEOUT, Duration::from_secs).min(NOTICE)
}

#[cfg(test)]
mod tests;
