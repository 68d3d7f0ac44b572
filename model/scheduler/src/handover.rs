//! Which tasks may give way to another service's, and when.
//!
//! The search for room asks [`may_displace`] when it chooses the tasks. Their own planners ask again, through [`of`], at the
//! moment of the stop.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_planners::Policy;
use berth_planners::ecs::disruption::{Permit, Subject, permit};
use berth_state::ecs::view::{heir, kept_room, mobility, readiness};
use berth_state::state::State;
use berth_state::volume::view::writers::PROJECT_TAG;
use berth_types::core::id::{InstanceId, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::priority;
use berth_types::ecs::room::{KeptRoom, purpose};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, Task};

use crate::eligibility::can_prepare_heir;

/// How often a planner looks whether an heir is prepared. The heir's changes wake only its own service.
pub(crate) const RECHECK: Duration = Duration::from_millis(500);

/// How long a service that lacks a task waits for the move of a task with a lower priority. That task is then stopped.
const MOVE_PATIENCE: Duration = Duration::from_secs(10);

/// A service that wants room for one task.
#[derive(Clone, Copy)]
pub(crate) struct Claimant<'a> {
    pub(crate) service: &'a Service,
    /// Whether the service can do without the task: it is for a deployment, a drain or auto scaling.
    pub(crate) is_extra: bool,
}

/// Why a task does not stop for a claimant.
#[derive(Clone, Copy)]
pub(crate) enum Objection {
    /// The task has no lower priority in the claimant's cluster.
    NotBelow,
    Irreplaceable(mobility::Obstacle),
    SameProject,
    /// The claimant's task is an extra one, and the task's service is at its minimum.
    Minimum,
}

/// How far promised room is from being free.
pub(crate) enum Handover<'a> {
    /// A task that holds the room will not leave it.
    Void,
    Waiting,
    /// These tasks are to stop now.
    Due(Vec<&'a Task>, Permit),
}

/// Returns how far the room that `entry` promises to `service` is from being free.
pub(crate) fn of<'a>(
    view: &'a State,
    service: &Service,
    entry: &'a KeptRoom,
    now: Timestamp,
    policy: &Policy,
) -> Handover<'a> {
    let claimant = Claimant::new(view, service, entry.host, 0);

    // The tasks that leave for this promise, and those of them that get no replacement first.
    let mut own = Vec::new();
    let mut displaced = Vec::new();
    let mut awaits_others = false;
    for task in heir::holders(view, entry).filter(|task| task.shown_desired() == DesiredStatus::Running) {
        let is_moving = mobility::replacement(view, task).is_some();
        match heir::of(view, task) {
            Some((_, promised)) if promised.task == entry.task => {
                own.push(task);
                if !is_moving {
                    displaced.push(task);
                }
            }
            None if !is_moving => return Handover::Void,
            Some(_) | None => awaits_others = true,
        }
    }
    if !may_displace(view, claimant, &displaced, now) {
        return Handover::Void;
    }

    // A move may still fail, and a task that had stopped by then would have stopped in vain.
    let is_overdue = entry.promise.as_ref().is_some_and(|promise| now.since(promise.at) >= MOVE_PATIENCE);
    let ends_patience = || is_overdue && !claimant.is_extra && may_displace(view, claimant, &own, now);
    let awaits_move = own.len() > displaced.len() && !ends_patience();
    let is_prepared = !can_prepare_heir(view, policy, entry.host)
        || view.task(entry.task).is_some_and(|task| task.is_prepared());
    if own.is_empty() || awaits_others || awaits_move || !is_prepared {
        return Handover::Waiting;
    }

    let ids = Vec::from_iter(own.iter().map(|task| task.id));
    permit(view, Subject::Tasks(&ids), now).map_or(Handover::Waiting, |permit| Handover::Due(own, permit))
}

