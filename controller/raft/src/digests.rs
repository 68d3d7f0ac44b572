//! Detects diverged replicas by comparing digests of their states.
//!
//! Digests are taken at checkpoints. Time is divided into fixed periods, and a checkpoint is the state after an entry
//! that moves the state's newest timestamp into another period. That depends only on the log, so all controllers choose
//! the same revisions without coordination. Nothing is repaired, because it is unknown which state is correct.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use berth_process::compute;
use berth_proto::peer::v1::{GreetResponse, StateDigest};
use berth_state::level;
use berth_state::state::View;
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::error;

use crate::ControllerId;

/// The interval between two checkpoints. It is long because a digest reads the whole state.
const PERIOD_MS: i64 = 600_000;

/// The number of recent state digests retained, so that a lagging controller's state can still be compared with this
/// one's.
const RETAINED: usize = 4;

/// This controller's recent state digests, and how they compare with those of the others. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct Digests(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The newest checkpoint of the replicated state that is waiting to be hashed. It replaces any older one that is
    /// still waiting, for example during a log replay.
    waiting: Mutex<Option<View>>,
    arrived: Notify,
    own: Mutex<VecDeque<StateDigest>>,
    differs: Mutex<BTreeMap<ControllerId, bool>>,
}

/// Returns whether a state digest is due after an entry that moved the state's newest timestamp from `before` to
/// `after`.
pub(super) fn is_checkpoint(before: Timestamp, after: Timestamp) -> bool {
    before.unix_ms() / PERIOD_MS != after.unix_ms() / PERIOD_MS
}

/// Returns the Berth version that digests are tagged with, because another version may serialise the same state
/// differently.
pub(super) fn version() -> String {
    format!("{}/{}", env!("CARGO_PKG_VERSION"), level::SUPPORTED)
}

// === impl Digests ===

impl Digests {
    /// Queues a checkpoint for digest computation, without blocking.
    pub(super) fn offer(&self, checkpoint: View) {
        *self.0.waiting.lock() = Some(checkpoint);
        self.0.arrived.notify_one();
    }

    /// Computes the digests of queued checkpoints. Runs until it is dropped.
    pub(super) async fn run(self) {
        loop {
            self.0.arrived.notified().await;
            let Some(view) = self.0.waiting.lock().take() else { continue };
            let digest =
                move || StateDigest { revision: view.revision(), digest: format!("{:032x}", view.digest()) };
            self.retain(compute::run_now(digest).await);
        }
    }

    /// Returns this controller's most recent digests, oldest first.
    pub(super) fn own(&self) -> Vec<StateDigest> {
        self.0.own.lock().iter().cloned().collect()
    }

    /// Returns, for each controller, whether its state differed from ours at the last comparison.
    pub(super) fn differences(&self) -> BTreeMap<ControllerId, bool> {
        self.0.differs.lock().clone()
    }

    /// Compares this controller's digests with those in another controller's response, at the newest revision that both
    /// have.
    pub(super) fn compare(&self, other: &GreetResponse) {
        let (id, own) = (ControllerId::from(other.controller_id), self.own());
        let common = own.iter().rev().filter(|_| other.version == version()).find_map(|own| {
            Some((own, other.digests.iter().find(|theirs| theirs.revision == own.revision)?))
        });
        let mut differs = self.0.differs.lock();
        let Some((own, theirs)) = common else {
            differs.remove(&id);
            return;
        };
        let before = differs.insert(id, own != theirs);
        if own != theirs && before != Some(true) {
            error!(
                controller_id = %id, revision = own.revision, own = own.digest, theirs = theirs.digest,
                "another controller's state differs from this one's"
            );
        }
    }

    /// Drops the comparison results of controllers that are not in `members`.
    pub(super) fn retain_members(&self, members: &[ControllerId]) {
        self.0.differs.lock().retain(|id, _| members.contains(id));
    }

    fn retain(&self, digest: StateDigest) {
        let mut own = self.0.own.lock();
        if own.len() == RETAINED {
            own.pop_front();
        }
        own.push_back(digest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_digests_of_one_version_at_one_revision_are_compared() {
        let digest = |(revision, digest): (u64, &str)| StateDigest { revision, digest: digest.to_owned() };
        let digests = Digests::default();
        [(10, "a"), (20, "b")].into_iter().for_each(|one| digests.retain(digest(one)));
        let differs = |version: &str, theirs: &[(u64, &str)]| {
            let (version, theirs) = (version.to_owned(), theirs.iter().copied().map(digest).collect());
            digests.compare(&GreetResponse {
                controller_id: 2,
                version,
                digests: theirs,
                ..Default::default()
            });
            digests.differences().get(&ControllerId::from(2)).copied()
        };
        assert_eq!(differs(&version(), &[(10, "a"), (30, "x")]), Some(false));
        assert_eq!(differs(&version(), &[(10, "a"), (20, "x")]), Some(true));
        assert_eq!(differs(&version(), &[(15, "x")]), None);
        assert_eq!(differs("0.0.0/1", &[(20, "x")]), None);
    }
}
