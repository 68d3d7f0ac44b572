//! Lets several placers share one set of instances. Each placer places one kind of task, and also records the
//! placements that the other placers make.

use std::collections::BTreeSet;

use berth_model::core::id::InstanceId;
use berth_model::ecs::resource::Requirements;
use berth_model::ecs::task::Task;
use berth_model::ecs::view::fit::InstanceLoad;

use super::{InstanceRejection, Placer};

// === impl Placer ===

impl Placer<'_> {
    /// Records a task that a different `Placer` placed on instance `id`. `same_group` says whether that task is in the
    /// task group being placed here.
    pub(crate) fn record_placement(&mut self, id: InstanceId, needs: &Requirements, same_group: bool) {
        self.budget.used.add_task(needs);
        let Some(at) = self.find(id) else { return };
        let candidate = &mut self.candidates[at];
        let instance = candidate.instance;
        candidate.held.get_or_insert_with(|| Box::new(instance.held.clone())).add(needs);
        candidate.placed += 1;
        candidate.foreign += u32::from(!same_group);
        candidate.group += u32::from(same_group);
        candidate.staying += u32::from(same_group);
        self.ranked = None;
    }

    /// Excludes the instances in `kept` from further placements.
    pub(crate) fn reserve(&mut self, kept: &BTreeSet<InstanceId>) {
        for candidate in &mut self.candidates {
            candidate.is_reserved = kept.contains(&candidate.instance.id);
        }
        self.ranked = None;
    }

    /// Returns the instances that could fit `needs` once the tasks for which `leaves` returns true have stopped. The
    /// instance that is closest to fitting now comes first.
    pub(crate) fn nearest(&self, needs: &Requirements, leaves: fn(&Task) -> bool) -> Vec<InstanceId> {
        // Reserving instances would not bring a task within the quota.
        if self.budget.excess(needs).is_some() {
            return Vec::new();
        }
        let mut nearest = Vec::new();
        for candidate in &self.candidates {
            let id = candidate.instance.id;
            let mut held = candidate.held().clone();
            let tasks = self.request.view.tasks_on(id).filter(|task| leaves(task));
            tasks.for_each(|task| held.subtract(&task.held));
            let now = self.situation(candidate);
            let then = InstanceLoad { reserved: &held, tasks: 0, group: 0, ..now };
            if self.conditions.are_met(&then, needs) {
                let rejection =
                    InstanceRejection { instance: id, reasons: self.conditions.reasons(&now, needs) };
                nearest.push((rejection.distance(), id));
            }
        }
        nearest.sort_by(|one, other| one.0.cmp(&other.0));
        nearest.into_iter().map(|(_, id)| id).collect()
    }
}
