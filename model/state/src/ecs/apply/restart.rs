//! Applies the restart policies of services. If a task is not to be replaced, the log entry that reports its exit also
//! lowers the desired count, so that the planner never sees the service as short of a task.

use berth_types::core::id::ServiceKey;
use berth_types::ecs::room;
use berth_types::ecs::task::{DesiredStatus, StopCode, Task, TaskStatus};

use super::rollout::failure_of;
use super::service::record_event;
use crate::apply::Context;
use crate::change::Change;
use crate::state::State;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Exit {
    Success,
    Failure,
}

/// Returns whether a task of a service with a restart policy exited with 0. Such an exit does not count as a crash.
pub(super) fn has_completed(state: &State, task: &Task) -> bool {
    exit(state, task) == Some(Exit::Success)
}

/// Counts a task's exit against its service's restart policy, on the first report that shows the exit.
pub(super) fn record_exit(context: &mut Context<'_>, before: &Task, after: &Task) {
    if before.desired != DesiredStatus::Running || exit(context.state, before).is_some() {
        return;
    }
    let Some(exit) = exit(context.state, after) else { return };
    let Some(key) = after.service() else { return };
    if context.shared.level >= room::LEVEL && is_exempt(context.state, &key, after) {
        return;
    }

    let now = context.now;
    let Ok(service) = context.service_mut(&key) else { return };
    let attempts = service.spec.restart_policy.and_then(|policy| policy.max_attempts);
    let Some(primary) =
        service.deployments.first_mut().filter(|primary| Some(primary.id) == after.deployment())
    else {
        return;
    };

    let (count, outcome) = match exit {
        Exit::Success => (primary.trouble.completed_count.get_or_insert(0), "completed"),
        Exit::Failure => (primary.trouble.failed_count.get_or_insert(0), "failed"),
    };
    *count = count.saturating_add(1);

    if exit == Exit::Success || attempts.is_some_and(|attempts| *count > attempts.unsigned_abs()) {
        if exit == Exit::Failure {
            *primary.trouble.abandoned_count.get_or_insert(0) += 1;
            // Record the failure now. The planner may stop the task for scale-in before the task reaches STOPPED, and
            // its exit would then not be recorded as a crash.
            primary.trouble.last_failure = Some(failure_of(after, now));
        }
        service.desired_count = service.desired_count.saturating_sub(1);
        service.generation += 1;
        service.steady = false;
        let message = format!(
            "(service {}) (task {}) {outcome}. The restart policy does not replace it.",
            key.name, after.id
        );
        record_event(context, &key, &message);
    }
    context.changed(Change::Service(key));
}

/// Returns whether a task's end uses up no attempt. If a new version that fails lowered the desired count, the
/// version that still serves would be stopped. A host's crash counts only for a task that must never run twice.
fn is_exempt(state: &State, key: &ServiceKey, task: &Task) -> bool {
    let attempts = state.service(key).and_then(|service| service.spec.restart_policy?.max_attempts);
    let is_older_running =
        || state.tasks_of(key).any(|other| other.is_running() && other.deployment() != task.deployment());
    let is_on_trial = state.service(key).is_some_and(|service| service.open_trial().is_some());
    let has_failed_trial = is_on_trial && exit(state, task) == Some(Exit::Failure);
    task.scheduling.is_standby
        || (task.was_ended_by_host() && attempts != Some(0))
        || ((has_failed_trial || !task.observed.has_run()) && is_older_running())
}

/// Classifies the unrequested exit of a task whose service has a restart policy. Returns `None` if the container
/// vanished without an exit code, in which case the task is replaced.
fn exit(state: &State, task: &Task) -> Option<Exit> {
    if task.observed.last_status <= TaskStatus::Running {
        return None;
    }
    let stop = task.observed.stop.as_ref()?;
    state.service(&task.service()?)?.spec.restart_policy?;
    if stop.code != StopCode::EssentialContainerExited {
        return (stop.code == StopCode::TaskFailedToStart).then_some(Exit::Failure);
    }

    let containers = &state.task_definition(&task.definition)?.definition.container_definitions;
    let is_sidecar = |name: &str| {
        containers.iter().any(|container| container.name() == name && container.essential == Some(false))
    };
    let essential = task.observed.containers.iter().filter(|seen| !is_sidecar(&seen.name));
    let has_failed = essential.filter_map(|seen| seen.exit_code).map(|code| code != 0).max()?;
    Some(if has_failed { Exit::Failure } else { Exit::Success })
}
