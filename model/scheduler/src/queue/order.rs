//! The order of the task queue: first by priority, then by whether instances are reserved for the task, then by fair
//! share, then by age.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use berth_state::ecs::view::fargate;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::Task;

use super::claim::claimed_at;
use super::priority;

/// The sort key of a queued task, compared before fair share: higher priority first, then tasks that have instances
/// reserved.
type Class = (Reverse<i32>, Reverse<bool>);

/// The unit of fair sharing: a task's `startedBy` value and its group.
type FairShareKey<'a> = (Option<&'a str>, &'a str);

/// The queued tasks of a cluster, yielded in scheduling order.
pub(super) struct QueueOrder<'a> {
    /// The queued tasks, oldest first, grouped by class (priority and reservation) and by party (`startedBy` and
    /// group). No inner map is empty.
    waiting: BTreeMap<Class, BTreeMap<FairShareKey<'a>, TasksByAge<'a>>>,
    /// The share of the cluster's resources held by the standalone tasks of each party (`startedBy` and group), in
    /// millionths.
    shares: BTreeMap<FairShareKey<'a>, u64>,
    total: Requirements,
}

/// Tasks ordered by creation time, oldest first.
type TasksByAge<'a> = BTreeMap<(Timestamp, TaskId), &'a Task>;

fn fair_share_key(task: &Task) -> FairShareKey<'_> {
    (task.started_by.as_deref(), &task.group)
}

// === impl QueueOrder ===

impl<'a> QueueOrder<'a> {
    pub(super) fn new(view: &'a State, cluster: &'a ClusterName) -> Self {
        let mut order =
            Self { waiting: BTreeMap::new(), shares: BTreeMap::new(), total: total(view, cluster) };
        let mut parties = BTreeSet::new();
        for task in view.queued_in(cluster).filter(|task| task.deployment().is_none()) {
            parties.insert(fair_share_key(task));
            let class = (Reverse(priority(task)), Reverse(claimed_at(task).is_some()));
            let of_class = order.waiting.entry(class).or_default();
            of_class.entry(fair_share_key(task)).or_default().insert((task.created_at, task.id), &**task);
        }

        // Shares matter only between parties, so a single party saves the pass over the running jobs.
        if parties.len() > 1 {
            let jobs = view.standalone_tasks(cluster).filter(|task| task.is_placed());
            for task in jobs.filter(|task| parties.contains(&fair_share_key(task))) {
                order.add(fair_share_key(task), &task.held);
            }
        }
        order
    }

    /// Removes and returns the next task in scheduling order.
    pub(super) fn next(&mut self) -> Option<&'a Task> {
        let mut class = self.waiting.first_entry()?;
        let parties = class.get_mut();

        let share = |fair_share_key: &FairShareKey<'a>| self.shares.get(fair_share_key).copied().unwrap_or(0);
        let turn = |(fair_share_key, tasks): (&FairShareKey<'a>, &TasksByAge<'a>)| {
            let oldest = tasks.first_key_value().map(|(age, _)| *age);
            (share(fair_share_key), oldest, *fair_share_key)
        };
        let (_, _, fair_share_key) = parties.iter().map(turn).min()?;

        let tasks = parties.get_mut(&fair_share_key)?;
        let (_, task) = tasks.pop_first()?;
        if tasks.is_empty() {
            parties.remove(&fair_share_key);
        }
        if parties.is_empty() {
            class.remove();
        }
        Some(task)
    }

    /// Counts a newly placed task towards the fair share of the tasks with the same `startedBy` and group.
    pub(super) fn count(&mut self, task: &'a Task) {
        self.add(fair_share_key(task), &task.needs);
    }

    fn add(&mut self, fair_share_key: FairShareKey<'a>, held: &Requirements) {
        let share = |held: u32, total: u32| u64::from(held) * 1_000_000 / u64::from(total).max(1);
        let cpu = share(held.cpu_units, self.total.cpu_units);
        let memory = share(held.memory_mib, self.total.memory_mib);
        let gpus = share(held.gpus, self.total.gpus);
        let disk = share(held.disk_mib, self.total.disk_mib);
        // Add at least 1, so that fair sharing also works for tasks that need no resources.
        *self.shares.entry(fair_share_key).or_default() += cpu.max(memory).max(gpus).max(disk).max(1);
    }
}

/// Returns the total capacity of the instances that accept tasks.
fn total(view: &State, cluster: &ClusterName) -> Requirements {
    let mut total = Requirements::default();
    for instance in fargate::hosts(view, cluster, true).filter(|instance| instance.takes_tasks()) {
        let capacity = &instance.capacity;
        total.cpu_units = total.cpu_units.saturating_add(capacity.cpu_units);
        total.memory_mib = total.memory_mib.saturating_add(capacity.memory_mib);
        total.gpus = total.gpus.saturating_add(capacity.gpus());
        total.disk_mib = total.disk_mib.saturating_add(capacity.disk_mib.unwrap_or(0));
    }
    total
}
