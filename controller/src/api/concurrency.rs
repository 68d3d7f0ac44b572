//! Limits the number of concurrent calls and of open streams.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_types::watch::limits::OPEN_WATCHES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use super::chain::Next;
use super::edge::IsThrottled;
use super::error;
use crate::limits::{CONCURRENT_CALLS, OPEN_STREAMS};

/// The concurrency limits for calls and streams. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct ConcurrencyLimits {
    calls: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    watches: Arc<Semaphore>,
}

// === impl ConcurrencyLimits ===

impl ConcurrencyLimits {
    /// Uses the default limits from [`crate::limits`].
    pub(crate) fn new() -> Self {
        Self::bounded(CONCURRENT_CALLS, OPEN_STREAMS)
    }

    /// Uses the given limits on concurrent calls and open streams.
    pub(crate) fn bounded(calls: usize, streams: usize) -> Self {
        Self {
            calls: Arc::new(Semaphore::new(calls)),
            streams: Arc::new(Semaphore::new(streams)),
            watches: Arc::new(Semaphore::new(OPEN_WATCHES)),
        }
    }

    /// Like [`Self::open_stream`]. Watches are cheaper, and must not keep an operator from opening a shell.
    pub(crate) fn open_watch(&self) -> Result<OwnedSemaphorePermit, Status> {
        Arc::clone(&self.watches).try_acquire_owned().map_err(|_| error::throttled())
    }

    /// Acquires a permit for one open stream, or fails with a throttling error. Dropping the permit releases it.
    pub(crate) fn open_stream(&self) -> Result<OwnedSemaphorePermit, Status> {
        Arc::clone(&self.streams).try_acquire_owned().map_err(|_| error::throttled())
    }
}

/// Middleware that limits concurrent client calls. A call counts until its response begins. Agents and controllers are
/// exempt, because their number is limited.
pub(crate) async fn limit_calls(
    State((load, is_throttled)): State<(ConcurrencyLimits, IsThrottled)>,
    request: Request,
    next: Next,
) -> Response {
    if !is_throttled(request.uri().path()) {
        return next.run(request).await;
    }
    match load.calls.try_acquire() {
        Ok(_running) => next.run(request).await,
        Err(_) => error::throttled().into_http(),
    }
}
