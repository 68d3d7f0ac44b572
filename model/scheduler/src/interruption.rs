//! Plans Spot interruptions: starts and ends them according to an instance's Spot hours, and stops the standalone
//! FARGATE_SPOT tasks of interrupted instances.
//!
//! A standalone task has no replacement to wait for, so it is stopped at once and can use the notice period to shut down. A
//! service's planner replaces its task first, and stops it by its [`deadline`].

use std::time::Duration;

use berth_planners::Plan;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::interruption::{
    HOURS, INTERRUPTED, Interruption, NOTICE, REASON, hours, is_task_interrupted,
};
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::task::{StopCode, Task};

/// The stop timeout of a container that does not set its own. Source: ECS agent, `ECS_CONTAINER_STOP_TIMEOUT`.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts and ends interruptions according to each instance's daily hours for Spot tasks. Also stops the standalone
/// Spot tasks of interrupted instances.
pub fn plan(view: &State, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    for instance in view.instances().filter(|instance| instance.status != InstanceStatus::Inactive) {
        follow_hours(instance, now, &mut plan);
        if Interruption::of(instance).is_some() {
            let tasks = view.tasks_on(instance.id).filter(|task| is_task_interrupted(task, instance));
            plan.stop_standalone(tasks.map(AsRef::as_ref), StopCode::SpotInterruption, REASON);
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
    let is_open = hours.is_none_or(|hours| hours.contains(now));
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

/// If a task is interrupted, returns when it must stop in order to exit within the notice period.
pub(crate) fn deadline(view: &State, task: &Task, instance: &ContainerInstance) -> Option<Timestamp> {
    if !is_task_interrupted(task, instance) {
        return None;
    }
    Some(Interruption::of(instance)?.since.plus(NOTICE - stop_timeout(view, task)))
}

/// Returns the longest stop timeout among a task's containers, capped at the notice period.
fn stop_timeout(view: &State, task: &Task) -> Duration {
    let definition = view.task_definition(&task.definition);
    let containers = definition.iter().flat_map(|known| &known.definition.container_definitions);
    let requested = containers.filter_map(|container| u64::try_from(container.stop_timeout?).ok()).max();
    requested.map_or(STOP_TIMEOUT, Duration::from_secs).min(NOTICE)
}

#[cfg(test)]
mod tests;
