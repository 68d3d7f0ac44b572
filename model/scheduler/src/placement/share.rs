//! Lets several placers share one set of instances. Each placer places one kind of task, and also records the
//! placements that the other placers make.

use std::collections::BTreeSet;

use berth_state::ecs::view::fit::InstanceLoad;
use berth_types::core::id::InstanceId;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::Task;

use super::CountScope;
use super::{InstanceRejection, Placer};
use crate::claims::Claim;

// === impl Placer ===

impl<'a> Placer<'a> {
    /// Records a task that a different `Placer` placed on instance `id`. `same_group` says whether that task is in the
    /// task group being placed here.
    pub(crate) fn record_placement(&mut self, id: InstanceId, needs: &Requirements, same_group: bool) {
        self.budget.used.add_task(needs);
        let Some(at) = self.find(id) else { return };
        let candidate = &mut self.candidates[at];
        candidate.held_mut().add(needs);
        candidate.placed += 1;
        candidate.foreign += u32::from(!same_group);
        candidate.group += u32::from(same_group);
        candidate.staying += u32::from(same_group);
        self.ranked = None;
    }

    /// Leaves the room of a claim free.
    pub(crate) fn respect(&mut self, claim: Claim<'a>) {
        if claim.belongs_to(self.request.cluster)
            && let Some(needs) = &claim.quota
        {
            self.budget.used.add_task(needs);
        }

        let Some(at) = self.find(claim.host) else { return };
        let room = match self.request.counted {
            CountScope::Service { .. } => claim.firm.clone(),
            CountScope::Group(_) => claim.room.clone(),
        };
        self.candidates[at].held_mut().add(&room);
        self.claims.push(Claim { room, ..claim });
        self.ranked = None;
    }

    /// Returns the claims that this placer respects, each with the room that it leaves free.
    pub(crate) fn claims(&self) -> &[Claim<'a>] {
        &self.claims
    }

    /// Returns roughly how many hosts, claims and tasks it took to build this placer.
    pub(crate) fn work(&self) -> usize {
        self.claims.len()
            + self.candidates.iter().map(|candidate| 1 + candidate.group as usize).sum::<usize>()
    }

    pub(crate) fn exclude(&mut self, hosts: &BTreeSet<InstanceId>) {
        for candidate in &mut self.candidates {
            candidate.is_excluded = hosts.contains(&candidate.instance.id);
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
        for candidate in self.candidates.iter().filter(|candidate| !candidate.is_excluded) {
            let id = candidate.instance.id;
            let mut held = candidate.held().clone();
            for task in self.request.view.tasks_on(id).filter(|task| leaves(task)) {
                held.subtract(&task.held);
            }

            let now = self.situation(candidate);
            let then = InstanceLoad { reserved: &held, tasks: 0, group: 0, ..now };
            if self.conditions.are_met(&then, needs) {
                let rejection =
                    InstanceRejection { instance: id, reasons: self.conditions.reasons(&now, needs) };
                nearest.push((rejection.distance(), id));
            }
        }

        nearest.sort_by(|(left, _), (right, _)| left.cmp(right));
        nearest.into_iter().map(|(_, id)| id).collect()
    }
}
