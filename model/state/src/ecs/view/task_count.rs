//! Counts running and pending tasks. Every task count that users see comes from this module.
//!
//! A task on a connected instance always counts. The state of a task on a lost instance is unknown, so it counts until
//! it is replaced, and never together with its replacement. That is, it counts while its service is below the desired
//! count and has started no replacement since the loss. A standalone task gets no replacement, so it keeps counting.
//! A service's lost task with a persistent volume never counts: no replacement follows, and the service is down.
//!
//! When the instance reconnects, its tasks are known to be running. They count again, even if the total then exceeds
//! the desired count.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_types::core::id::{ClusterName, DeploymentId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::task::Task;

use crate::ecs::view::fargate;
use crate::state::State;

/// Counts of the tasks whose desired status is RUNNING.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// The number of running tasks.
    pub running: u32,
    /// The number of tasks that are still starting.
    pub pending: u32,
    /// The number of tasks on lost instances, whether or not they also count as `running` or `pending`.
    pub lost: u32,
}

/// Counts the tasks of a service, by deployment.
pub fn of_service(view: &State, service: &Service) -> BTreeMap<DeploymentId, TaskCounts> {
    let mut tallies: BTreeMap<DeploymentId, TaskCounts> = BTreeMap::new();
    let mut is_any_lost = false;
    for task in view.tasks_of(&service.key).filter(|task| is_active(task)) {
        let Some(deployment) = task.deployment() else { continue };
        let tally = tallies.entry(deployment).or_default();
        if lost_at(view, task).is_some() {
            tally.lost += 1;
            is_any_lost = true;
        } else {
            tally.add(task);
        }
    }
    let unreplaced = if is_any_lost { unreplaced(view, service) } else { Vec::new() };
    for task in unreplaced {
        if let Some(tally) = task.deployment().and_then(|deployment| tallies.get_mut(&deployment)) {
            tally.add(task);
        }
    }
    tallies
}

/// Counts the tasks on `instances`. Each instance stores its own counts, so only the tasks on lost instances, and their
/// services, are inspected.
pub fn of_instances<'a>(
    view: &State,
    instances: impl IntoIterator<Item = &'a Arc<ContainerInstance>>,
) -> TaskCounts {
    let (mut tally, mut services) = (TaskCounts::default(), BTreeSet::new());
    for instance in instances {
        if instance.connected {
            tally.running += instance.running_count;
            tally.pending += instance.pending_count;
            continue;
        }
        for task in view.tasks_on(instance.id).filter(|task| is_active(task)) {
            tally.lost += 1;
            match task.service() {
                Some(service) => {
                    services.insert(service);
                }
                None => tally.add(task),
            }
        }
    }
    for service in services.iter().filter_map(|key| view.service(key)) {
        unreplaced(view, service).into_iter().for_each(|task| tally.add(task));
    }
    tally
}

/// Counts the tasks of a cluster. Returns the counts of Fargate tasks and of all other tasks, in that order.
pub fn of_cluster(view: &State, cluster: &ClusterName) -> (TaskCounts, TaskCounts) {
    let (mut fargate, mut others, mut services) =
        (TaskCounts::default(), TaskCounts::default(), BTreeSet::new());
    let mut add =
        |task: &Task| if fargate::is_fargate_task(task) { &mut fargate } else { &mut others }.add(task);
    for task in view.tasks_in(cluster).filter(|task| task.is_placed() && is_active(task)) {
        match task.service().filter(|_| lost_at(view, task).is_some()) {
            Some(service) => {
                services.insert(service);
            }
            None => add(task),
        }
    }
    for service in services.iter().filter_map(|key| view.service(key)) {
        unreplaced(view, service).into_iter().for_each(&mut add);
    }
    (fargate, others)
}

/// Returns a service's tasks on lost instances that have not been replaced.
fn unreplaced<'a>(view: &'a State, service: &Service) -> Vec<&'a Task> {
    let tasks: Vec<&Task> = view.tasks_of(&service.key).map(|task| &**task).collect();
    match service.controller {
        // A DAEMON service wants one task per available instance, so its tasks on lost instances never count.
        Controller::Ecs if service.is_daemon() => Vec::new(),
        Controller::Ecs => unreplaced_among(view, &tasks, service.desired_count),
        Controller::External => {
            let of_set = service.task_sets.iter().flat_map(|set| {
                let own = tasks.iter().copied().filter(|task| task.deployment() == Some(set.id()));
                let own: Vec<&Task> = own.collect();
                unreplaced_among(view, &own, set.computed_desired_count(service.desired_count))
            });
            of_set.collect()
        }
    }
}

/// Returns the tasks on lost instances that have not been replaced. The result is capped at the number of tasks by
/// which the service falls short of `desired`. `tasks` must include stopped tasks, which may have been replacements.
fn unreplaced_among<'a>(view: &State, tasks: &[&'a Task], desired: u32) -> Vec<&'a Task> {
    let wanted = tasks.iter().copied().filter(|task| is_active(task));
    let (mut lost, mut there): (Vec<(Timestamp, &Task)>, usize) = (Vec::new(), 0);
    for task in wanted {
        match lost_at(view, task) {
            Some(_) if !task.scheduling.volumes.is_empty() => {}
            Some(at) => lost.push((at, task)),
            None => there += 1,
        }
    }
    let vacant = usize::try_from(desired).unwrap_or(usize::MAX).saturating_sub(there);
    if vacant == 0 {
        return Vec::new();
    }
    // Match the tasks on lost instances to their replacements. A replacement must not have started before the loss. The
    // most recently lost tasks have the fewest possible replacements, so they are matched first. Among tasks lost at
    // the same time, running tasks are matched last. A task that was itself lost at the moment it started does not
    // count as a replacement.
    lost.sort_by_key(|(at, task)| (Reverse(*at), task.observed.last_status));
    let started = tasks.iter().filter(|task| lost_at(view, task) != Some(task.created_at));
    let mut starts: Vec<Timestamp> = started.map(|task| task.created_at).collect();
    starts.sort_unstable();
    let mut successors = 0;
    lost.retain(|(at, _)| {
        let has_successor = starts.len() - starts.partition_point(|start| start < at) > successors;
        successors += usize::from(has_successor);
        !has_successor
    });
    lost.into_iter().rev().take(vacant).map(|(_, task)| task).collect()
}

/// Returns whether a task's desired status is RUNNING and the task is running or pending.
fn is_active(task: &Task) -> bool {
    task.is_running() || (task.is_pending() && !task.scheduling.is_standby)
}

/// Returns the time at which a task's instance was lost, or `None` if it is not lost.
fn lost_at(view: &State, task: &Task) -> Option<Timestamp> {
    view.instance(task.instance).filter(|instance| !instance.connected).map(|instance| instance.connected_at)
}

// === impl TaskCounts ===

impl TaskCounts {
    fn add(&mut self, task: &Task) {
        self.running += u32::from(task.is_running());
        self.pending += u32::from(task.is_pending());
    }
}

impl std::iter::Sum for TaskCounts {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |sum, one| Self {
            running: sum.running + one.running,
            pending: sum.pending + one.pending,
            lost: sum.lost + one.lost,
        })
    }
}
