//! Draining instances: enforces drain deadlines, and reports a drain's progress and the tasks that block it.
//!
//! The service planner replaces service tasks, and stops those that remain at the deadline. This planner does the latter for
//! standalone tasks.

use berth_planners::Plan;
use berth_state::state::State;
use berth_types::core::id::TaskId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, StopCode, Task};

/// The phase of an instance's drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Tasks are still on the instance.
    Draining,
    /// No tasks remain on the instance.
    Done,
    /// The instance is disconnected and still has tasks, whose status is unknown. Their services run replacements
    /// elsewhere.
    Lost,
    /// The instance is not DRAINING.
    NotDraining,
}

/// A task that a drain waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    pub task: TaskId,
    /// A human-readable explanation of why the task is still on the instance.
    pub reason: String,
}

/// The phase of a drain, and the tasks that block it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    pub phase: Phase,
    /// The tasks that have not stopped yet.
    pub blockers: Vec<Blocker>,
}

/// Stops the standalone tasks on draining instances whose deadline has passed, if the drain asks for that.
pub fn plan(view: &State, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    for instance in
        view.instances().filter(|instance| instance.drain.as_ref().is_some_and(|drain| drain.stop_standalone))
    {
        match deadline(instance) {
            Some(at) if at > now => plan.wake_at(at),
            Some(_) => {
                let tasks = view.tasks_on(instance.id).map(AsRef::as_ref);
                plan.stop_standalone(tasks, StopCode::ServiceSchedulerInitiated, &stop_reason(instance));
            }
            None => {}
        }
    }
    if plan.commands.len() > COMMANDS_PER_PLAN {
        plan.commands.truncate(COMMANDS_PER_PLAN);
        plan.wake_at(now);
    }
    plan
}

/// Returns the progress of an instance's drain.
pub fn progress(view: &State, instance: &ContainerInstance, now: Timestamp) -> Progress {
    if instance.status != InstanceStatus::Draining {
        return Progress { phase: Phase::NotDraining, blockers: Vec::new() };
    }
    let left: Vec<&Task> =
        view.tasks_on(instance.id).map(|task| &**task).filter(|task| !task.is_stopped()).collect();
    let phase = match (left.is_empty(), instance.connected) {
        (true, _) => Phase::Done,
        (false, true) => Phase::Draining,
        (false, false) => Phase::Lost,
    };
    let blocker = |task: &&Task| Blocker { task: task.id, reason: reason(view, instance, task, now) };
    Progress { phase, blockers: left.iter().map(blocker).collect() }
}

pub(crate) fn deadline(instance: &ContainerInstance) -> Option<Timestamp> {
    if instance.status != InstanceStatus::Draining {
        return None;
    }
    instance.drain.as_ref()?.deadline
}

pub(crate) fn stop_reason(instance: &ContainerInstance) -> String {
    format!("The deadline to drain container instance {} has passed.", instance.id)
}

fn reason(view: &State, instance: &ContainerInstance, task: &Task, now: Timestamp) -> String {
    if !instance.connected {
        return "its agent is not connected, so its status is unknown".to_owned();
    }
    if task.desired == DesiredStatus::Stopped {
        return "it is stopping".to_owned();
    }
    let Some(service) = task.service().and_then(|key| view.service(&key)) else {
        let at_deadline =
            instance.drain.as_ref().is_some_and(|drain| drain.stop_standalone && drain.deadline.is_some());
        let until = if at_deadline { "until it ends or the deadline passes" } else { "until it ends" };
        return format!("it does not belong to a service and runs {until}");
    };
    if service.is_daemon() {
        return "it is a DAEMON task and stops after all other tasks".to_owned();
    }
    if let Some(attachment) = task.scheduling.volumes.first() {
        return format!(
            "it uses volume {} on this instance: drain with --move-volumes",
            attachment.claim.name
        );
    }

    // A deployment cannot replace an old task that has scale-in protection, even on a draining instance.
    let is_replaced = service.primary().is_some_and(|primary| task.deployment() != Some(primary.id));
    if is_replaced && let Some(until) = view.protected_until(task.id, now) {
        let seconds = until.since(now).as_secs();
        return format!(
            "it is protected from scale-in for another {seconds} s, so its deployment cannot stop it"
        );
    }
    service_blocker_reason(view, service)
}

/// Explains why a service still needs its task on a DRAINING instance.
fn service_blocker_reason(view: &State, service: &Service) -> String {
    if service.status != ServiceStatus::Active {
        return "its service is being deleted".to_owned();
    }
    if let Some(refused) = &service.refused {
        return format!("its replacement cannot be placed: {}", PlacementFailure::text(&refused.groups));
    }

    let tasks = view.tasks_of(&service.key).filter(|task| !task.is_stopped());
    let coming = tasks.filter(|task| task.is_pending() && view.is_reachable(task)).count();
    if coming > 0 {
        return format!("{coming} tasks of its service are starting");
    }

    let floor = service.bounds.floor(service.desired_count);
    let ceiling = service.bounds.ceiling(service.desired_count);
    if floor >= service.desired_count && ceiling <= service.desired_count {
        return format!(
            "its service must have at least {floor} healthy tasks and at most {ceiling} tasks: change its \
             deployment configuration"
        );
    }
    format!("its replacement is not healthy yet; its service requires at least {floor} healthy tasks")
}

#[cfg(test)]
mod tests;
