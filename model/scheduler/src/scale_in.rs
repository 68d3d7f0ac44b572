//! Chooses which of a service's tasks to stop on scale-in.
//!
//! The least useful tasks stop first (see [`TaskCondition`]). The placement strategies decide next: spread picks the task in
//! the zone, and then on the host, with the most tasks; binpack picks the task whose removal leaves the most free
//! capacity on its instance. Ties go to the newest task, because the older one has a longer record of working.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use berth_state::ecs::view::strategy::effective_strategies;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::limits::STRATEGIES;
use berth_types::ecs::placement::{PackField, SpreadField, Strategy};
use berth_types::ecs::task::Task;

use super::placement::pseudo_random;
use super::ranking::{CellId, Prefer, Ranking, Score};

/// How useful a task is to its service. The variants are in the order in which tasks are stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskCondition {
    /// The task's instance was declared lost.
    Lost,
    /// The task's instance is DRAINING, so the task must stop anyway.
    Draining,
    /// The task is not RUNNING yet.
    Pending,
    /// The task is RUNNING, but fails its health check.
    Unhealthy,
    /// The task is RUNNING, but is not yet known to be healthy.
    Warming,
    /// The task is healthy, but its host has just returned, and not for the first time.
    Unreliable,
    /// The task is healthy, but was started while a host was briefly lost. That host's own tasks are back.
    Substitute,
    /// The task is RUNNING and healthy.
    Healthy,
}

/// An iterator over tasks in the order in which to stop them. Each choice assumes that the earlier tasks have stopped.
pub struct Order<'a> {
    strategy: &'a [Strategy],
    seed: u64,
    hosts: Vec<Host<'a>>,
    ranking: Ranking<'a>,
}

/// An instance and the tasks on it that may be stopped.
struct Host<'a> {
    instance: Option<&'a ContainerInstance>,
    cell: CellId,
    /// The number of tasks on this instance that placement strategies count, minus those already chosen to stop.
    counted: u32,
    /// The CPU units held by the tasks that the iterator has already returned.
    freed_cpu_units: u64,
    /// The memory held by those tasks.
    freed_memory_mib: u64,
    /// The tasks on this instance that may be stopped, in reverse stop order. Stopping some of them does not change the
    /// order of the rest.
    tasks: Vec<(Score, &'a Task)>,
}

// === impl Order ===

