//! Notifications that a target has changed. They go to the target's group, which rebuilds its lists of eligible
//! targets, and to the controller session, which reports the change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The change notifier that the targets of one group share.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    arn: String,
    version: AtomicU64,
    changed_groups: Arc<ChangedGroups>,
}

/// The set of groups whose targets may have changed since the last report to the controller.
#[derive(Debug, Default)]
pub(crate) struct ChangedGroups {
    groups: Mutex<BTreeSet<String>>,
    notify: Notify,
}

// === impl Signal ===

impl Signal {
    pub(crate) fn new(arn: &str, changed_groups: Arc<ChangedGroups>) -> Self {
        Self { arn: arn.to_owned(), version: AtomicU64::new(0), changed_groups }
    }

    /// Returns how many times [`Self::invalidate`] has been called.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Marks the group's lists of eligible targets as stale, because a target became eligible or ineligible for
    /// requests.
    pub(crate) fn invalidate(&self) {
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Marks the group as changed, so that the next report to the controller includes its changed targets.
    pub(crate) fn report(&self) {
        self.changed_groups.groups.lock().insert(self.arn.clone());
        self.changed_groups.notify.notify_one();
    }
}

// === impl ChangedGroups ===

impl ChangedGroups {
    /// Waits until a group has been marked as changed since the last call.
    pub(crate) async fn wait(&self) {
        self.notify.notified().await;
    }

    pub(crate) fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.groups.lock())
    }
}
