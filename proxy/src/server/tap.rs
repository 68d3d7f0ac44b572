//! Counts the HTTP responses in a relayed TCP connection for its target, so that the controllers can judge the target's
//! version (docs/design/deployments.md).

use crate::balancing::target::Target;
use crate::http::status::StatusWatcher;
use crate::transport::splice::Observer;

/// The observer of one connection. The default counts nothing.
#[derive(Debug, Default)]
pub(crate) struct Tap<'a> {
    target: Option<&'a Target>,
    watcher: StatusWatcher,
    /// Whether the next response answers a request that was held, and so does not count.
    is_held: bool,
}

// === impl Tap ===

impl<'a> Tap<'a> {
    /// Returns a tap that counts responses if the target's group `verifies_targets`.
    pub(crate) fn new(target: &'a Target, is_held: bool) -> Self {
        if !target.counts_responses() {
            return Self::default();
        }
        Self { target: Some(target), watcher: StatusWatcher::start(), is_held }
    }
}

impl Observer for Tap<'_> {
    fn wants_reply(&self) -> bool {
        self.watcher.is_reply_due()
    }

    fn record_request(&mut self) {
        self.watcher.record_request();
    }

    fn record_reply(&mut self, bytes: &[u8]) {
        if let Some((target, status)) = self.target.zip(self.watcher.record_reply(bytes))
            && !std::mem::take(&mut self.is_held)
        {
            target.count_response(Some(status));
        }
    }
}