pub(crate) fn stop_reason(service: &Service, entry: &KeptRoom) -> String {
    format!("Stopped {}, which has a higher priority.", purpose(&service.key, entry.task))
}

/// Returns whether all these tasks may stop for one task of the claimant.
pub(crate) fn may_displace(view: &State, claimant: Claimant<'_>, tasks: &[&Task], now: Timestamp) -> bool {
    objection(view, claimant, tasks, now).is_none()
}

/// Returns the first rule that keeps these tasks from stopping for one task of the claimant.
pub(crate) fn objection(
    view: &State,
    claimant: Claimant<'_>,
    tasks: &[&Task],
    now: Timestamp,
) -> Option<Objection> {
    let mut by_service: BTreeMap<ServiceKey, Vec<&Task>> = BTreeMap::new();
    for task in tasks {
        let is_below =
            priority_of(view, task).is_some_and(|own| own < priority::of_service(claimant.service));
        if !is_below || task.cluster != claimant.service.key.cluster {
            return Some(Objection::NotBelow);
        }
        if let Some(obstacle) = mobility::reason_to_keep(view, task, now) {
            return Some(Objection::Irreplaceable(obstacle));
        }
        if let Some(key) = task.service() {
            by_service.entry(key).or_default().push(task);
        }
    }

    by_service.iter().find_map(|(key, tasks)| {
        let Some(owner) = view.service(key) else { return Some(Objection::NotBelow) };
        if project(owner).is_some() && project(owner) == project(claimant.service) {
            return Some(Objection::SameProject);
        }
        let is_needed = claimant.is_extra && !is_preview(view, owner) && !can_spare(view, owner, tasks);
        is_needed.then_some(Objection::Minimum)
    })
}

/// Returns the priority of a task that could stop for another. A job must be able to wait in the queue, or it could not run again.
pub(crate) fn priority_of(view: &State, task: &Task) -> Option<i32> {
    match task.service() {
        Some(key) => {
            view.service(&key).filter(|owner| !owner.is_daemon()).map(|owner| priority::of_service(owner))
        }
        None if task.scheduling.queue.is_some() => priority::of_job(task),
        None => None,
    }
}

/// Returns whether a service keeps its minimum without these tasks, and without those that already leave for an heir.
pub(crate) fn can_spare(view: &State, service: &Service, tasks: &[&Task]) -> bool {
    let staying = view.tasks_of(&service.key).filter(|other| {
        other.is_running()
            && view.instance(other.instance).is_some_and(|host| host.is_heard() && !host.is_leaving())
            && readiness::of(view, service, other).is_ready()
            && heir::of(view, other).is_none()
            && tasks.iter().all(|task| task.id != other.id)
    });
    staying.count() >= heir::minimum(service)
}

fn is_preview(view: &State, service: &Service) -> bool {
    priority::of_service(service) <= priority::PREVIEW_PRIORITY
        || view.autoscaling.lifetime(&service.key).expires_at.is_some()
}

/// Callers write this tag, but a false one only spares a service.
fn project(service: &Service) -> Option<&str> {
    service.spec.tags.iter().find(|tag| tag.key() == PROJECT_TAG).map(|tag| tag.value())
}

// === impl Claimant ===

impl<'a> Claimant<'a> {
    /// `coming` further tasks of the service already have room.
    pub(crate) fn new(view: &State, service: &'a Service, host: InstanceId, coming: usize) -> Self {
        let mut present =
            kept_room::staying_tasks(view, &service.key).filter(|task| !task.scheduling.is_standby);
        if service.is_daemon() {
            return Self { service, is_extra: present.any(|task| task.instance == host) };
        }

        // Tasks beyond the minimum of auto scaling are extra ones.
        let unscaled =
            view.autoscaling.targets.get(&service.key).map_or(u32::MAX, |target| target.bounds.min.max(1));
        Self { service, is_extra: present.count() + coming >= service.desired_count.min(unscaled) as usize }
    }
}
