//! The recent revisions that changed what clients can watch (docs/design/api.md).
//!
//! Controllers apply entries in different batches, so each entry has a step of its own. Readers keep only a revision, and
//! nothing is queued for them.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use berth_state::state::View;
use berth_state::watch::view;
use berth_types::core::id::Revision;
use berth_types::watch::Events;
use berth_types::watch::limits::{CHANGES_PER_REVISION, WATCH_HISTORY, WATCH_REVISIONS};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

/// Clones share their steps.
#[derive(Clone, Debug, Default)]
pub struct History {
    steps: Arc<RwLock<Steps>>,
    /// Wakes readers. Entries without a step wake nobody.
    grown: watch::Sender<()>,
}

/// One log entry.
#[derive(Debug)]
pub struct Step {
    pub before: View,
    pub after: View,
    /// The events of each kind, which the first reader computes for all.
    pub events: [OnceLock<Events>; 5],
    /// How many revisions the step counts as.
    pub weight: usize,
    applied_at: Instant,
}

/// What follows a revision.
pub enum Next {
    Step(Arc<Step>),
    /// Nothing has changed up to this view.
    Current(View),
    Expired,
}

#[derive(Debug, Default)]
struct Steps {
    /// Every step after this revision is kept.
    floor: Revision,
    kept: VecDeque<Arc<Step>>,
    weight: usize,
    newest: View,
}

// === impl History ===

impl History {
    /// Starts again from a snapshot.
    pub fn reset(&self, newest: View) {
        *self.steps.write() = Steps { floor: newest.revision(), newest, ..Steps::default() };
        self.grown.send_replace(());
    }

    /// Records the state after an entry that made this many changes.
    pub(crate) fn push(&self, after: View, changes: usize) {
        let (mut steps, now) = (self.steps.write(), Instant::now());
        let (before, weight) =
            (std::mem::replace(&mut steps.newest, after.clone()), 1 + changes / CHANGES_PER_REVISION);
        while let Some(oldest) = steps.kept.front().cloned()
            && (steps.weight >= WATCH_REVISIONS || now - oldest.applied_at > WATCH_HISTORY)
        {
            steps.kept.pop_front();
            (steps.floor, steps.weight) = (oldest.after.revision(), steps.weight - oldest.weight);
        }
        if view::may_differ(&before, &after) {
            steps.weight += weight;
            steps.kept.push_back(Arc::new(Step {
                before,
                after,
                events: Default::default(),
                weight,
                applied_at: now,
            }));
            drop(steps);
            self.grown.send_replace(());
        }
    }

    pub fn after(&self, revision: Revision) -> Next {
        let steps = self.steps.read();
        if !(steps.floor..=steps.newest.revision()).contains(&revision) {
            return Next::Expired;
        }
        let next = steps.kept.get(steps.kept.partition_point(|step| step.after.revision() <= revision));
        next.cloned().map_or_else(|| Next::Current(steps.newest.clone()), Next::Step)
    }

    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.grown.subscribe()
    }
}
