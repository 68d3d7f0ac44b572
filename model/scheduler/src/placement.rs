//! The placer, which chooses the instance for a task.
//!
//! Filters select the instances that can run the task, and the strategies rank them in order. Ties go to the least
//! loaded instance or, without a strategy, to the choice of `packing`, and then are broken by instance id. The result
//! is deterministic, and equals that of a full scan (which `tests` implements).
//!
//! One placer is built for many tasks of the same kind. It ranks the whole fleet for its first placement, and
//! afterwards re-ranks only what the last placement changed, so the cost of a placement is logarithmic in the size of
//! the fleet.
//!
//! `spread` counts only the tasks of the service or group that will stay: those on instances that accept tasks, and
//! that are not about to be stopped. A task that is leaving must not repel its replacement. `distinctInstance` counts
//! every task that has not stopped.

use std::borrow::Cow;
use std::collections::BTreeSet;

use berth_state::ecs::view::fargate;
use berth_state::ecs::view::fit::{Conditions, Images, InstanceLoad};
use berth_state::ecs::view::launch::is_in_pool;
use berth_state::ecs::view::strategy::effective_strategies;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, Ids, InstanceId, ServiceKey, ServiceName, TaskId};
use berth_types::ecs::capacity_provider::required_by;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::limits::STRATEGIES;
use berth_types::ecs::placement::{
    Decision, DecisionMethod, PackField, PlacementRules, SpreadField, Strategy,
};
use berth_types::ecs::quota::Budget;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::ecs::task_definition::Facts;

use super::ranking::{Prefer, Ranking, Score};
use crate::claims::{self, Claim};

pub use berth_types::ecs::placement::rejection::{Failure, InstanceRejection, Reason};
pub use explain::Rejections;
pub(super) use explain::dedup_key;
use packing::Packing;
pub(crate) use packing::load_ppm;
use ranked::RankedCandidates;

mod daemons;
mod explain;
mod packing;
mod promised;
mod ranked;
mod scarcity;
mod share;
mod successor;
mod trouble;

/// The inputs of a [`Placer`].
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The state that placements are decided on.
    pub view: &'a State,
    /// The cluster whose instances are considered.
    pub cluster: &'a ClusterName,
    /// Whether the tasks are Fargate tasks, which may use other clusters' instances. See [`fargate::hosts`].
    pub is_fargate: bool,
    /// The constraints and strategies of the service or the request.
    pub rules: &'a PlacementRules,
    /// Required attributes and constraints of the task definition.
    pub facts: &'a Facts,
    /// The task's images, which may be built for only some architectures.
    pub images: Images<'a>,
    /// The existing tasks that `spread` and `distinctInstance` count.
    pub counted: CountScope<'a>,
    /// The preferred zone, whose instances rank above all others.
    pub zone: Option<&'a str>,
    /// The seed for the `random` strategy.
    pub seed: u64,
}

/// The tasks that `spread` and `distinctInstance` count.
#[derive(Clone, Copy, Debug)]
pub enum CountScope<'a> {
    /// The tasks of a service.
    Service {
        key: &'a ServiceKey,
        /// The service's tasks that are about to be stopped or replaced, which `spread` does not count.
        leaving: &'a BTreeSet<TaskId>,
    },
    /// The standalone tasks of the task group with this name.
    Group(&'a str),
}

/// Places tasks one at a time, accounting for the resources of the tasks that it placed earlier.
pub struct Placer<'a> {
    request: Request<'a>,
    strategy: &'a [Strategy],
    /// `None` if the request names its strategies.
    packing: Option<Packing>,
    conditions: Conditions<'a>,
    /// The task group of the tasks being placed.
    group: Cow<'a, str>,
    /// The candidate instances, sorted by id. Deregistered instances are left out, and so are those outside the
    /// capacity provider that the rules require.
    candidates: Vec<Candidate<'a>>,
    ranked: Option<RankedCandidates<'a>>,
    /// The cluster's quota and usage, including the tasks placed during this plan.
    budget: Budget,
    /// The claims that come before the tasks being placed.
    claims: Vec<Claim<'a>>,
}

/// An instance, with the tasks that have been placed on it during this plan.
struct Candidate<'a> {
    instance: &'a ContainerInstance,
    /// The resources reserved on the instance, including claims and the tasks placed during this plan.
    /// `None` while they equal the reservations in the replicated state.
    held: Option<Box<Requirements>>,
    /// The number of tasks placed on the instance during this plan.
    placed: u32,
    /// The number of tasks to which room on the instance is promised.
    promised: u32,
    /// How many of the `placed` tasks belong to a task group other than the one being placed.
    foreign: u32,
    /// Whether the instance is passed over, such as one that has failed to start such a job.
    is_excluded: bool,
    /// Whether a task of the service has just failed to start on the instance.
    has_failed: bool,
    /// The instance's sort key for the `random` strategy; the instance with the lowest key is chosen. After a
    /// placement, only the chosen instance's key is increased, by a random amount, so the order has no pattern.
    turn: u64,
    /// The number of tasks on the instance that `spread` counts: those of the service or group that are not leaving.
    staying: u32,
    /// The number of tasks of the service or group on the instance that have not stopped.
    group: u32,
    /// A DAEMON service whose task must start on the instance before other tasks.
    awaits: Option<&'a ServiceName>,
}

