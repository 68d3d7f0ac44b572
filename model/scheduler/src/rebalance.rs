//! Moves running service tasks to where they would be placed now, after an instance has joined or returned, or when
//! zones have become skewed.
//!
//! A move starts a replacement task that refers to the task it replaces. The service planner stops the old task once
//! the replacement is healthy, and keeps it if the replacement fails. A move thus starts before it stops, within the
//! service's `maximumPercent`.
//!
//! * A move must make the task counts more even. The service's spread strategies are checked in order, and the source
//!   must have at least two more tasks than the destination; a difference of one defers to the next strategy. Every
//!   move thus lowers the sum of the squared counts, so rebalancing terminates and a balanced service is left alone.
//! * Only services in a steady state are considered, and only after their tasks and instances have been stable for a
//!   while.
//! * At most a tenth of a service's tasks (but at least one) move at a time, and there is also a limit per cluster.
//! * A task stays with its capacity provider, and the tasks of each provider are spread separately.
//! * A placement attempt scans every instance, so each pass tries only a few uneven services, in rotation.
//! * Once no service's spread can be improved, `load` evens out the hosts.
//! * A flapping host gets no tasks unless the operator asks.
//! * [`propose`] returns the moves that would be planned now, without changing anything.

use std::collections::{BTreeMap, BTreeSet};

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::fit::Images;
use berth_state::ecs::view::launch::LaunchSettings;
use berth_state::ecs::view::mobility::{self, Mover};
use berth_state::ecs::view::strategy::ineligibility_reason;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, Ids, InstanceId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::placement::{Decision, PlacementRules, SpreadField, Strategy};
use berth_types::ecs::service::{Deployment, Service, ServiceStatus};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;

use super::flapping::flapping_hosts;
use super::gpu;
use super::placement::{CountScope, Placer, Request};
use super::scale_in::{Order, TaskCondition};
use super::service::start::Template;
use spread::{Hosts, Spread};

mod load;
mod spread;

/// Selects the services to consider for rebalancing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    /// The services that have rebalancing enabled, once they have been stable for a while.
    Automatic,
    /// An explicit request to rebalance one service (or all, if `None`) without waiting for a stable period.
    Requested(Option<&'a ServiceKey>),
}

/// A planned move of a task to another instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub service: ServiceKey,
    /// The task to be replaced.
    pub task: TaskId,
    /// The instance that runs the task now.
    pub from: InstanceId,
    /// The instance for the replacement task.
    pub to: InstanceId,
    /// A human-readable description of the imbalance that the move reduces.
    pub reason: String,
    /// The record of why the placer chose the instance `to`.
    pub decision: Decision,
}

/// The moves that rebalancing would make, and the services that it would skip.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// The proposed moves, in the order in which they were chosen.
    pub moves: Vec<Move>,
    /// The services that are not rebalanced, each with the reason.
    pub skipped: Vec<(ServiceKey, String)>,
    /// When to plan again even if the state does not change.
    pub next_check: Option<Timestamp>,
}

/// Plans the automatic rebalancing of one cluster.
pub fn plan(view: &State, cluster: &ClusterName, now: Timestamp, policy: &Policy, ids: &mut Ids) -> Plan {
    let proposal = propose(view, cluster, Scope::Automatic, now, policy);
    let mut plan = Plan { commands: commands(view, &proposal.moves, now, ids), ..Plan::default() };
    plan.notes
        .extend(proposal.moves.iter().map(|planned| format!("{} moves: {}", planned.task, planned.reason)));
    plan.next_wake = proposal.next_check;
    plan
}