impl<'a> Order<'a> {
    /// Creates the stop order for `candidates`. `counted` holds all tasks that count towards the spread over zones and
    /// hosts, and must include the candidates.
    pub fn new(
        view: &'a State,
        strategy: &'a [Strategy],
        seed: u64,
        counted: impl IntoIterator<Item = &'a Task>,
        candidates: impl IntoIterator<Item = (&'a Task, TaskCondition)>,
    ) -> Self {
        let strategy = effective_strategies(strategy);
        let ranking = Ranking::new(strategy, Prefer::Most);
        let mut order = Self { strategy, seed, hosts: Vec::new(), ranking };

        let mut by_instance: BTreeMap<InstanceId, usize> = BTreeMap::new();
        let mut host_of = |order: &mut Self, task: &Task| {
            *by_instance.entry(task.instance).or_insert_with(|| order.add_host(view, task.instance))
        };
        for task in counted {
            let at = host_of(&mut order, task);
            order.hosts[at].counted += 1;
            order.ranking.count_more(order.hosts[at].cell, 1);
        }
        for (task, condition) in candidates {
            let at = host_of(&mut order, task);
            let score = order.score_on_host(task, condition);
            order.hosts[at].tasks.push((score, task));
        }

        for at in 0..order.hosts.len() {
            order.hosts[at].tasks.sort_unstable_by_key(|(score, _)| Reverse(*score));
            order.offer(at);
        }
        order
    }

    fn add_host(&mut self, view: &'a State, id: InstanceId) -> usize {
        let instance = view.instance(id).map(|instance| &**instance);
        let cell = self.ranking.cell(|name| instance.and_then(|instance| instance.attribute(name)));
        self.hosts.push(Host {
            instance,
            cell,
            counted: 0,
            freed_cpu_units: 0,
            freed_memory_mib: 0,
            tasks: Vec::new(),
        });
        self.hosts.len() - 1
    }

    /// Inserts a host into the scale-in ranking. Its score is that of the task that would be stopped next on the host.
    fn offer(&mut self, at: usize) {
        let host = &self.hosts[at];
        let Some((on_host, task)) = host.tasks.last() else { return };
        let mut score = *on_host;
        for (rank, strategy) in score.ranks.iter_mut().zip(self.strategy) {
            match strategy {
                Strategy::Spread(SpreadField::Attribute(_)) | Strategy::Random => {}
                Strategy::Spread(SpreadField::Instance) => {
                    *rank = Prefer::Most.rank(u64::from(host.counted));
                }
                Strategy::Binpack(field) => *rank = Prefer::Most.rank(host.free_after(task, *field)),
            }
        }
        self.ranking.push(host.cell, score, at);
    }

    /// Returns the score that orders a task among the other tasks on the same host.
    fn score_on_host(&self, task: &Task, task_condition: TaskCondition) -> Score {
        // The replica that remains must be the one with the lasting host name. All of them are on its volume's host.
        if task.scheduling.host_name.is_some() {
            let ranks = [u64::MAX; STRATEGIES];
            return Score { class: task_condition.rank(), ranks, tie: u64::MAX, id: task.id.number() };
        }
        let mut ranks = [0; STRATEGIES];
        for (rank, strategy) in ranks.iter_mut().zip(self.strategy) {
            *rank = match strategy {
                Strategy::Spread(_) => 0,
                Strategy::Binpack(field) => Prefer::Most.rank(held(task, *field)),
                Strategy::Random => pseudo_random(self.seed, task.id.number(), 0),
            };
        }
        let age = u64::try_from(task.created_at.unix_ms()).unwrap_or(0);
        Score { class: task_condition.rank(), ranks, tie: Prefer::Most.rank(age), id: task.id.number() }
    }
}

impl<'a> Iterator for Order<'a> {
    type Item = &'a Task;

    fn next(&mut self) -> Option<&'a Task> {
        let at = self.ranking.pop()?;
        let host = &mut self.hosts[at];
        let (_, task) = host.tasks.pop()?;
        host.counted = host.counted.saturating_sub(1);
        host.freed_cpu_units += u64::from(task.held.cpu_units);
        host.freed_memory_mib += u64::from(task.held.memory_mib);
        self.ranking.count_less(self.hosts[at].cell);
        self.offer(at);
        Some(task)
    }
}

// === impl TaskCondition ===

impl TaskCondition {
    fn rank(self) -> u64 {
        match self {
            Self::Lost => 0,
            Self::Draining => 1,
            Self::Pending => 2,
            Self::Unhealthy => 3,
            Self::Warming => 4,
            Self::Unreliable => 5,
            Self::Substitute => 6,
            Self::Healthy => 7,
        }
    }
}

// === impl Host ===

impl Host<'_> {
    /// Returns the instance's free CPU or memory once `task` has also stopped. A constant offset keeps the result
    /// positive if the instance's capacity has shrunk below what its tasks hold.
    fn free_after(&self, task: &Task, field: PackField) -> u64 {
        const ZERO: u64 = 1 << 40;
        let Some(instance) = self.instance else { return 0 };
        let (offered, taken, freed) = match field {
            PackField::Cpu => (instance.capacity.cpu_units, instance.held.cpu_units, self.freed_cpu_units),
            PackField::Memory => {
                (instance.capacity.memory_mib, instance.held.memory_mib, self.freed_memory_mib)
            }
        };
        ZERO + u64::from(offered) + freed + held(task, field) - u64::from(taken)
    }
}

fn held(task: &Task, field: PackField) -> u64 {
    u64::from(match field {
        PackField::Cpu => task.held.cpu_units,
        PackField::Memory => task.held.memory_mib,
    })
}

#[cfg(test)]
mod tests;
