//! The reconcile driver: calls a function for a key whenever that key may need work.
//!
//! A [`ReconcilerSpec`] defines a reconciler: a name, a function that lists all keys, and `act`, an asynchronous function from a
//! key to an [`Outcome`]. One call of `act` is a *round*. Keys are opaque to the driver. It guarantees:
//!
//! * **A wake-up carries only a key.** `act` works out what to do, so the first round after a start is like any other.
//! * **Wake-ups are merged.** However often a key is woken before its round, it gets one round, at the earliest
//!   requested time.
//! * **A key has one round at a time.** If it is woken during a round, it gets another round afterwards.
//! * **Work is bounded.** At most `concurrency` rounds run, and the queue has at most one entry for each key.
//! * **No key is forgotten.** All keys are woken at the start and once in every resync period.
//! * **A failure affects one key.** After an error the key is retried with backoff. After a panic, or a round that
//!   makes no [`progress`] within the reconciler's timeout, it is also *quarantined*: logged as an error and reported.
//!   Either way it ignores wake-ups until its retry, and other keys continue.
//!
//! A key is woken by [`Handle::wake`], by the `next_wake` of its last round, and by the resync. A round that is not
//! quiescent and sets no `next_wake` is followed by another immediately. After `unconverged_after` such rounds the key is
//! *restless* (not converging): the driver logs one warning and spaces those rounds by [`UNCONVERGED_DELAY`], so a command
//! that is always rejected costs little.

mod driver;
mod failures;
mod queue;
mod round;
mod status;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::shutdown::{OnError, Shutdown};
use driver::{Driver, Shared};
pub use round::{progress, without_timeout};
pub use status::{Failure, Round, Status};

/// Identifies the resource that a reconciler works on, such as one service or one stack. It is `Ord` so that resources
/// are reconciled in a defined order, and `Display` for logs and status reports.
pub trait Key: Ord + Clone + fmt::Display + Send + Sync + 'static {}

impl<K: Ord + Clone + fmt::Display + Send + Sync + 'static> Key for K {}

/// The delay between reconcile runs for a resource that is not converging, unless something else wakes the resource.
pub const UNCONVERGED_DELAY: Duration = Duration::from_secs(1);

/// The default limit on a reconciler's concurrent runs.
pub const CONCURRENCY: usize = 16;

/// The default number of consecutive reconcile runs that may leave work unfinished before the resource is rate-limited.
/// At 200 commands per run this allows 40,000 commands for one resource, more than any single step of a large service
/// needs.
const UNCONVERGED_AFTER: u32 = 200;

/// The default limit on how long a reconcile run may take without calling [`progress`].
pub const TIMEOUT: Duration = Duration::from_secs(300);

/// The default initial and maximum retry delays after an error. The maximum is also the longest that an operator waits
/// for a retry after fixing the cause.
pub const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// The cap on all wake-up delays. A delay may come from the network, and adding an arbitrary duration to an `Instant`
/// can overflow.
pub const MAX_DELAY: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The result of one reconcile run for one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Outcome {
    /// The delay until the resource's next reconcile run, unless something wakes the resource earlier.
    pub next_wake: Option<Duration>,
    /// Whether the resource needs no further work. If false and `next_wake` is `None`, the next reconcile run starts
    /// immediately.
    pub quiescent: bool,
    /// The number of commands that the reconcile run issued.
    pub commands: usize,
    /// A human-readable explanation of what the reconcile run did, or why it did nothing.
    pub reason: String,
    /// Whether the reconcile run failed. `reason` is then the error.
    pub has_failed: bool,
    /// How long wake-ups for the resource are ignored. Its next reconcile run starts when this time has passed.
    pub not_before: Option<Duration>,
}

/// The definition of a reconciler: how to list the keys of its resources, and how to reconcile one resource.
#[must_use = "it does nothing until it is started"]
pub struct ReconcilerSpec<K> {
    name: &'static str,
    resync: Duration,
    concurrency: usize,
    unconverged_after: u32,
    timeout: Duration,
    backoff: (Duration, Duration),
    listing_interval: Duration,
    keys: Box<dyn Fn() -> Vec<K> + Send + Sync>,
    reconcile: Box<dyn Fn(K) -> BoxFuture<'static, Outcome> + Send + Sync>,
}

/// A handle to a running reconciler, for requesting reconcile runs and reading its status. Cheap to clone.
pub struct Handle<K> {
    name: &'static str,
    shared: Arc<Shared<K>>,
    status: watch::Receiver<Status>,
}

// === impl Outcome ===

impl Outcome {
    /// Returns the outcome of a reconcile run that found nothing to do.
    pub fn quiescent(reason: impl Into<String>) -> Self {
        Self::done(0, reason)
    }

    /// Returns the outcome of a reconcile run that issued commands and left nothing to do.
    pub fn done(commands: usize, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { next_wake: None, quiescent: true, commands, reason, has_failed: false, not_before: None }
    }

