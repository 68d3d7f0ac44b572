//! Counts the requests in flight on a client connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::transport::timeout::IdleTimeout;

/// A guard that counts a request as in flight until its response has been sent or the client has cancelled it.
#[derive(Debug)]
pub(crate) struct ActiveRequest(Arc<AtomicUsize>, IdleTimeout);

// === impl ActiveRequest ===

impl ActiveRequest {
    pub(super) fn begin(requests: &Arc<AtomicUsize>, idle_timeout: &IdleTimeout) -> Self {
        requests.fetch_add(1, Ordering::Relaxed);
        idle_timeout.record_activity();
        Self(Arc::clone(requests), idle_timeout.clone())
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
        self.1.record_activity();
    }
}
