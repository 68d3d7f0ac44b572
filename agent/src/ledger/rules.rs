//! The rules for which manifests an agent accepts, as pure functions.
//!
//! A manifest is rejected if it is older than the stored manifest. It is also rejected if it has the same generation
//! but different content: one of the two controllers is wrong, and the agent cannot know which. A delta that does not
//! start at the stored generation is reported as a gap.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::agent::v1 as wire;

use crate::definition::Interner;
use crate::limits;
use crate::manifest::{DesiredSet, DesiredTask};

/// The decision on a manifest or manifest delta.
#[derive(Debug, PartialEq)]
pub enum Decision {
    /// The manifest is newer than the stored manifest, and must be stored and applied.
    Accepted {
        /// The new set of desired tasks.
        set: DesiredSet,
        /// The added and changed tasks, which the store must write.
        changed: Vec<wire::ManifestTask>,
        /// The ids of the tasks that the store must remove.
        removed: Vec<String>,
    },
    /// The manifest is identical to the stored manifest.
    Unchanged,
    /// The manifest is rejected, for the given reason.
    Rejected(String),
    /// The delta does not start at the generation of the stored manifest, so a full manifest is needed.
    Gap(String),
}

/// Decides whether to accept a full manifest.
#[must_use]
pub fn evaluate(current: &DesiredSet, manifest: wire::Manifest, interner: &Interner) -> Decision {
    let generation = manifest.generation;
    if let Some(rejection) =
        reject_if_outdated(current, generation).or_else(|| reject_if_too_large(manifest.tasks.len()))
    {
        return rejection;
    }
    let set = DesiredSet::from_message(manifest, interner);
    if generation == current.generation {
        return same_generation(*current == set, generation);
    }
    let changed = set.tasks.values().filter(|task| current.tasks.get(&task.id) != Some(task));
    let changed = changed.map(|task| task.to_message()).collect();
    let removed = current.tasks.keys().filter(|id| !set.tasks.contains_key(*id)).cloned().collect();
    Decision::Accepted { set, changed, removed }
}

/// Decides whether to accept a manifest delta.
#[must_use]
pub fn evaluate_delta(current: &DesiredSet, delta: wire::ManifestDelta, interner: &Interner) -> Decision {
    let generation = delta.to_generation;
    if let Some(rejection) = reject_if_outdated(current, generation) {
        return rejection;
    }
    if generation == current.generation {
        let tasks = delta.tasks.into_iter().map(|task| DesiredTask::from_message(task, interner));
        let is_same =
            tasks.into_iter().all(|task| current.tasks.get(&task.id).is_some_and(|known| **known == task))
                && delta.removed_task_ids.iter().all(|id| !current.tasks.contains_key(id));
        return same_generation(is_same, generation);
    }
    if delta.from_generation != current.generation {
        let (from, at) = (delta.from_generation, current.generation);
        return Decision::Gap(format!("the delta starts at generation {from}, but the ledger is at {at}"));
    }
    let mut tasks: BTreeMap<_, _> = current.tasks.clone();
    let mut removed = delta.removed_task_ids;
    removed.retain(|id| tasks.remove(id).is_some());
    let changed = delta.tasks.clone();
    for task in delta.tasks {
        let task = Arc::new(DesiredTask::from_message(task, interner));
        tasks.insert(task.id.clone(), task);
    }
    if let Some(rejection) = reject_if_too_large(tasks.len()) {
        return rejection;
    }
    Decision::Accepted { set: DesiredSet { generation, tasks }, changed, removed }
}

fn reject_if_outdated(current: &DesiredSet, generation: u64) -> Option<Decision> {
    let at = current.generation;
    (generation < at).then(|| {
        Decision::Rejected(format!("generation {generation} is older than the ledger's generation {at}"))
    })
}

fn reject_if_too_large(tasks: usize) -> Option<Decision> {
    let most = limits::TASKS_PER_INSTANCE;
    (tasks > most).then(|| Decision::Rejected(format!("{tasks} tasks exceed the limit of {most}")))
}

fn same_generation(is_same: bool, generation: u64) -> Decision {
    if is_same {
        Decision::Unchanged
    } else {
        Decision::Rejected(format!(
            "it differs from the ledger's manifest of the same generation {generation}"
        ))
    }
}
