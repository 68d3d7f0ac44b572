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
use crate::manifest::{DesiredTask, Set};

/// The decision on a manifest or manifest delta.
#[derive(Debug, PartialEq)]
pub enum Judgement {
    /// The manifest is newer than the stored manifest, and must be stored and applied.
    Accepted {
        /// The new set of desired tasks.
        set: Set,
        /// The added and changed tasks, which the store must write.
        changed: Vec<wire::ManifestTask>,
        /// The ids of the tasks that the store must remove.
        removed: Vec<String>,
    },
    /// The manifest is identical to the stored manifest.
    Known,
    /// The manifest is rejected, for the given reason.
    Refused(String),
    /// The delta does not start at the generation of the stored manifest, so a full manifest is needed.
    Gap(String),
}

/// Decides whether to accept a full manifest.
#[must_use]
pub fn judge(current: &Set, manifest: wire::Manifest, interner: &Interner) -> Judgement {
    let generation = manifest.generation;
    if let Some(refusal) = refuse_old(current, generation).or_else(|| refuse_large(manifest.tasks.len())) {
        return refusal;
    }
    let set = Set::from_message(manifest, interner);
    if generation == current.generation {
        return same_generation(*current == set, generation);
    }
    let changed = set.tasks.values().filter(|task| current.tasks.get(&task.id) != Some(task));
    let changed = changed.map(|task| task.to_message()).collect();
    let removed = current.tasks.keys().filter(|id| !set.tasks.contains_key(*id)).cloned().collect();
    Judgement::Accepted { set, changed, removed }
}

/// Decides whether to accept a manifest delta.
#[must_use]
pub fn judge_delta(current: &Set, delta: wire::ManifestDelta, interner: &Interner) -> Judgement {
    let generation = delta.to_generation;
    if let Some(refusal) = refuse_old(current, generation) {
        return refusal;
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
        return Judgement::Gap(format!("the delta starts at generation {from}, but the ledger is at {at}"));
    }
    let mut tasks: BTreeMap<_, _> = current.tasks.clone();
    let mut removed = delta.removed_task_ids;
    removed.retain(|id| tasks.remove(id).is_some());
    let changed = delta.tasks.clone();
    for task in delta.tasks {
        let task = Arc::new(DesiredTask::from_message(task, interner));
        tasks.insert(task.id.clone(), task);
    }
    if let Some(refusal) = refuse_large(tasks.len()) {
        return refusal;
    }
    Judgement::Accepted { set: Set { generation, tasks }, changed, removed }
}

fn refuse_old(current: &Set, generation: u64) -> Option<Judgement> {
    let at = current.generation;
    (generation < at).then(|| {
        Judgement::Refused(format!("generation {generation} is older than the ledger's generation {at}"))
    })
}

fn refuse_large(tasks: usize) -> Option<Judgement> {
    let most = limits::TASKS_PER_INSTANCE;
    (tasks > most).then(|| Judgement::Refused(format!("{tasks} tasks exceed the limit of {most}")))
}

fn same_generation(is_same: bool, generation: u64) -> Judgement {
    if is_same {
        Judgement::Known
    } else {
        Judgement::Refused(format!(
            "it differs from the ledger's manifest of the same generation {generation}"
        ))
    }
}
