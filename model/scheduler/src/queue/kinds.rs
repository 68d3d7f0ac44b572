//! Keeps one `Placer`, which chooses instances, for each kind of task in the queue. All placers choose from the same
//! instances, so each is told of every placement that the others make.

use std::collections::{BTreeMap, BTreeSet};

use berth_model::core::id::{ClusterName, InstanceId, TaskDefinitionKey};
use berth_model::ecs::placement::{Decision, PlacementRules};
use berth_model::ecs::resource::Requirements;
use berth_model::ecs::task::{Owner, Task};
use berth_model::ecs::view::capacity_provider::CapacitySource;
use berth_model::ecs::view::fargate;
use berth_model::ecs::view::fit::Images;
use berth_model::state::State;

use crate::placement::{CountScope, Placer, Request};

/// The queued tasks seen so far in a planning pass, grouped into kinds with identical placement needs. Each kind has
/// its own placement state.
pub(super) struct Placers<'a> {
    view: &'a State,
    cluster: &'a ClusterName,
    seed: u64,
    reserved: BTreeSet<InstanceId>,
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
    pub(super) fn new(view: &'a State, cluster: &'a ClusterName, seed: u64) -> Self {
        Self { view, cluster, seed, reserved: BTreeSet::new(), placed: Vec::new(), known: BTreeMap::new() }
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
        let own = (&task.definition, &*task.group);
        for (key, kinds) in &mut self.known {
            for other in kinds.iter_mut() {
                let is_itself = *key == own && other.matches(task);
                if !is_itself {
                    other.placer.record_placement(instance, &task.needs, key.1 == own.1);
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

    /// Adds these instances to the reserved set, which later placements skip.
    pub(super) fn reserve(&mut self, kept: BTreeSet<InstanceId>) {
        self.reserved.extend(kept);
        for kind in self.known.values_mut().flatten() {
            kind.placer.reserve(&self.reserved);
        }
    }

    /// Returns the stop reason for a task that timed out in the queue.
    pub(super) fn timeout(&mut self, task: &'a Task) -> Option<String> {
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
        if !self.reserved.is_empty() {
            placer.reserve(&self.reserved);
        }
        for (needs, instance, group) in &self.placed {
            placer.record_placement(*instance, needs, *group == &*task.group);
        }
        let is_fargate = fargate::is_fargate_task(task);
        kinds.push(TaskKind {
            needs: &task.needs,
            rules,
            is_fargate,
            placer,
            is_rejected: false,
            nearest: None,
        });
        kinds.last_mut()
    }
}

// === impl TaskKind ===

impl TaskKind<'_> {
    fn matches(&self, task: &Task) -> bool {
        self.is_fargate == fargate::is_fargate_task(task)
            && self.needs == &task.needs
            && self.rules == task.scheduling.rules.as_deref().unwrap_or(&NO_RULES)
    }
}
