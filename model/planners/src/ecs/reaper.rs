//! Removes finished resources from the state after their retention period: STOPPED tasks; INACTIVE services, instances
//! and clusters; deleted task definition revisions that are not in use; and secrets whose recovery window has ended.
//!
//! An instance or cluster is removed only after the resources in it have been removed.

use std::time::Duration;

use berth_state::command::{Command, Forget};
use berth_state::state::{EndedResource, State};
use berth_types::core::id::TaskDefinitionKey;
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinitionStatus;

use crate::{Plan, Policy};

/// The maximum number of resources that one plan removes; the next plan continues. This keeps a burst of expiries from
/// flooding the Raft log.
pub const REMOVALS_PER_PLAN: usize = 10 * TASKS_PER_COMMAND;

/// Plans the removal of finished resources whose retention has expired.
pub fn plan(view: &State, now: Timestamp, policy: &Policy) -> Plan {
    let mut plan = Plan::default();
    let mut batches = Batches::default();
    let mut next: Option<Timestamp> = None;
    let newest_crowded_out = surplus_cutoff(view, policy.stopped_tasks);
    for (what, at) in view.ended() {
        let expires = at.plus(policy.retention);
        let is_crowded_out = matches!(what, EndedResource::Task(_)) && Some(at) <= newest_crowded_out;
        if expires > now && !is_crowded_out {
            next = Some(next.map_or(expires, |earliest| earliest.min(expires)));
        } else if is_needed(view, what) {
            plan.wake_at(now.plus(batching_interval(policy.retention)));
        } else if !batches.add(what) {
            plan.wake_at(now);
            break;
        }
    }
    for key in unused_definitions(view) {
        if !batches.add_definition(key) {
            plan.wake_at(now);
            break;
        }
    }
    for secret in view.secrets() {
        match secret.delete_at {
            Some(at) if at > now => next = Some(next.map_or(at, |earliest| earliest.min(at))),
            Some(_) if !batches.add_secret(&secret.name) => plan.wake_at(now),
            Some(_) | None => {}
        }
    }
    if let Some(at) = next {
        plan.wake_at(at.max(now.plus(batching_interval(policy.retention))));
    }
    plan.commands.extend(batches.full.into_iter().map(Command::Forget));
    plan
}

/// Returns the end time of the newest stopped task that must be removed, oldest first, to leave at most `most` stopped
/// tasks. Returns `None` if the limit is not exceeded.
fn surplus_cutoff(view: &State, most: usize) -> Option<Timestamp> {
    let mut ended: Vec<Timestamp> =
        view.ended().filter(|(what, _)| matches!(what, EndedResource::Task(_))).map(|(_, at)| at).collect();
    let surplus = ended.len().checked_sub(most).filter(|surplus| *surplus > 0)?;
    let (_, newest, _) = ended.select_nth_unstable(surplus - 1);
    Some(*newest)
}

/// Returns the minimum interval between reaper runs. The interval batches removals, because with a steady stream of
/// short tasks something is always expiring.
fn batching_interval(retention: Duration) -> Duration {
    (retention / 60).clamp(Duration::from_secs(1), Duration::from_secs(60))
}

/// Returns whether a resource must be kept. A deregistered instance or a deleted cluster may still contain others.
fn is_needed(view: &State, what: &EndedResource) -> bool {
    match what {
        // The successor of the last task shows that a deployment stopped that task, and not the user.
        EndedResource::Task(id) => [Some(*id), view.task(*id).and_then(|task| task.scheduling.predecessor)]
            .into_iter()
            .filter_map(|id| view.task(id?))
            .any(|task| is_last_run(view, task)),
        EndedResource::Service(_) => false,
        EndedResource::Instance(id) => {
            view.tasks_on(*id).next().is_some() || view.volumes().any(|volume| volume.host == Some(*id))
        }
        EndedResource::Cluster(name) => {
            view.tasks_in(name).next().is_some()
                || view.services_in(name).next().is_some()
                || view.instances_in(name).next().is_some()
        }
    }
}

/// Returns whether a task is the last one that ran of a service that should be running. The service falls back to that
/// task's revision if a deployment cannot start.
fn is_last_run(view: &State, task: &Task) -> bool {
    let Some(key) = task.service().filter(|_| task.observed.has_run()) else { return false };
    let is_wanted = |service: &Service| {
        service.status == ServiceStatus::Active && service.desired_count > 0 && !service.steady
    };
    view.service(&key).is_some_and(|service| is_wanted(service))
        && !view.tasks_of(&key).any(|other| {
            other.is_running()
                || (other.observed.has_run() && (other.created_at, other.id) > (task.created_at, task.id))
        })
}

fn unused_definitions(view: &State) -> Vec<&TaskDefinitionKey> {
    let deleted = view
        .task_definitions()
        .filter(|definition| definition.status == TaskDefinitionStatus::DeleteInProgress)
        .map(|definition| &definition.key);
    let mut deleted: Vec<&TaskDefinitionKey> = deleted.collect();
    if !deleted.is_empty() {
        let in_use = view.definitions_in_use();
        deleted.retain(|key| !in_use.contains(key));
    }
    deleted
}

/// The resources to remove, split into commands of bounded size.
#[derive(Default)]
struct Batches {
    full: Vec<Forget>,
    in_last: usize,
    total: usize,
}

// === impl Batches ===

impl Batches {
    /// Adds a resource to remove. Returns false if the plan's limit has been reached.
    fn add(&mut self, what: &EndedResource) -> bool {
        let Some(batch) = self.next() else { return false };
        match what {
            EndedResource::Task(id) => batch.tasks.push(*id),
            EndedResource::Service(key) => batch.services.push(key.clone()),
            EndedResource::Instance(id) => batch.instances.push(*id),
            EndedResource::Cluster(name) => batch.clusters.push(name.clone()),
        }
        true
    }

    fn add_definition(&mut self, key: &TaskDefinitionKey) -> bool {
        let Some(batch) = self.next() else { return false };
        batch.task_definitions.push(key.clone());
        true
    }

    fn add_secret(&mut self, name: &str) -> bool {
        let Some(batch) = self.next() else { return false };
        batch.secrets.push(name.to_owned());
        true
    }

    /// Returns the `Forget` command to add the next resource to, or `None` if the plan's limit has been reached.
    fn next(&mut self) -> Option<&mut Forget> {
        if self.total == REMOVALS_PER_PLAN {
            return None;
        }
        if self.full.is_empty() || self.in_last == TASKS_PER_COMMAND {
            self.full.push(Forget::default());
            self.in_last = 0;
        }
        self.total += 1;
        self.in_last += 1;
        self.full.last_mut()
    }
}

#[cfg(test)]
mod tests;
