//! Prepares a restored or recovered state for use as the start of a new Raft log.

use std::sync::Arc;

use berth_types::core::id::{InstanceId, Revision};
use berth_types::core::time::Timestamp;

use super::{Installation, State};

// === impl State ===

impl State {
    /// Returns when the installation was last restored from a backup or recovered from one controller.
    pub fn restored_at(&self) -> Option<Timestamp> {
        self.restored_at
    }
}

// === impl Installation ===

impl Installation {
    /// Advances a restored state to `revision`, which must be later than any revision that a client or agent may have
    /// seen. Also sets every manifest generation to `revision`, because an agent ignores manifests older than its
    /// current manifest.
    pub fn resume_at(&mut self, revision: Revision, now: Timestamp) {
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