/// Returns a deterministic pseudo-random number derived from `seed`, `id` and `round`.
pub(super) fn pseudo_random(seed: u64, id: u128, round: u32) -> u64 {
    let salt = u128::from(seed) << 64 | u128::from(round);
    Ids::from_seed(id ^ salt).short()
}

// === impl CountScope ===

impl<'a> CountScope<'a> {
    /// Returns the name of the task group that the counted tasks belong to.
    fn group(self) -> Cow<'a, str> {
        match self {
            Self::Service { key, .. } => Cow::Owned(format!("service:{}", key.name)),
            Self::Group(group) => Cow::Borrowed(group),
        }
    }
}

// === impl Placer ===

impl<'a> Placer<'a> {
    /// Collects the candidate instances, and counts the existing tasks of the service or group on each.
    pub fn new(request: &Request<'a>) -> Self {
        let view = request.view;
        let pool = required_by(request.rules);
        let mut candidates: Vec<Candidate<'a>> = fargate::hosts(view, request.cluster, request.is_fargate)
            .filter(|instance| is_in_pool(instance, pool))
            .map(|instance| Candidate {
                instance,
                held: None,
                placed: 0,
                promised: 0,
                foreign: 0,
                is_excluded: false,
                has_failed: false,
                turn: interval(request.seed, instance.id, 0),
                staying: 0,
                group: 0,
                awaits: None,
            })
            .collect();

        let service = match request.counted {
            CountScope::Service { key, .. } => view.service(key).map(AsRef::as_ref),
            CountScope::Group(_) => None,
        };
        // An instance may be borrowed from another cluster, whose daemons and claims then apply to it.
        let mut clusters: Vec<&ClusterName> =
            candidates.iter().map(|candidate| &candidate.instance.cluster).collect();
        clusters.push(request.cluster);
        clusters.sort_unstable();
        clusters.dedup();
        daemons::await_all(request, &clusters, &mut candidates);

        let hosts = candidates.iter().map(|candidate| candidate.instance);
        let packing = request.rules.strategy.is_empty().then(|| Packing::new(request, hosts));
        let mut placer = Self {
            claims: Vec::new(),
            request: *request,
            packing,
            strategy: effective_strategies(&request.rules.strategy),
            conditions: Conditions::new(request.facts, &request.rules.constraints)
                .with_images(view, request.images)
                .in_state(view, request.cluster, service, request.facts),
            group: request.counted.group(),
            candidates,
            ranked: None,
            budget: view.budget(request.cluster),
        };

        for claim in claims::before(view, &clusters, service) {
            placer.respect(claim);
        }
        placer.avoid_faults(service);
        if let Some(service) = service {
            placer.avoid_failed_starts(service);
        }

        match request.counted {
            CountScope::Service { key, leaving } => {
                for task in view.tasks_of(key) {
                    placer.count(task, !leaving.contains(&task.id));
                }
            }
            CountScope::Group(group) => {
                for task in view.tasks_in_group(request.cluster, group) {
                    placer.count(task, true);
                }
            }
        }
        placer
    }

    /// Places one task. If it fits nowhere, returns the reasons why each instance cannot run it.
    pub fn place(&mut self, needs: &Requirements) -> Result<InstanceId, Rejections> {
        let mut ranked = self.ranked(needs);
        let chosen = self.choose(&mut ranked);
        self.ranked = Some(ranked);
        chosen.ok_or_else(|| self.rejections(needs))
    }

    /// Places one task like [`Self::place`], and also returns the record of why the instance was chosen.
    pub fn decide(&mut self, needs: &Requirements) -> Result<(InstanceId, Decision), Rejections> {
        let mut ranked = self.ranked(needs);
        let decision = self.decision(&mut ranked);
        let chosen = self.choose(&mut ranked);
        self.ranked = Some(ranked);

        let (Some(id), Some(decision)) = (chosen, decision) else { return Err(self.rejections(needs)) };
        // The chosen instance is always a candidate, so the empty zone is never used.
        let instance = self.find(id).map(|at| self.candidates[at].instance);
        let zone = instance.map_or("", ContainerInstance::zone).to_owned();
        let lender =
            instance.map(|instance| &instance.cluster).filter(|owner| *owner != self.request.cluster);
        Ok((id, Decision { zone, lender: lender.cloned(), ..decision }))
    }