/// Returns the moves that rebalancing would make now, without changing anything.
pub fn propose(
    view: &State,
    cluster: &ClusterName,
    scope: Scope<'_>,
    now: Timestamp,
    policy: &Policy,
) -> Proposal {
    let mut proposal = Proposal::default();
    let mut budget = policy.rebalance_moves.saturating_sub(moves_in_progress(view, cluster));
    let mut hosts = Hosts::default();
    let mut uneven = Vec::new();
    let avoided =
        &if scope == Scope::Automatic { flapping_hosts(view, cluster, now) } else { BTreeSet::new() };
    for service in view.services_in(cluster).filter(|service| service.status == ServiceStatus::Active) {
        let is_asked = match scope {
            Scope::Automatic => service.is_rebalanced(),
            Scope::Requested(None) => true,
            Scope::Requested(Some(key)) => service.key == *key,
        };
        if !is_asked {
            continue;
        }
        let rebalancer = Rebalancer { view, service, now, policy, avoided, mover: scope.mover() };
        match rebalancer.imbalances(scope, &mut hosts) {
            Ok(pools) => uneven.push((rebalancer, pools)),
            Err(Skipped { reason, until }) => {
                proposal.next_check = earliest(proposal.next_check, until);
                proposal.skipped.push((service.key.clone(), reason));
            }
        }
    }

    if scope == Scope::Automatic && uneven.len() > SERVICES_PER_TURN {
        let turn = usize::try_from(now.unix_ms() / TURN_MS).unwrap_or(0) % uneven.len();
        let first = turn * SERVICES_PER_TURN % uneven.len();
        uneven.rotate_left(first);
        uneven.truncate(SERVICES_PER_TURN);
    }
    for (rebalancer, pools) in uneven {
        match rebalancer.moves(pools, budget) {
            Ok(moves) => {
                budget -= u32::try_from(moves.len()).unwrap_or(budget).min(budget);
                proposal.moves.extend(moves);
            }
            Err(reason) => proposal.skipped.push((rebalancer.service.key.clone(), reason.to_owned())),
        }
    }

    // A task that is moving counts on two hosts, so their loads are compared only between moves.
    if budget == policy.rebalance_moves && !matches!(scope, Scope::Requested(Some(_))) {
        proposal.moves = load::moves(view, cluster, scope, now, policy);
        proposal.skipped.retain(|(key, _)| proposal.moves.iter().all(|planned| planned.service != *key));
    }
    proposal.skipped.sort();
    proposal
}

/// Returns the commands that start the replacement tasks for `moves`.
pub fn commands(view: &State, moves: &[Move], now: Timestamp, ids: &mut Ids) -> Vec<Command> {
    let mut by_service: BTreeMap<&ServiceKey, Vec<&Move>> = BTreeMap::new();
    for planned in moves {
        by_service.entry(&planned.service).or_default().push(planned);
    }

    let mut commands = Vec::new();
    for (key, moves) in by_service {
        let Some(service) = view.service(key) else { continue };
        let Some((primary, definition)) = running(view, service) else { continue };
        let template = Template::new(service, primary, definition, now);
        let task = |planned: &&Move| {
            let mut task = template.task(ids, planned.to, planned.decision.clone());
            task.scheduling.replaces = Some(planned.task);
            // The replacement keeps the capacity provider of the task that it replaces.
            task.spec = view.task(planned.task).map_or(task.spec, |replaced| replaced.spec.clone());
            task
        };
        let mut tasks: Vec<Task> = moves.iter().map(task).collect();
        gpu::assign(view, &mut tasks);
        let service = Some((key.clone(), service.generation));
        commands.push(Command::StartTasks(StartTasks { service, tasks }));
    }
    commands
}

/// Counts the moves in progress in a cluster: those where neither the old task nor its replacement has stopped.
fn moves_in_progress(view: &State, cluster: &ClusterName) -> u32 {
    let is_in_progress = |successor: &&TaskId| {
        let successor = view.task(**successor).filter(|task| !task.is_stopped());
        let replaced = successor.and_then(|task| task.scheduling.replaces);
        replaced.and_then(|id| view.task(id)).is_some_and(|task| !task.is_stopped())
    };
    u32::try_from(view.moved_in(cluster).filter(is_in_progress).count()).unwrap_or(u32::MAX)
}

fn running<'a>(view: &'a State, service: &'a Service) -> Option<(&'a Deployment, &'a TaskDefinition)> {
    let primary = service.primary()?;
    view.task_definition(&primary.task_definition).map(|definition| (primary, &**definition))
}

