//! Packs tasks onto existing or planned hosts, using the same conditions as task placement.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use berth_state::ecs::view::capacity_provider::rules_of;
use berth_state::ecs::view::fit::{Conditions, Images, InstanceLoad};
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::core::id::{InstanceId, TaskDefinitionKey};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::placement::PlacementRules;
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::{DesiredStatus, Task, TaskStatus};
use berth_types::ecs::task_definition::Facts;

/// The maximum number of task kinds (sets of identical tasks) considered when filling one new machine. The limit bounds
/// the cost when every task is different.
const MAX_KINDS_PER_FILL: usize = 256;

/// A set of tasks that are identical for the purposes of placement.
pub(super) struct TaskKind<'a> {
    /// A representative of this set of identical tasks.
    pub(super) task: &'a Task,
    pub(super) facts: &'a Facts,
    rules: Cow<'a, PlacementRules>,
    count: u32,
}

/// The state of a packing run: the task kinds (sets of identical tasks), largest first, and how many tasks of each kind
/// are still unplaced.
pub(super) struct Packer<'a> {
    view: &'a State,
    pub(super) kinds: &'a [TaskKind<'a>],
    conditions: Vec<Conditions<'a>>,
    pub(super) left: Vec<u32>,
    /// The kinds of task that must not go to a host, each with that host.
    pub(super) avoided: BTreeSet<(usize, InstanceId)>,
}

/// A host and the tasks that have been packed onto it.
#[derive(Clone)]
pub(super) struct Bin<'a> {
    pub(super) instance: &'a ContainerInstance,
    held: Requirements,
    /// The number of tasks packed onto the host, keyed by the index of their kind (a set of identical tasks).
    pub(super) taken: BTreeMap<usize, u32>,
    tasks: u32,
}

/// Groups tasks into kinds that are identical for the purposes of placement.
pub(super) fn kinds<'a>(view: &'a State, tasks: impl IntoIterator<Item = &'a Task>) -> Vec<TaskKind<'a>> {
    let mut known: BTreeMap<(&TaskDefinitionKey, &str, u32, u32), Vec<TaskKind<'a>>> = BTreeMap::new();
    for task in tasks {
        let Some(definition) = view.task_definition(&task.definition) else { continue };
        let key = (&task.definition, &*task.group, task.needs.cpu_units, task.needs.memory_mib);
        let (similar, rules) = (known.entry(key).or_default(), rules_of(task, view));
        match similar.iter_mut().find(|kind| kind.task.needs == task.needs && kind.rules == rules) {
            Some(kind) => kind.count += 1,
            None => similar.push(TaskKind { task, facts: &definition.facts, rules, count: 1 }),
        }
    }
    let mut kinds: Vec<TaskKind<'a>> = known.into_values().flatten().collect();
    kinds.sort_by_key(|kind| std::cmp::Reverse(size(&kind.task.needs)));
    kinds
}

/// Combines CPU and memory requirements into one number, in which a core weighs as much as 2 GiB.
pub(super) fn size(needs: &Requirements) -> u64 {
    u64::from(needs.cpu_units) * 2 + u64::from(needs.memory_mib)
}

/// Returns whether a task will free its resources within its stop timeout. A task that is still draining connections
/// may take much longer.
fn is_ending(task: &Task) -> bool {
    !task.is_stopped() && task.observed.last_status >= TaskStatus::Stopping
}

// === impl Bin ===

impl<'a> Bin<'a> {
    /// Represents a host as a bin for packing tasks. Ignores tasks that are about to stop, and reserves room for daemon
    /// tasks that the host does not run yet.
    pub(super) fn new(view: &State, instance: &'a ContainerInstance) -> Self {
        let mut held = instance.held.clone();
        view.tasks_on(instance.id).filter(|task| is_ending(task)).for_each(|task| held.subtract(&task.held));
        // A service with queued tasks can place them in its own kept room.
        let kept = kept_room::on(view, Some(instance.id)).into_iter();
        kept.filter(|it| it.service.refused.is_none()).for_each(|it| held.add(&it.room));
        for daemon in view.daemons_in(&instance.cluster) {
            let definition =
                daemon.primary().and_then(|primary| view.task_definition(&primary.task_definition));
            let Some(facts) = definition.map(|definition| &definition.facts) else { continue };
            let mut running =
                view.tasks_on(instance.id).filter(|task| task.desired == DesiredStatus::Running);
            if !running.any(|task| !task.is_stopped() && task.service().as_ref() == Some(&daemon.key))
                && Conditions::new(facts, &daemon.placement.constraints)
                    .with_images(view, Images::of_service(view, daemon))
                    .match_instance(view, instance)
            {
                held.add(&facts.requirements());
            }
        }
        Self { instance, held, taken: BTreeMap::new(), tasks: 0 }
    }

    /// Limits packing to this percentage of the host's CPU and memory.
    pub(super) fn up_to(mut self, percent: u32) -> Self {
        let spare = |total: u32| total.div_ceil(100).saturating_mul(100 - percent);
        let capacity = &self.instance.capacity;
        let (cpu_units, memory_mib) = (spare(capacity.cpu_units), spare(capacity.memory_mib));
        self.held.add(&Requirements { cpu_units, memory_mib, ..Requirements::default() });
        self
    }

    fn free(&self) -> (u32, u32) {
        let capacity = &self.instance.capacity;
        let cpu_units = capacity.cpu_units.saturating_sub(self.held.cpu_units);
        (cpu_units, capacity.memory_mib.saturating_sub(self.held.memory_mib))
    }