    /// Returns the outcome of a failed reconcile run. The resource is retried with the reconciler's backoff, or after
    /// the delay set by [`Self::wake_in`].
    pub fn failed(error: impl fmt::Display) -> Self {
        Self { has_failed: true, ..Self::acted(0, error.to_string()) }
    }

    /// Returns the outcome of a reconcile run that issued commands and needs another run to check their effect.
    pub fn acted(commands: usize, reason: impl Into<String>) -> Self {
        Self { quiescent: false, ..Self::done(commands, reason) }
    }

    /// Schedules the resource's next reconcile run for no later than `delay` from now.
    pub fn wake_in(self, delay: Duration) -> Self {
        Self { next_wake: Some(delay), ..self }
    }

    /// Schedules the resource's next reconcile run after `delay`, and ignores wake-ups until then.
    pub fn not_before(self, delay: Duration) -> Self {
        Self { not_before: Some(delay), ..self }
    }
}

// === impl ReconcilerSpec ===

impl<K: Key> ReconcilerSpec<K> {
    /// Creates a reconciler that calls `act` for each resource that `keys` lists. All resources are reconciled every
    /// `resync`, which should be greater than zero.
    pub fn new<A, F>(
        name: &'static str,
        resync: Duration,
        keys: impl Fn() -> Vec<K> + Send + Sync + 'static,
        act: A,
    ) -> Self
    where
        A: Fn(K) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self {
            name,
            resync,
            concurrency: CONCURRENCY,
            unconverged_after: UNCONVERGED_AFTER,
            timeout: TIMEOUT,
            backoff: BACKOFF,
            listing_interval: Duration::ZERO,
            keys: Box::new(keys),
            reconcile: Box::new(move |key| act(key).boxed()),
        }
    }

    /// Sets the maximum number of concurrent reconcile runs (at least 1).
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency: concurrency.max(1), ..self }
    }

    /// Sets how many consecutive reconcile runs (at least 1) may leave work unfinished before the resource is
    /// rate-limited.
    pub fn unconverged_after(self, rounds: u32) -> Self {
        Self { unconverged_after: rounds.max(1), ..self }
    }

    /// Sets how long a reconcile run may take without calling [`progress`]. A run that exceeds this is cancelled. Its
    /// resource is then quarantined: reported as an error and retried with backoff.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(MAX_DELAY), ..self }
    }

    /// Sets the retry delay after the first error in reconciling a resource. The delay doubles with each further error,
    /// up to `longest`.
    pub fn backoff(self, first: Duration, longest: Duration) -> Self {
        Self { backoff: (first, longest), ..self }
    }

    /// Sets the minimum interval at which [`Handle::wake_all`] lists the resources again, so that frequent calls are
    /// cheap.
    pub fn listing_interval(self, pause: Duration) -> Self {
        Self { listing_interval: pause, ..self }
    }

    /// Starts the reconciler as a task of `shutdown`. On shutdown, reconcile runs in progress are cancelled at their
    /// current await point.
    pub fn start(self, shutdown: &Shutdown) -> Handle<K> {
        let (name, shared) = (self.name, Arc::new(Shared::default()));
        let (driver, status) = Driver::new(self, Arc::clone(&shared));
        let token = shutdown.token().clone();
        shutdown.spawn(name, OnError::Shutdown, async move {
            driver.run(token).await;
            Ok::<(), std::convert::Infallible>(())
        });
        Handle { name, shared, status }
    }
}

impl<K> fmt::Debug for ReconcilerSpec<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Row").field("name", &self.name).field("resync", &self.resync).finish_non_exhaustive()
    }
}

// === impl Handle ===

impl<K: Key> Handle<K> {
    /// Returns the reconciler's name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Schedules a reconcile run for the resource `key` as soon as possible. Never blocks.
    pub fn wake(&self, key: K) {
        self.shared.wake(key, Instant::now());
    }

    /// Schedules a reconcile run for the resource `key`, no later than `delay` from now.
    pub fn wake_in(&self, key: K, delay: Duration) {
        self.shared.wake(key, Instant::now() + delay.min(MAX_DELAY));
    }

    /// Lists the resources again and schedules a reconcile run for each.
    pub fn wake_all(&self) {
        self.shared.wake_all();
    }

    /// Returns the reconciler's recent activity and pending work.
    pub fn status(&self) -> Status {
        let mut status = self.status.borrow().clone();
        (status.queue_length, status.in_flight) = self.shared.lengths();
        status
    }
}

impl<K> Clone for Handle<K> {
    fn clone(&self) -> Self {
        Self { name: self.name, shared: Arc::clone(&self.shared), status: self.status.clone() }
    }
}

impl<K> fmt::Debug for Handle<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("name", &self.name).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
