//! How many tasks run: what every count that people are shown goes by.
//!
//! A task counts where it is known to be, on an instance that answers. What became of one on a lost instance nobody knows,
//! so it counts until another has its place, and never beside that one: it does while its service has fewer tasks than it
//! wants and has started none for it since the loss. One that no service wants gets no successor, and goes on counting.
//!
//! When the instance is back its tasks are known to run and count again, however many that makes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::core::id::{ClusterName, DeploymentId};
use crate::core::time::Timestamp;
use crate::ecs::container_instance::ContainerInstance;
use crate::ecs::service::Service;
use crate::ecs::service::task_set::Controller;
use crate::ecs::task::Task;
use crate::ecs::view::fargate;
use crate::state::State;

/// Tasks that should run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Those that run.
    pub running: u32,
    /// Those on their way to.
    pub pending: u32,
    /// Those on lost instances, whether or not they count above.
    pub lost: u32,
}

/// The tasks of a service, by deployment.
pub fn of_service(view: &State, service: &Service) -> BTreeMap<DeploymentId, Tally> {
    let mut tallies: BTreeMap<DeploymentId, Tally> = BTreeMap::new();
    let mut is_any_lost = false;
    for task in view.tasks_of(&service.key).filter(|task| is_wanted(task)) {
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

/// The tasks on instances. These count their own, so only those of lost ones are looked at, and the services they are of.
pub fn of_instances<'a>(
    view: &State,
    instances: impl IntoIterator<Item = &'a Arc<ContainerInstance>>,
) -> Tally {
    let (mut tally, mut services) = (Tally::default(), BTreeSet::new());
    for instance in instances {
        if instance.connected {
            tally.running += instance.running_count;
            tally.pending += instance.pending_count;
            continue;
        }
        for task in view.tasks_on(instance.id).filter(|task| is_wanted(task)) {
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

/// The tasks of a cluster: those of Fargate, and all others.
pub fn of_cluster(view: &State, cluster: &ClusterName) -> (Tally, Tally) {
    let (mut fargate, mut others, mut services) = (Tally::default(), Tally::default(), BTreeSet::new());
    let mut add = |task: &Task| if fargate::is_one(task) { &mut fargate } else { &mut others }.add(task);
    for task in view.tasks_in(cluster).filter(|task| task.is_placed() && is_wanted(task)) {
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

/// Lost tasks of a service whose places nobody else has.
fn unreplaced<'a>(view: &'a State, service: &Service) -> Vec<&'a Task> {
    let tasks: Vec<&Task> = view.tasks_of(&service.key).map(|task| &**task).collect();
    match service.controller {
        // It wants one where it can, and nothing of an instance that is lost.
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

/// The same among tasks, stopped ones included, of which there are to be so many.
fn unreplaced_among<'a>(view: &State, tasks: &[&'a Task], desired: u32) -> Vec<&'a Task> {
    let wanted = tasks.iter().copied().filter(|task| is_wanted(task));
    let (mut lost, mut there): (Vec<(Timestamp, &Task)>, usize) = (Vec::new(), 0);
    for task in wanted {
        match lost_at(view, task) {
            Some(at) => lost.push((at, task)),
            None => there += 1,
        }
    }
    let vacant = usize::try_from(desired).unwrap_or(usize::MAX).saturating_sub(there);
    if vacant == 0 {
        return Vec::new();
    }
    // A task has the place of one that was lost before it was started. Those that were lost last have the fewest to choose
    // from, so they choose first; of those lost together the ones that run are left. What was lost in the moment in which it
    // was started has nobody's place.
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

/// Whether it should run, and does or is about to.
fn is_wanted(task: &Task) -> bool {
    task.is_running() || task.is_pending()
}

/// Since when the instance of a task is lost, if it is.
fn lost_at(view: &State, task: &Task) -> Option<Timestamp> {
    view.instance(task.instance).filter(|instance| !instance.connected).map(|instance| instance.connected_at)
}

// === impl Tally ===

impl Tally {
    fn add(&mut self, task: &Task) {
        self.running += u32::from(task.is_running());
        self.pending += u32::from(task.is_pending());
    }
}

impl std::iter::Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |sum, one| Self {
            running: sum.running + one.running,
            pending: sum.pending + one.pending,
            lost: sum.lost + one.lost,
        })
    }
}