    /// Returns the ranking of instances for tasks with these resource requirements. Reuses the cached ranking if it was
    /// built for the same requirements.
    fn ranked(&mut self, needs: &Requirements) -> RankedCandidates<'a> {
        match self.ranked.take() {
            Some(ranked) if ranked.needs == *needs => ranked,
            Some(_) | None => self.rank(needs),
        }
    }

    /// Places one task on the best candidate, and updates the ranking for the next task.
    fn choose(&mut self, ranked_candidates: &mut RankedCandidates<'a>) -> Option<InstanceId> {
        if self.budget.excess(&ranked_candidates.needs).is_some() {
            return None;
        }

        let at = ranked_candidates.ranking.pop()?;
        self.take(at, &ranked_candidates.needs);
        ranked_candidates.ranking.count_more(ranked_candidates.cells[at], 1);
        self.offer(ranked_candidates, at);

        // A placement may tie the task's volumes to the instance, which changes where the next task can go.
        let id = self.candidates[at].instance.id;
        if self.conditions.placed_on(id) {
            *ranked_candidates = self.rank(&ranked_candidates.needs);
        }
        Some(id)
    }

    /// Builds the decision record for the best candidate, before it is taken from the ranking.
    fn decision(&self, ranked_candidates: &mut RankedCandidates<'a>) -> Option<Decision> {
        let best = ranked_candidates.ranking.best()?;
        let terms = self.strategy.iter().zip(best.ranks);
        let terms = terms.filter(|(strategy, _)| **strategy != Strategy::Random);
        Some(Decision {
            how: DecisionMethod::Ranked,
            zone: String::new(),
            lender: None,
            asked: count(self.candidates.len()),
            fitting: count(self.candidates.len()) - ranked_candidates.rejected(),
            filtered: ranked_candidates.filtered(),
            terms: terms.map(|(strategy, value)| (strategy.clone(), value)).collect(),
        })
    }

    /// Places one task on an instance that the caller chose. Constraints and resources are checked, but strategies are
    /// ignored, and so are faults that only advise against the instance.
    pub fn place_on(&mut self, id: InstanceId, needs: &Requirements) -> Result<(), InstanceRejection> {
        let at = self
            .find(id)
            .ok_or_else(|| InstanceRejection { instance: id, reasons: vec![Reason::Missing] })?;
        let mut reasons = self.reasons(&self.candidates[at], needs);
        reasons.retain(|reason| !trouble::is_advice(reason));
        if !reasons.is_empty() {
            return Err(InstanceRejection { instance: id, reasons });
        }

        self.take(at, needs);
        self.conditions.placed_on(id);
        self.ranked = None;
        Ok(())
    }

    /// Returns each instance's reasons why it cannot run a task with these needs. An instance that can run the task has
    /// no reasons.
    pub fn reasons_by_instance(&self, needs: &Requirements) -> Rejections {
        self.rejections(needs)
    }

    /// Reserves room for one task on the candidate with index `at`.
    fn take(&mut self, at: usize, needs: &Requirements) {
        self.budget.used.add_task(needs);
        let candidate = &mut self.candidates[at];
        let instance = candidate.instance;
        candidate.held_mut().add(needs);
        candidate.placed += 1;
        candidate.turn += interval(self.request.seed, instance.id, candidate.placed);
        candidate.staying += 1;
        candidate.group += 1;
    }

    /// Counts an existing task of the service or group on its instance.
    fn count(&mut self, task: &Task, stays: bool) {
        if task.is_stopped() || (task.scheduling.is_standby && !task.is_standing_by()) {
            return;
        }
        let Some(at) = self.find(task.instance) else { return };
        let candidate = &mut self.candidates[at];
        candidate.group += 1;
        candidate.staying += u32::from(stays && task.desired == DesiredStatus::Running);
    }

    fn situation<'c>(&'c self, candidate: &'c Candidate<'a>) -> InstanceLoad<'c> {
        InstanceLoad {
            view: self.request.view,
            instance: candidate.instance,
            reserved: candidate.held(),
            tasks: candidate.tasks(),
            group: candidate.group,
            placed_group: (candidate.placed > candidate.foreign).then_some(&*self.group),
            awaited_daemon: candidate.awaits,
        }
    }

    fn find(&self, id: InstanceId) -> Option<usize> {
        self.candidates.binary_search_by_key(&id, |candidate| candidate.instance.id).ok()
    }

    fn rank(&self, needs: &Requirements) -> RankedCandidates<'a> {
        let mut ranking = Ranking::new(self.strategy, Prefer::Fewest);
        let mut cells = Vec::with_capacity(self.candidates.len());
        for candidate in &self.candidates {
            let instance = candidate.instance;
            let cell = ranking.cell(|name| instance.attribute(name));
            if instance.takes_tasks() {
                ranking.count_more(cell, candidate.staying);
            }
            cells.push(cell);
        }

        let mut ranked = RankedCandidates::new(needs, ranking, cells);
        for at in 0..self.candidates.len() {
            self.offer(&mut ranked, at);
        }
        ranked
    }

    /// Adds a candidate to the ranking if it can run one more task, and otherwise records why it is excluded.
    fn offer(&self, ranked_candidates: &mut RankedCandidates<'a>, at: usize) {
        let candidate = &self.candidates[at];
        match self.conditions.first_reason(&self.situation(candidate), &ranked_candidates.needs) {
            Some(reason) => ranked_candidates.count_rejected(&reason),
            None if candidate.is_excluded => ranked_candidates.count_excluded(),
            None => ranked_candidates.ranking.push(
                ranked_candidates.cells[at],
                self.score(candidate, &ranked_candidates.needs),
                at,
            ),
        }
    }

    /// Returns the part of a candidate instance's score that depends only on that instance. The task counts used by
    /// `spread` strategies on attributes are added later, when candidates are ranked.
    fn score(&self, candidate: &Candidate<'a>, needs: &Requirements) -> Score {
        let instance = candidate.instance;
        let id = instance.id.number();
        let mut ranks = [0; STRATEGIES];
        for (rank, strategy) in ranks.iter_mut().zip(self.strategy) {
            *rank = match strategy {
                Strategy::Spread(SpreadField::Attribute(_)) => 0,
                Strategy::Spread(SpreadField::Instance) => u64::from(candidate.staying),
                Strategy::Binpack(PackField::Cpu) => {
                    free(instance.capacity.cpu_units, candidate.held().cpu_units)
                }
                Strategy::Binpack(PackField::Memory) => {
                    free(instance.capacity.memory_mib, candidate.held().memory_mib)
                }
                Strategy::Random => candidate.turn,
            };
        }

        let elsewhere = self.request.zone.is_some_and(|zone| zone != instance.zone());
        let (strands_gpus, tie) = match &self.packing {
            Some(packing) => packing.rank(instance, candidate.held(), needs),
            None => (false, load_ppm(&instance.capacity, candidate.held())),
        };

        // The drawbacks are the bits of the class, so each outweighs all later ones, and any outweighs the strategies.
        let lacks_promise = candidate.placed >= candidate.promised;
        let drawbacks = [lacks_promise, candidate.has_failed, elsewhere, strands_gpus];
        let class = drawbacks.into_iter().fold(0, |class, applies| 2 * class + u64::from(applies));
        Score { class, ranks, tie, id }
    }

    fn reasons(&self, candidate: &Candidate<'a>, needs: &Requirements) -> Vec<Reason> {
        let mut reasons = self.conditions.reasons(&self.situation(candidate), needs);
        if let Some(excess) = self.reported_budget(needs).excess(needs) {
            reasons.insert(0, Reason::Quota(excess));
        }
        reasons
    }

    /// Leaves claims out of the usage if the task exceeds the quota without them, so that messages match `berth cluster quota`.
    fn reported_budget(&self, needs: &Requirements) -> Budget {
        let stored = self.request.view.budget(self.request.cluster);
        if stored.excess(needs).is_some() { stored } else { self.budget }
    }

    fn rejections(&self, needs: &Requirements) -> Rejections {
        let refused = self.candidates.iter().map(|candidate| InstanceRejection {
            instance: candidate.instance.id,
            reasons: self.reasons(candidate, needs),
        });
        Rejections::new(refused.collect())
            .with_provider(required_by(self.request.rules))
            .with_budget(self.reported_budget(needs), needs)
    }
}

/// Returns the random amount that an instance's score grows by when it gets a task under the `random` strategy. The
/// amounts are small, so their sum cannot overflow even if the instance gets the maximum number of tasks.
fn interval(seed: u64, id: InstanceId, turn: u32) -> u64 {
    pseudo_random(seed, id.number(), turn) >> 16
}

fn count(candidates: usize) -> u32 {
    u32::try_from(candidates).unwrap_or(u32::MAX)
}

fn free(offered: u32, held: u32) -> u64 {
    u64::from(offered.saturating_sub(held))
}

// === impl Candidate ===

impl Candidate<'_> {
    fn held(&self) -> &Requirements {
        self.held.as_deref().unwrap_or(&self.instance.held)
    }

    fn held_mut(&mut self) -> &mut Requirements {
        self.held.get_or_insert_with(|| Box::new(self.instance.held.clone()))
    }

    /// Returns the number of running and pending tasks on the instance, including those placed during this plan.
    fn tasks(&self) -> u32 {
        self.instance.running_count + self.instance.pending_count + self.placed
    }
}

#[cfg(test)]
mod tests;
