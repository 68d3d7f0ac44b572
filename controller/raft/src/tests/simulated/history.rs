//! Records the results that the simulated clients received, and checks these invariants:
//!
//! * An acknowledged write is visible in every read that begins afterwards, and eventually on every controller.
//! * An acknowledged write was validated on a view that had every write acknowledged before it.
//! * A write that was reported as not proposed never appears on any controller.
//! * A term has one leader.
//! * States with the same revision are identical.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use berth_state::state::View;
use berth_types::core::id::Revision;
use parking_lot::Mutex;

/// Controllers' states are compared only at revisions that are a multiple of this number. That is enough, because
/// states that have diverged stay diverged, and encoding a state is slow.
const COMPARED_EVERY: Revision = 8;

/// The record of the writes and observations of a simulation. Clones are cheap and share the record.
#[derive(Clone, Default)]
pub(super) struct History(Arc<Mutex<Entries>>);

#[derive(Default)]
pub(super) struct Entries {
    proposed: u64,
    /// The name and revision of each acknowledged write, in order of acknowledgement.
    acknowledged: Vec<(String, Revision)>,
    not_proposed: BTreeSet<String>,
    leaders: BTreeMap<u64, usize>,
    shown: Option<Revision>,
    /// For each revision, the digest of the state and the first controller seen with it.
    states: BTreeMap<Revision, (u64, usize)>,
    /// The number of times that a state was compared with another controller's.
    compared: usize,
    newest: BTreeMap<usize, View>,
    read_durations: Vec<Duration>,
    violations: Vec<String>,
}

// === impl History ===

impl History {
    /// Returns a unique name for a controller's next write.
    pub(super) fn next_write_name(&self, controller: usize) -> String {
        let mut entries = self.0.lock();
        entries.proposed += 1;
        format!("{controller}-{}", entries.proposed)
    }

    pub(super) fn was_acknowledged(&self, name: String, revision: Revision) {
        self.0.lock().acknowledged.push((name, revision));
    }

    pub(super) fn was_not_proposed(&self, name: String) {
        self.0.lock().not_proposed.insert(name);
    }

    pub(super) fn newest_acknowledged(&self) -> Option<String> {
        self.0.lock().acknowledged.last().map(|(name, _)| name.clone())
    }

    /// Returns the number of writes acknowledged so far.
    pub(super) fn acknowledged(&self) -> usize {
        self.0.lock().acknowledged.len()
    }

    /// Returns how long each successful read took since the last call.
    pub(super) fn take_read_durations(&self) -> Vec<Duration> {
        std::mem::take(&mut self.0.lock().read_durations)
    }

    pub(super) fn read(&self, controller: usize, name: &str, is_there: bool, duration: Duration) {
        self.0.lock().read_durations.push(duration);
        if !is_there {
            let violation =
                format!("controller {controller} read a state without {name}, acknowledged before");
            self.0.lock().violations.push(violation);
        }
    }

    pub(super) fn validated_without(&self, controller: usize, name: &str) {
        let violation =
            format!("controller {controller} validated a write without {name}, acknowledged before");
        self.0.lock().violations.push(violation);
    }

    /// Records that a controller has made the state at `revision` visible to readers.
    pub(super) fn record_published(&self, revision: Revision) {
        let mut entries = self.0.lock();
        entries.shown = entries.shown.max(Some(revision));
    }

    pub(super) fn newest_shown(&self) -> Option<Revision> {
        self.0.lock().shown
    }

    pub(super) fn newest_leader(&self) -> Option<usize> {
        self.0.lock().leaders.values().next_back().copied()
    }

    pub(super) fn record_leader(&self, term: u64, id: usize) {
        let mut entries = self.0.lock();
        let leader = *entries.leaders.entry(term).or_insert(id);
        if leader != id {
            entries.violations.push(format!("term {term} has the leaders {leader} and {id}"));
        }
    }

    pub(super) fn record_view(&self, controller: usize, view: &View) {
        let mut entries = self.0.lock();
        if view.revision().is_multiple_of(COMPARED_EVERY) {
            entries.compare(controller, view);
        }
        entries.newest.insert(controller, view.clone());
    }

    /// # Panics
    /// If an invariant was violated.
    pub(super) fn check(&self) {
        let entries = self.0.lock();
        assert!(entries.violations.is_empty(), "{:#?}", entries.violations);
    }

    /// # Panics
    /// If a controller lacks an acknowledged write, or has a write that was reported as not proposed.
    pub(super) fn check_everything_arrived(&self, controllers: usize) {
        let entries = self.0.lock();
        assert_eq!(entries.newest.len(), controllers);
        assert!(entries.compared > 10, "states were hardly compared: {}", entries.compared);
        // Skip the last 5% of the writes, which may be newer than the last state recorded for a controller.
        let settled = entries.acknowledged.len() - entries.acknowledged.len() / 20;
        for (controller, view) in &entries.newest {
            for (name, revision) in &entries.acknowledged[..settled] {
                assert!(
                    view.access_key(name).is_some(),
                    "controller {controller} lost {name} of revision {revision}"
                );
            }
            for name in &entries.not_proposed {
                assert!(
                    view.access_key(name).is_none(),
                    "{name} was not proposed, and controller {controller} has it"
                );
            }
        }
    }
}

// === impl Entries ===

impl Entries {
    fn compare(&mut self, controller: usize, view: &View) {
        let mut hasher = DefaultHasher::new();
        view.encode_snapshot().hash(&mut hasher);
        let (revision, digest) = (view.revision(), hasher.finish());
        let (known, first) = *self.states.entry(revision).or_insert((digest, controller));
        if known != digest {
            self.violations.push(format!("controller {controller} has another state at revision {revision}"));
        }
        self.compared += usize::from(first != controller);
    }
}
