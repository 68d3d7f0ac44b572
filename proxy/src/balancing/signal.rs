//! How a target announces a change: to its group, which rebuilds its candidates, and to the session, which reports it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Shared by the targets of one group.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    version: AtomicU64,
    news: Arc<Notify>,
}

// === impl Signal ===

impl Signal {
    pub(crate) fn new(news: Arc<Notify>) -> Self {
        Self { version: AtomicU64::new(0), news }
    }

    /// Counts the calls of [`Self::invalidate`].
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// A target has become eligible for requests, or no longer is.
    pub(crate) fn invalidate(&self) {
        self.version.fetch_add(1, Ordering::Release);
    }

    /// The controller has to hear of a target.
    pub(crate) fn report(&self) {
        self.news.notify_one();
    }
}
