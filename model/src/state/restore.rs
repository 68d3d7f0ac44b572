//! The same state at the beginning of another log: what is left of a cluster goes on with it.

use std::sync::Arc;

use super::{Installation, State};
use crate::core::id::{InstanceId, Revision};
use crate::core::time::Timestamp;

// === impl State ===

impl State {
    /// When the cluster was last restored from a backup or recovered from one controller.
    pub fn restored_at(&self) -> Option<Timestamp> {
        self.restored_at
    }
}

// === impl Installation ===

impl Installation {
    /// Goes on at a revision that is later than any which somebody may have seen. Agents take no manifest that is older
    /// than theirs, so all of them are as new as the state.
    pub fn go_on_at(&mut self, revision: Revision, now: Timestamp) {
        self.change_regions(|region| {
            region.restored_at = Some(now);
            region.revision = revision;
            let instances: Vec<InstanceId> = region.instances.keys().copied().collect();
            for id in instances {
                if let Some(instance) = region.instances.get_mut(&id) {
                    Arc::make_mut(instance).manifest_generation = revision;
                }
            }
        });
    }
}
