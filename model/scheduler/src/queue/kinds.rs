//! Keeps one `Placer`, which chooses instances, for each kind of task in the queue. All placers choose from the same
//! instances, so each is told of every placement that the others make.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_state::ecs::view::capacity_provider::CapacitySource;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::fit::Images;
use berth_state::ecs::view::placement::untried_hosts;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId, TaskDefinitionKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::placement::{Decision, PlacementRules};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::{FailedStart, Owner, Task};

use super::bad_hosts::BadHosts;
use crate::claims::Claim;
use crate::placement::{CountScope, Placer, Request};

/// The queued tasks seen so far in a planning pass, grouped into kinds with identical placement needs. Each kind has
/// its own placement state.
pub(super) struct Placers<'a> {
    view: &'a State,
    cluster: &'a ClusterName,
    seed: u64,
    /// The claims of the queued tasks seen so far.
    claims: Vec<Claim<'a>>,
    bad_hosts: BadHosts<'a>,
    /// The requirements, instance and group of each task placed so far. Replayed into placers that are created later.
    placed: Vec<(&'a Requirements, InstanceId, &'a str)>,
    /// The classes of queued tasks that are identical for placement, keyed by task definition and group. Classes with
    /// the same key are searched linearly, because their other properties have no ordering.
    known: BTreeMap<(&'a TaskDefinitionKey, &'a str), Vec<TaskKind<'a>>>,
}

/// A class of queued tasks that are identical for the purposes of placement.
struct TaskKind<'a> {
    needs: &'a Requirements,
    rules: &'a PlacementRules,
    is_fargate: bool,
    failed_starts: &'a [FailedStart],
    placer: Placer<'a>,
    /// Set once a task of this kind fails to fit. Later ones cannot fit either, because placements only use up
    /// resources.
    is_rejected: bool,
    /// The cached list of instances that would have room for this kind of task after their standalone tasks have ended.
    nearest: Option<Vec<InstanceId>>,
}

static NO_RULES: PlacementRules = PlacementRules { constraints: Vec::new(), strategy: Vec::new() };

// === impl Placers ===

impl<'a> Placers<'a> {
    pub(super) fn new(view: &'a State, cluster: &'a ClusterName, seed: u64, now: Timestamp) -> Self {
        Self {
            view,
            cluster,
            seed,
            claims: Vec::new(),
            bad_hosts: BadHosts::new(view, cluster, now),
            placed: Vec::new(),
            known: BTreeMap::new(),
        }
    }

    /// Chooses an instance for the task, and records the placement in every placer.
    pub(super) fn place(&mut self, task: &'a Task) -> Option<(InstanceId, Decision)> {
        let kind = self.kind(task)?;
        if kind.is_rejected {
            return None;
        }
        let Ok((instance, decision)) = kind.placer.decide(&task.needs) else {
            kind.is_rejected = true;
            return None;
        };
        self.placed.push((&task.needs, instance, &task.group));

        for ((definition, group), kinds) in &mut self.known {
            let is_same_group = *group == &*task.group;
            for other in kinds.iter_mut() {
                let is_itself = **definition == task.definition && is_same_group && other.matches(task);
                if !is_itself {
                    other.placer.record_placement(instance, &task.needs, is_same_group);
                }
            }
        }
        Some((instance, decision))
    }

    /// Returns the instances that could take the task once standalone tasks have ended, the closest match first.
    pub(super) fn nearest(&mut self, task: &'a Task) -> &[InstanceId] {
        let leaves = |task: &Task| match task.owner {
            Owner::Standalone | Owner::Hook { .. } => true,
            Owner::Service { .. } => false,
        };
        let Some(kind) = self.kind(task) else { return &[] };
        kind.nearest.get_or_insert_with(|| kind.placer.nearest(kind.needs, leaves))
    }

    /// Makes later placements leave room for the task on each of these instances.
    pub(super) fn claim(&mut self, task: &Task, hosts: BTreeSet<InstanceId>) {
        for claim in hosts.into_iter().map(|host| Claim::against_jobs(host, task.needs.clone())) {
            for kind in self.known.values_mut().flatten() {
                kind.placer.respect(claim.clone());
            }
            self.claims.push(claim);
        }
    }

    /// Returns whether a task may be waiting for something whose end does not wake the queue: a service's claim, or the
    /// time for which a host is passed over.
    pub(super) fn needs_recheck(&self) -> bool {
        let mut waiting = self.known.values().flatten().filter(|kind| kind.is_rejected);
        waiting.any(|kind| {
            !self.bad_hosts.is_empty() || kind.placer.claims().iter().any(|claim| claim.service.is_some())
        })
    }

    /// Returns whether a task went back into the queue, and the hosts that it has not tried have left since.
    pub(super) fn is_out_of_hosts(&self, task: &Task) -> bool {
        let is_away = |host: &Arc<ContainerInstance>| !host.takes_tasks();
        !task.scheduling.failed_starts.is_empty()
            && !fargate::hosts(self.view, self.cluster, fargate::is_fargate_task(task)).any(is_away)
            && untried_hosts(self.view, task).is_empty()
    }

    /// Returns the stop reason for a task that timed out in the queue.
    pub(super) fn timeout(&mut self, task: &'a Task) -> Option<String> {
        if let Some(failure) = task.scheduling.failed_starts.last() {
            return Some(failure.reason.to_string());
        }

        let supply = CapacitySource::of_task(self.view, task);
        let obstacle =
            supply.map(|supply| supply.blocked_reason(self.view, self.cluster)).unwrap_or_default();
        self.kind(task)
            .map(|kind| format!("{}{obstacle}", kind.placer.reasons_by_instance(kind.needs).timeout_reason()))
    }

    /// Returns the task's kind, creating it on first use. Returns `None` if the task definition was deleted.
    fn kind(&mut self, task: &'a Task) -> Option<&mut TaskKind<'a>> {
        let key = (&task.definition, &*task.group);
        let kinds = self.known.entry(key).or_default();
        if let Some(at) = kinds.iter().position(|kind| kind.matches(task)) {
            return kinds.get_mut(at);
        }

        let facts = &self.view.task_definition(&task.definition)?.facts;
        let rules = task.scheduling.rules.as_deref().unwrap_or(&NO_RULES);
        let mut placer = Placer::new(&Request {
            view: self.view,
            cluster: self.cluster,
            is_fargate: fargate::is_fargate_task(task),
            rules,
            facts,
            images: Images::of_task(self.view, task),
            counted: CountScope::Group(&task.group),
            zone: None,
            seed: self.seed,
        });
        for claim in &self.claims {
            placer.respect(claim.clone());
        }
        placer.exclude(&self.bad_hosts.of(self.view, task));
        for (needs, instance, group) in &self.placed {
            placer.record_placement(*instance, needs, *group == &*task.group);
        }

        let is_fargate = fargate::is_fargate_task(task);
        kinds.push(TaskKind {
            needs: &task.needs,
            rules,
            is_fargate,
            placer,
            failed_starts: &task.scheduling.failed_starts,
            is_rejected: false,
            nearest: None,
        });
        kinds.last_mut()
    }
}

// === impl TaskKind ===

impl TaskKind<'_> {
    fn matches(&self, task: &Task) -> bool {
        let host = |failure: &FailedStart| failure.host;
        self.is_fargate == fargate::is_fargate_task(task)
            && self.failed_starts.iter().map(host).eq(task.scheduling.failed_starts.iter().map(host))
            && self.needs == &task.needs
            && self.rules == task.scheduling.rules.as_deref().unwrap_or(&NO_RULES)
    }
}
