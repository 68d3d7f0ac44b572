//! Places a task that starts only after its predecessor has stopped, and so may use the predecessor's room.

use berth_types::core::id::InstanceId;
use berth_types::ecs::placement::Decision;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::Task;

use super::{InstanceRejection, Placer, Rejections};

impl Placer<'_> {
    /// Places a task like [`Self::decide`], as if `predecessor` had stopped.
    pub(crate) fn decide_after(
        &mut self,
        predecessor: &Task,
        needs: &Requirements,
    ) -> Result<(InstanceId, Decision), Rejections> {
        self.without(predecessor, needs, |placer| placer.decide(needs))
    }

    /// Places a task on the host of `predecessor`, as if that had stopped.
    pub(crate) fn place_after(
        &mut self,
        predecessor: &Task,
        needs: &Requirements,
    ) -> Result<(), InstanceRejection> {
        self.without(predecessor, needs, |placer| placer.place_on(predecessor.instance, needs))
    }

    /// Lends the predecessor's room to one placement. No later one gets what is left of that room, because its task
    /// may start while the predecessor still runs.
    fn without<T, E>(
        &mut self,
        predecessor: &Task,
        needs: &Requirements,
        place: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        self.budget.used.remove_task(&predecessor.needs);
        let host = self.find(predecessor.instance).map(|at| (at, self.candidates[at].placed));
        if let Some((at, _)) = host {
            self.candidates[at].held_mut().subtract(&predecessor.held);
            self.candidates[at].group = self.candidates[at].group.saturating_sub(1);
        }

        self.ranked = None;
        let result = place(self);
        self.ranked = None;

        if let Some((at, placed_before)) = host {
            let candidate = &mut self.candidates[at];
            let is_reused = candidate.placed > placed_before;
            let returned = if is_reused { predecessor.held.minus(needs) } else { predecessor.held.clone() };
            candidate.held_mut().add(&returned);
            candidate.group += 1;
        }
        if result.is_err() {
            self.budget.used.add_task(&predecessor.needs);
        }
        result
    }
}