fn earliest(left: Option<Timestamp>, right: Option<Timestamp>) -> Option<Timestamp> {
    match (left, right) {
        (Some(left), Some(right)) => Some(left.min(right)),
        (left, right) => left.or(right),
    }
}

/// A service that is being considered for rebalancing.
struct Rebalancer<'a> {
    view: &'a State,
    service: &'a Service,
    now: Timestamp,
    policy: &'a Policy,
    avoided: &'a BTreeSet<InstanceId>,
    mover: Mover,
}

/// A service's unevenly spread tasks within one capacity provider.
struct Imbalance<'a> {
    definition: &'a TaskDefinition,
    rules: PlacementRules,
    tasks: Vec<&'a Task>,
    spread: Spread<'a>,
}

/// The reason why a service is not rebalanced, and when that reason expires, if known.
struct Skipped {
    reason: String,
    until: Option<Timestamp>,
}

// === impl Scope ===

impl Scope<'_> {
    const fn mover(self) -> Mover {
        match self {
            Self::Automatic => Mover::Berth,
            Self::Requested(_) => Mover::Operator,
        }
    }
}

// === impl Rebalancer ===

impl<'a> Rebalancer<'a> {
    fn imbalances(&self, scope: Scope<'_>, hosts: &mut Hosts<'a>) -> Result<Vec<Imbalance<'a>>, Skipped> {
        let held = |why: &str| Err(Skipped { reason: why.to_owned(), until: None });
        let service = self.service;
        if let Some(why) = ineligibility_reason(service) {
            return held(why);
        }
        let Some((primary, definition)) = running(self.view, service) else {
            return held("its task definition no longer exists");
        };
        let tasks: Vec<&'a Task> = self.tasks();
        if !service.steady || service.deployments.len() != 1 || tasks.len() != self.desired_count() {
            return held("it is not in a steady state");
        }

        let launching = LaunchSettings::of(self.view, service, primary.id);
        let of_pool = |pool| {
            let tasks: Vec<&'a Task> = tasks.iter().copied().filter(|task| task.pool() == pool).collect();
            let spread = Spread::measure(self.view, service, hosts, pool, &tasks);
            (!spread.is_even()).then(|| Imbalance {
                definition,
                rules: launching.rules(pool).into_owned(),
                tasks,
                spread,
            })
        };
        let uneven: Vec<_> = launching.pools().into_iter().filter_map(of_pool).collect();
        if uneven.is_empty() {
            return held("its tasks are spread evenly");
        }

