//! Chooses the tasks that give way because their cluster is at its quota. They may be on any host.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use berth_state::ecs::view::{heir, kept_room};
use berth_state::state::State;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::quota::Budget;
use berth_types::ecs::task::{DesiredStatus, Task};

use super::Need;
use super::clearing::{harm, may_stop};
use crate::handover::{self, Claimant};

/// Returns the further tasks that must stop to bring a task within the quota, after those that have `stopped` for its host.
/// Returns `None` if that is impossible.
pub(super) fn free<'a>(
    view: &'a State,
    need: &'a Need,
    claimant: Claimant<'_>,
    host: InstanceId,
    stopped: &[&'a Task],
    now: Timestamp,
    work: &mut usize,
) -> Option<Vec<&'a Task>> {
    let cluster = &need.service.key.cluster;
    if view.budget(cluster).quota.is_unlimited() {
        return Some(Vec::new());
    }

    let (mut budget, promised_away) = budget_after_promises(view, need);
    let predecessor = if claimant.is_extra && need.reusable.contains_key(&host) {
        kept_room::staying_tasks(view, &need.service.key).find(|task| task.instance == host)
    } else {
        None
    };
    for task in stopped.iter().copied().chain(predecessor).filter(|task| view.is_counted(task)) {
        budget.used.remove_task(&task.needs);
    }

    let is_candidate = |task: &Task| {
        task.shown_desired() == DesiredStatus::Running
            && view.is_counted(task)
            && handover::priority_of(view, task).is_some_and(|priority| priority < need.priority())
            && !promised_away.contains(&task.id)
            && stopped.iter().all(|other| other.id != task.id)
    };
    let mut candidates = Vec::new();
    if budget.excess(&need.task.needs).is_some() {
        for task in view.tasks_in(cluster).map(AsRef::as_ref) {
            *work += 1;
            if is_candidate(task) {
                candidates.push(task);
            }
        }
        // The least harmful comes last, where `pop` takes it.
        candidates.sort_by_cached_key(|task| Reverse((harm(view, task, stopped), Reverse(task.created_at))));
    }

    let mut chosen = Vec::new();
    while budget.excess(&need.task.needs).is_some() {
        let task = candidates.pop()?;
        if may_stop(view, claimant, &[stopped, &chosen, &[task]].concat(), now) {
            budget.used.remove_task(&task.needs);
            chosen.push(task);
        }
    }

    // A large task that was chosen late may make the stop of smaller ones unnecessary.
    chosen.retain(|task| {
        let mut with_task = budget;
        with_task.used.add_task(&task.needs);
        let is_needed = with_task.excess(&need.task.needs).is_some();
        if !is_needed {
            budget = with_task;
        }
        is_needed
    });
    Some(chosen)
}

/// Returns the cluster's usage once all kept room is in use, and the tasks that leave for it.
fn budget_after_promises(view: &State, need: &Need) -> (Budget, BTreeSet<TaskId>) {
    let cluster = &need.service.key.cluster;
    let mut budget = view.budget(cluster);
    let mut leaving = BTreeSet::new();
    for kept in kept_room::on(view, None).iter().filter(|kept| kept.service.key.cluster == *cluster) {
        if let Some(needs) = kept.quota {
            budget.used.add_task(needs);
        }
        for task in heir::holders(view, kept.entry) {
            if leaving.insert(task.id) && view.is_counted(task) {
                budget.used.remove_task(&task.needs);
            }
        }
    }
    (budget, leaving)
}
