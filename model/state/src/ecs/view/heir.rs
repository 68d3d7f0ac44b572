//! The tasks that have been asked to leave their room to another one, their heir (docs/design/stopping-tasks.md).

use std::time::Duration;

use berth_types::ecs::room::KeptRoom;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use super::{kept_room, mobility};
use crate::state::State;

/// How long a task may drain its connections while its heir's service is down.
const SHORT_DRAIN: Duration = Duration::from_secs(5);

/// Returns the service and the promise for which a task leaves. The task's own record counts only while that promise stands.
pub fn of<'a>(view: &'a State, task: &Task) -> Option<(&'a Service, &'a KeptRoom)> {
    let heir = task.scheduling.heir.as_ref()?;
    let mut entries = view.kept_room.get(&heir.service)?.iter();
    let entry = entries.find(|entry| entry.task == heir.task && entry.promise.is_some())?;
    Some((view.service(&heir.service)?, entry))
}

/// Returns whether a task is to stop for its heir, without a replacement that starts first.
pub fn is_displaced(view: &State, task: &Task) -> bool {
    of(view, task).is_some() && mobility::replacement(view, task).is_none()
}

/// Returns the tasks that still hold the room which is promised to a standby task.
pub fn awaited_by<'a>(view: &'a State, standby: &Task) -> Vec<&'a Task> {
    let entries = standby.service().and_then(|key| view.kept_room.get(&key));
    let own = entries.into_iter().flatten().filter(|entry| entry.task == standby.id);
    own.flat_map(|entry| holders(view, entry)).collect()
}

/// Returns the tasks that still hold promised room.
pub fn holders<'a>(view: &'a State, entry: &'a KeptRoom) -> impl Iterator<Item = &'a Task> {
    let leaving = kept_room::leaving(entry).iter().filter_map(|id| view.task(*id));
    leaving.map(AsRef::as_ref).filter(|task| !task.is_stopped())
}

/// Returns the fewest tasks with which a service counts as up. A `minimumHealthyPercent` of 0 allows the service's own
/// deployments to stop its last task, but nobody else's.
pub fn minimum(service: &Service) -> usize {
    service.bounds.floor(service.desired_count).max(1) as usize
}

/// Returns how long a stopping task may drain, given the `delay` of its load balancers.
pub fn longest_drain(view: &State, task: &Task, delay: Duration) -> Duration {
    let is_down = |service: &Service| {
        let running = view.tasks_of(&service.key).filter(|task| task.is_running() && view.is_reachable(task));
        running.count() < minimum(service)
    };
    match of(view, task) {
        Some((service, _)) if is_down(service) => delay.min(SHORT_DRAIN),
        Some(_) | None => delay,
    }
}
