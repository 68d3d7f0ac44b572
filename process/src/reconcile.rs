//! The reconcile driver: calls a function for a key whenever it may be time to act on that key.
//!
//! A [`Row`] is a name, a way to list all keys, and `act`: an asynchronous function from a key to an [`Outcome`]. One call of
//! `act` is a *round*. The driver knows nothing of what the keys stand for. It guarantees:
//!
//! * **A wake-up carries only a key.** `act` finds out what there is to do, so the first round after a start is like any other.
//! * **Wake-ups are merged.** However often a key is woken before its round, it gets one round, at the earliest of the times.
//! * **A key has one round at a time.** If it is woken meanwhile, it gets another one afterwards.
//! * **Work is bounded.** At most `concurrency` rounds run, and the queue has at most one entry for each key.
//! * **No key is forgotten.** All keys are woken at the start and once in every resync period.
//! * **A failure affects one key.** After an error the key is retried with backoff. After a panic, or a round that makes no
//!   [`progress`] within the row's timeout, it is also *quarantined*: logged as an error and reported. Either way it ignores
//!   wake-ups until its retry, and other keys continue.
//!
//! A key is woken by [`Handle::poke`], by the `next_wake` of its last round, and by the resync. A round that was not
//! quiescent and names no time is followed by another at once. After `restless_after` such rounds the key is *restless*:
//! there is one warning, and those rounds are spaced by [`RESTLESS_PAUSE`], so a command that is always rejected costs little.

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

/// What a key must be: ordered so that rounds are, and printable for people.
pub trait Key: Ord + Clone + fmt::Display + Send + Sync + 'static {}

impl<K: Ord + Clone + fmt::Display + Send + Sync + 'static> Key for K {}

/// How far apart the rounds of a restless key are that nothing but itself asks for.
pub const RESTLESS_PAUSE: Duration = Duration::from_secs(1);

/// Rounds in flight at a time, unless the row says otherwise.
pub const CONCURRENCY: usize = 16;

/// With 200 commands a round, 40,000 commands for one key: more than any one step of a large service takes.
const RESTLESS_AFTER: u32 = 200;

/// How long a round may go without [`progress`], unless the row sets its own timeout.
pub const TIMEOUT: Duration = Duration::from_secs(300);

/// The first and the longest delay after an error, unless the row sets its own. The longest is also how long an operator
/// waits after removing the cause.
pub const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// Longer delays count as this. A delay may come from the network, and adding any number to an `Instant` can overflow.
pub const LONGEST_DELAY: Duration = Duration::from_secs(7 * 24 * 3_600);

/// What one round of a key came to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Outcome {
    /// When to look again if nothing else wakes the key before.
    pub next_wake: Option<Duration>,
    /// Whether everything was as it should be. When not, and without a `next_wake`, the key is looked at again at
    /// once.
    pub quiescent: bool,
    /// How many commands were given.
    pub commands: usize,
    /// What was done and why, or why nothing was; for people.
    pub reason: String,
    /// Whether the round failed. `reason` is then the error.
    pub has_failed: bool,
    /// How long the key ignores wake-ups. It gets a round at the end of this time.
    pub not_before: Option<Duration>,
}

/// One reconciler: how its keys are listed, and what is done for one.
#[must_use = "it does nothing until it is started"]
pub struct Row<K> {
    name: &'static str,
    resync: Duration,
    concurrency: usize,
    restless_after: u32,
    timeout: Duration,
    backoff: (Duration, Duration),
    listing_pause: Duration,
    keys: Box<dyn Fn() -> Vec<K> + Send + Sync>,
    act: Box<dyn Fn(K) -> BoxFuture<'static, Outcome> + Send + Sync>,
}

/// Wakes the keys of a running reconciler and tells what it does. Cheap to clone.
pub struct Handle<K> {
    name: &'static str,
    shared: Arc<Shared<K>>,
    status: watch::Receiver<Status>,
}

// === impl Outcome ===

impl Outcome {
    /// Everything is as it should be.
    pub fn quiescent(reason: impl Into<String>) -> Self {
        Self::done(0, reason)
    }

    /// Commands were given, and nothing is left to do.
    pub fn done(commands: usize, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { next_wake: None, quiescent: true, commands, reason, has_failed: false, not_before: None }
    }

    /// The round failed. The key is retried with the row's backoff, or after the delay of [`Self::wake_in`].
    pub fn failed(error: impl fmt::Display) -> Self {
        Self { has_failed: true, ..Self::acted(0, error.to_string()) }
    }

    /// Commands were given; the next round sees what came of them.
    pub fn acted(commands: usize, reason: impl Into<String>) -> Self {
        Self { quiescent: false, ..Self::done(commands, reason) }
    }

    /// Looks again after `delay` at the latest.
    pub fn wake_in(self, delay: Duration) -> Self {
        Self { next_wake: Some(delay), ..self }
    }

    /// Looks again after `delay`, and not sooner even if the key is woken.
    pub fn not_before(self, delay: Duration) -> Self {
        Self { not_before: Some(delay), ..self }
    }
}

// === impl Row ===

impl<K: Key> Row<K> {
    /// A reconciler of the keys that `keys` lists. Every `resync`, above zero, all of them are looked at.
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
            restless_after: RESTLESS_AFTER,
            timeout: TIMEOUT,
            backoff: BACKOFF,
            listing_pause: Duration::ZERO,
            keys: Box::new(keys),
            act: Box::new(move |key| act(key).boxed()),
        }
    }

    /// How many keys may have a round in flight, at least one.
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency: concurrency.max(1), ..self }
    }

    /// After how many rounds in a row that were not quiescent a key is restless, at least one.
    pub fn restless_after(self, rounds: u32) -> Self {
        Self { restless_after: rounds.max(1), ..self }
    }

    /// How long a round may go without [`progress`]. It is then cancelled, and its key is quarantined.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(LONGEST_DELAY), ..self }
    }

    /// The delay after a key's first error, which doubles with each further one up to `longest`.
    pub fn backoff(self, first: Duration, longest: Duration) -> Self {
        Self { backoff: (first, longest), ..self }
    }

    /// The shortest time between two listings for [`Handle::poke_all`], so that frequent calls cost little.
    pub fn listing_pause(self, pause: Duration) -> Self {
        Self { listing_pause: pause, ..self }
    }

    /// Starts it in the scope of `shutdown`. When that is cancelled, rounds in flight are dropped where they wait.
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

impl<K> fmt::Debug for Row<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Row").field("name", &self.name).field("resync", &self.resync).finish_non_exhaustive()
    }
}

// === impl Handle ===

impl<K: Key> Handle<K> {
    /// The name of the row.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Looks at `key` as soon as possible. Never waits.
    pub fn poke(&self, key: K) {
        self.shared.wake(key, Instant::now());
    }

    /// Looks at `key` after `delay` at the latest.
    pub fn poke_in(&self, key: K, delay: Duration) {
        self.shared.wake(key, Instant::now() + delay.min(LONGEST_DELAY));
    }

    /// Lists the keys anew and looks at all of them.
    pub fn poke_all(&self) {
        self.shared.wake_all();
    }

    /// What the reconciler did last, and what it has before it.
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
