//! Lets a placer use the room that is kept for its own service, or leave that room alone.

use berth_state::ecs::view::kept_room;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::resource::Requirements;

use super::Placer;

impl Placer<'_> {
    /// Fills promised room first, so that tasks go where `what_if` has said.
    pub(crate) fn preferring_promises(mut self, service: &ServiceKey) -> Self {
        for entry in kept_room::promised_to(self.request.view, service) {
            if let Some(at) = self.find(entry.host) {
                self.candidates[at].promised += 1;
            }
        }
        self
    }

    /// Counts the service's kept room as tasks, for a placement in addition to those.
    pub(crate) fn beyond_kept_room(mut self, service: &ServiceKey, needs: &Requirements) -> Self {
        for kept in kept_room::on(self.request.view, None) {
            if kept.service.key == *service && crate::claims::serves(&kept, needs) {
                self.record_placement(kept.host, &kept.room, true);
            }
        }
        self
    }
}