        // A service is skipped only if none of its tasks can move.
        let mut obstacles = tasks.iter().map(|task| self.obstacle(task));
        if let Some(Some(first)) = obstacles.next()
            && obstacles.all(|other| other.is_some())
        {
            return held(&format!("it {}", first.text()));
        }
        if scope == Scope::Automatic
            && let Some(until) = self.stable_at(&tasks, hosts).filter(|until| *until > self.now)
        {
            return Err(Skipped {
                reason: "it is waiting for a period without changes".to_owned(),
                until: Some(until),
            });
        }
        Ok(uneven)
    }

    fn moves(&self, uneven: Vec<Imbalance<'a>>, budget: u32) -> Result<Vec<Move>, &'static str> {
        let service = self.service;
        let room = service.bounds.ceiling(service.desired_count).saturating_sub(service.desired_count);
        let share = (service.desired_count / 10).max(1);
        if budget == 0 {
            return Err("the cluster has reached its limit of concurrent task moves");
        }

        let most = usize::try_from(share.min(room).min(budget)).unwrap_or(usize::MAX);
        let mut moves = Vec::new();
        for Imbalance { definition, rules, tasks, spread } in uneven {
            moves.extend(self.choose(definition, &rules, &tasks, spread, most - moves.len()));
        }
        if moves.is_empty() { Err("no possible move would improve the spread") } else { Ok(moves) }
    }

    fn obstacle(&self, task: &Task) -> Option<mobility::Obstacle> {
        mobility::obstacle(self.view, self.service, task, self.mover, self.now)
    }

    fn desired_count(&self) -> usize {
        usize::try_from(self.service.desired_count).unwrap_or(usize::MAX)
    }

    /// Returns the service's tasks that are running, meant to keep running, and on a reachable instance.
    fn tasks(&self) -> Vec<&'a Task> {
        let view = self.view;
        let tasks = view.tasks_of(&self.service.key).map(|task| &**task);
        tasks.filter(|task| task.is_running() && view.is_reachable(task)).collect()
    }

    /// Returns the earliest time for automatic rebalancing: the time when a task last started or an instance last
    /// connected, plus the `rebalance_after` delay.
    fn stable_at(&self, tasks: &[&Task], hosts: &mut Hosts<'a>) -> Option<Timestamp> {
        let started = tasks.iter().filter_map(|task| task.observed.started_at).max();
        let joined = hosts.last_joined(self.view, self.service);
        started.max(joined).map(|at| at.plus(self.policy.rebalance_after))
    }

    /// Chooses up to `count` moves. Each choice assumes that the earlier moves have completed.
    fn choose(
        &self,
        definition: &'a TaskDefinition,
        rules: &PlacementRules,
        tasks: &[&'a Task],
        mut spread: Spread<'a>,
        count: usize,
    ) -> Vec<Move> {
        let needs = definition.facts.requirements();
        let mut moves: Vec<Move> = Vec::new();
        let mut leaving: BTreeSet<TaskId> = BTreeSet::new();
        while moves.len() < count {
            let mut found = None;
            for task in self.candidates(tasks, &leaving) {
                leaving.insert(task.id);
                if let Some((to, decision)) = self.place(definition, rules, &needs, &moves, &leaving)
                    && let Some(reason) = spread.gain(task.instance, to)
                {
                    let service = self.service.key.clone();
                    found = Some(Move { service, task: task.id, from: task.instance, to, reason, decision });
                    break;
                }
                leaving.remove(&task.id);
            }

            let Some(next) = found else { break };
            spread.shift(next.from, next.to);
            moves.push(next);
        }
        moves
    }

    /// Returns the tasks to try moving, in scale-in order. Only one task per instance is returned, because moving any
    /// other task of that instance has the same effect.
    fn candidates(&self, tasks: &[&'a Task], leaving: &BTreeSet<TaskId>) -> Vec<&'a Task> {
        let mut staying: Vec<&'a Task> = tasks.to_vec();
        staying.retain(|task| !leaving.contains(&task.id));
        let all = Vec::from_iter(staying.iter().map(|task| (*task, TaskCondition::Healthy)));
        let order = Order::new(self.view, &self.service.placement.strategy, 0, staying, all);

        let mut seen: BTreeSet<InstanceId> = BTreeSet::new();
        let movable = order.filter(|task| {
            !seen.contains(&task.instance) && self.obstacle(task).is_none() && seen.insert(task.instance)
        });
        movable.take(CANDIDATES).collect()
    }

    /// Chooses the instance for the next replacement task, counting the replacements of the earlier `moves` as placed.
    fn place(
        &self,
        definition: &TaskDefinition,
        rules: &PlacementRules,
        needs: &berth_types::ecs::resource::Requirements,
        moves: &[Move],
        leaving: &BTreeSet<TaskId>,
    ) -> Option<(InstanceId, Decision)> {
        let mut placer = Placer::new(&Request {
            view: self.view,
            cluster: &self.service.key.cluster,
            is_fargate: fargate::is_fargate_service(&self.service.spec),
            rules,
            facts: &definition.facts,
            images: Images::of_service(self.view, self.service),
            counted: CountScope::Service { key: &self.service.key, leaving },
            zone: None,
            seed: 0,
        });
        placer.exclude(self.avoided);
        for earlier in moves {
            placer.place_on(earlier.to, needs).ok()?;
        }
        placer.decide(needs).ok()
    }
}

/// The maximum number of unevenly spread services that one automatic rebalancing pass tries. The selection rotates
/// every `TURN_MS`, the reconciler's period.
const SERVICES_PER_TURN: usize = 32;
const TURN_MS: i64 = 5_000;

/// The maximum number of source instances that rebalancing tries for one move. Instances with the most tasks of the
/// service are tried first.
const CANDIDATES: usize = 8;

#[cfg(test)]
mod tests;
