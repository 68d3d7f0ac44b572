//! How a target announces a change: to its group, which rebuilds its candidates, and to the session, which reports it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Shared by the targets of one group.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    arn: String,
    version: AtomicU64,
    news: Arc<News>,
}

/// The groups whose targets may differ from the last report.
#[derive(Debug, Default)]
pub(crate) struct News {
    groups: Mutex<BTreeSet<String>>,
    notify: Notify,
}

// === impl Signal ===

impl Signal {
    pub(crate) fn new(arn: &str, news: Arc<News>) -> Self {
        Self { arn: arn.to_owned(), version: AtomicU64::new(0), news }
    }

    /// Counts the calls of [`Self::invalidate`].
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// A target has become eligible for requests, or no longer is.
    pub(crate) fn invalidate(&self) {
        self.version.fetch_add(1, Ordering::Release);
    }

    /// The controller may have to hear of a target.
    pub(crate) fn report(&self) {
        self.news.groups.lock().insert(self.arn.clone());
        self.news.notify.notify_one();
    }
}

// === impl News ===

impl News {
    /// Returns when a group was added since the last call.
    pub(crate) async fn wait(&self) {
        self.notify.notified().await;
    }

    pub(crate) fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.groups.lock())
    }
}
