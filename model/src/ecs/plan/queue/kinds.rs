//! Keeps one `Placer`, which chooses instances, for each kind of task in the queue. All placers choose from the same
//! instances, so each is told of every placement that the others make.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::id::{ClusterName, InstanceId, TaskDefinitionKey};
use crate::ecs::placement::{Decision, PlacementRules};
use crate::ecs::plan::placement::{Counted, Placer, Request};
use crate::ecs::resource::Requirements;
use crate::ecs::task::{Owner, Task};
use crate::ecs::view::capacity_provider::Supply;
use crate::ecs::view::fargate;
use crate::state::State;

/// The queued tasks seen so far in a planning pass, grouped into kinds with identical placement needs. Each kind has
/// its own placement state.
pub(super) struct Kinds<'a> {
    view: &'a State,
    cluster: &'a ClusterName,
    seed: u64,
    kept: BTreeSet<InstanceId>,
    /// The requirements, instance and group of each task placed so far. Replayed into placers that are created later.
    placed: Vec<(&'a Requirements, InstanceId, &'a str)>,
    /// The classes of queued tasks that are identical for placement, keyed by task definition and group. Classes with
    /// the same key are searched linearly, because their other properties have no ordering.
    known: BTreeMap<(&'a TaskDefinitionKey, &'a str), Vec<Kind<'a>>>,
}

/// A class of queued tasks that are identical for the purposes of placement.
struct Kind<'a> {
    needs: &'a Requirements,
    rules: &'a PlacementRules,
    is_fargate: bool,
    placer: Placer<'a>,
    /// Set once a task of this kind fails to fit. Later ones cannot fit either, because placements only use up
    /// resources.
    is_refused: bool,
    /// The cached list of instances that would have room for this kind of task after their standalone tasks have ended.
    nearest: Option<Vec<InstanceId>>,
}

static NO_RULES: PlacementRules = PlacementRules { constraints: Vec::new(), strategy: Vec::new() };

// === impl Kinds ===

impl<'a> Kinds<'a> {
    pub(super) fn new(view: &'a State, cluster: &'a ClusterName, seed: u64) -> Self {
        Self { view, cluster, seed, kept: BTreeSet::new(), placed: Vec::new(), known: BTreeMap::new() }
    }

    /// Chooses an instance for the task, and records the placement in every placer.
    pub(super) fn place(&mut self, task: &'a Task) -> Option<(InstanceId, Decision)> {
        let kind = self.kind(task)?;
        if kind.is_refused {
            return None;
        }
        let Ok((instance, decision)) = kind.placer.decide(&task.needs) else {
            kind.is_refused = true;
            return None;
        };
        self.placed.push((&task.needs, instance, &task.group));
        let own = (&task.definition, &*task.group);
        for (key, kinds) in &mut self.known {
            for other in kinds.iter_mut() {
                let is_itself = *key == own && other.is_of(task);
                if !is_itself {
                    other.placer.note(instance, &task.needs, key.1 == own.1);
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
    pub(super) fn keep_free(&mut self, kept: BTreeSet<InstanceId>) {
        self.kept.extend(kept);
        for kind in self.known.values_mut().flatten() {
            kind.placer.keep_free(&self.kept);
        }
    }

    /// Returns the stop reason for a task that timed out in the queue.
    pub(super) fn timeout(&mut self, task: &'a Task) -> Option<String> {
        let supply = Supply::of_task(self.view, task);
        let obstacle = supply.map(|supply| supply.obstacle(self.view, self.cluster)).unwrap_or_default();
        self.kind(task).map(|kind| format!("{}{obstacle}", kind.placer.answers(kind.needs).timeout()))
    }

    /// Returns the task's kind, creating it on first use. Returns `None` if the task definition was deleted.
    fn kind(&mut self, task: &'a Task) -> Option<&mut Kind<'a>> {
        let key = (&task.definition, &*task.group);
        let kinds = self.known.entry(key).or_default();
        if let Some(at) = kinds.iter().position(|kind| kind.is_of(task)) {
            return kinds.get_mut(at);
        }
        let facts = &self.view.task_definition(&task.definition)?.facts;
        let rules = task.scheduling.rules.as_deref().unwrap_or(&NO_RULES);
        let mut placer = Placer::new(&Request {
            view: self.view,
            cluster: self.cluster,
            is_fargate: fargate::is_one(task),
            rules,
            facts,
            counted: Counted::Group(&task.group),
            zone: None,
            seed: self.seed,
        });
        if !self.kept.is_empty() {
            placer.keep_free(&self.kept);
        }
        for (needs, instance, group) in &self.placed {
            placer.note(*instance, needs, *group == &*task.group);
        }
        let is_fargate = fargate::is_one(task);
        kinds.push(Kind { needs: &task.needs, rules, is_fargate, placer, is_refused: false, nearest: None });
        kinds.last_mut()
    }
}

// === impl Kind ===

impl Kind<'_> {
    fn is_of(&self, task: &Task) -> bool {
        self.is_fargate == fargate::is_one(task)
            && self.needs == &task.needs
            && self.rules == task.scheduling.rules.as_deref().unwrap_or(&NO_RULES)
    }
}
