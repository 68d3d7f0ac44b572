//! The same state at the beginning of another log: what is left of a cluster goes on with it.

use std::sync::Arc;

use super::State;
use crate::core::id::{InstanceId, Revision};
use crate::core::time::Timestamp;

// === impl State ===

impl State {
    /// When the cluster was last restored from a backup or recovered from one controller.
    pub fn restored_at(&self) -> Option<Timestamp> {
        self.restored_at
    }

    /// Goes on at a revision that is later than any which somebody may have seen. Agents take no manifest that is older
    /// than theirs, so all of them are as new as the state.
    pub fn go_on_at(&mut self, revision: Revision, now: Timestamp) {
        self.restored_at = Some(now);
        self.revision = revision;
        let instances: Vec<InstanceId> = self.instances.keys().copied().collect();
        for id in instances {
            if let Some(instance) = self.instances.get_mut(&id) {
                Arc::make_mut(instance).manifest_generation = revision;
            }
        }
        let regions: Vec<_> = self.regions.keys().cloned().collect();
        for region in regions {
            if let Some(state) = self.regions.get_mut(&region) {
                Arc::make_mut(state).go_on_at(revision, now);
            }
        }
    }
}