    fn has_room(&self, needs: &Requirements) -> bool {
        let (cpu_units, memory_mib) = self.free();
        needs.cpu_units <= cpu_units && needs.memory_mib <= memory_mib
    }

    /// Scores how well a task fits the free space: the dot product of its requirements and the free resources, as
    /// fractions of the host's capacity.
    fn affinity(&self, needs: &Requirements) -> f64 {
        let term = |needed: u32, free: u32, total: u32| {
            f64::from(needed) * f64::from(free) / f64::from(total.max(1)).powi(2)
        };
        let (capacity, (cpu_units, memory_mib)) = (&self.instance.capacity, self.free());
        term(needs.cpu_units, cpu_units, capacity.cpu_units)
            + term(needs.memory_mib, memory_mib, capacity.memory_mib)
    }

    fn take(&mut self, kind: usize, needs: &Requirements) {
        self.held.add(needs);
        *self.taken.entry(kind).or_default() += 1;
        self.tasks += 1;
    }
}

// === impl Packer ===

impl<'a> Packer<'a> {
    pub(super) fn new(view: &'a State, kinds: &'a [TaskKind<'a>]) -> Self {
        let conditions = |kind: &'a TaskKind<'a>| {
            let service = kind.task.service().and_then(|key| view.service(&key)).map(AsRef::as_ref);
            let conditions = Conditions::new(kind.facts, &kind.rules.constraints)
                .with_images(view, Images::of_task(view, kind.task));
            conditions.in_state(view, &kind.task.cluster, service, kind.facts)
        };
        let left = kinds.iter().map(|kind| kind.count).collect();
        Self {
            view,
            kinds,
            conditions: kinds.iter().map(conditions).collect(),
            left,
            avoided: BTreeSet::new(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.left.iter().all(|left| *left == 0)
    }

    /// Packs the largest tasks that fit into the free space of a host. Returns whether any task was packed.
    pub(super) fn top_up(&mut self, mut bin: Bin<'_>) -> bool {
        for kind in 0..self.kinds.len() {
            while self.left[kind] > 0 && self.admits(&bin, kind) {
                bin.take(kind, &self.kinds[kind].task.needs);
                self.left[kind] -= 1;
            }
        }
        bin.tasks > 0
    }

    /// Returns the indexes of the task kinds (sets of identical tasks) that can be placed on an empty machine.
    pub(super) fn admissible(&self, bin: &Bin<'_>) -> Vec<usize> {
        (0..self.kinds.len()).filter(|kind| self.admits(bin, *kind)).collect()
    }

    /// Tentatively fills an empty machine, repeatedly adding the task that best suits its remaining space.
    pub(super) fn fill<'b>(&self, mut bin: Bin<'b>, admissible: &mut Vec<usize>) -> Bin<'b> {
        admissible.retain(|kind| self.left[*kind] > 0);
        let stride = admissible.len().div_ceil(MAX_KINDS_PER_FILL).max(1);
        let sampled = admissible.iter().step_by(stride);
        let mut open: Vec<(usize, u32)> = sampled.map(|kind| (*kind, self.left[*kind])).collect();
        let needs = |kind: usize| &self.kinds[kind].task.needs;
        loop {
            open.retain(|(kind, left)| *left > 0 && bin.has_room(needs(*kind)));
            let scored = open.iter_mut().map(|entry| (bin.affinity(needs(entry.0)), entry));
            let Some((_, (kind, left))) = scored.max_by(|one, other| one.0.total_cmp(&other.0)) else {
                return bin;
            };
            if self.admits(&bin, *kind) {
                bin.take(*kind, needs(*kind));
                *left -= 1;
            } else {
                *left = 0;
            }
        }
    }

    /// Returns the total size of the tasks packed onto a machine.
    pub(super) fn load(&self, bin: &Bin<'_>) -> u64 {
        let load =
            |(kind, count): (&usize, &u32)| (size(&self.kinds[*kind].task.needs) + 1) * u64::from(*count);
        bin.taken.iter().map(load).sum()
    }

    /// Marks the tasks packed onto a machine as placed. `taken` holds their counts by kind.
    pub(super) fn commit(&mut self, taken: &BTreeMap<usize, u32>) {
        for (kind, count) in taken {
            self.left[*kind] -= count;
        }
    }

    /// Returns why a task of this kind cannot be placed on the host, or `None` if it can.
    pub(super) fn blocker(&self, bin: &Bin<'_>, kind: usize) -> Option<Reason> {
        let task = self.kinds[kind].task;
        let in_group = |other: &Task| other.group == task.group && other.cluster == task.cluster;
        let packed = bin.taken.iter().filter(|(other, _)| in_group(self.kinds[**other].task));
        let packed: u32 = packed.map(|(_, count)| *count).sum();
        let has_one = self.conditions[kind].is_distinct()
            && self
                .view
                .tasks_on(bin.instance.id)
                .any(|other| !other.is_stopped() && !is_ending(other) && in_group(other));
        let known = InstanceLoad::of(self.view, bin.instance);
        let situation = InstanceLoad {
            reserved: &bin.held,
            tasks: known.tasks + bin.tasks,
            group: packed + u32::from(has_one),
            placed_group: (packed > 0).then_some(&*task.group),
            ..known
        };
        self.conditions[kind].first_reason(&situation, &task.needs)
    }

    fn admits(&self, bin: &Bin<'_>, kind: usize) -> bool {
        bin.has_room(&self.kinds[kind].task.needs)
            && !self.avoided.contains(&(kind, bin.instance.id))
            && self.blocker(bin, kind).is_none()
    }
}
