//! The reconcile loop: starts the reconcile runs that are due, and waits for the next event.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, debug, error, info, info_span, warn};

use super::failures::{Failures, shorten};
use super::queue::Queue;
use super::status::{RESTLESS_LISTED, Rest, Restless};
use super::{BACKOFF, Failure, Key, LONGEST_DELAY, Outcome, RESTLESS_PAUSE, Round, Row, Status, round};
use crate::shutdown::panic_text;

/// The state shared by the reconcile driver and its handles. The queue is a set of resource keys, so wake-ups need no
/// channel that could fill up.
#[derive(Debug)]
pub(super) struct Shared<K> {
    queue: Mutex<Queue<K>>,
    all: AtomicBool,
    woken: Notify,
}

/// The event loop that owns and drives all runs of one reconciler.
pub(super) struct Driver<K: Key> {
    row: Row<K>,
    shared: Arc<Shared<K>>,
    in_flight: FuturesUnordered<BoxFuture<'static, Ended<K>>>,
    restless: Restless<K>,
    quarantined: Failures<K>,
    failing: Failures<K>,
    /// The resources whose wake-ups are being ignored, and until when. Each of them is also in the queue.
    held: BTreeMap<K, Instant>,
    /// The earliest time at which a `wake_all` may list the resources again.
    next_listing: Instant,
    /// Whether the last attempt to list the reconciler's resources panicked.
    cannot_list: bool,
    status: watch::Sender<Status>,
}

struct Ended<K> {
    key: K,
    /// The outcome of a reconcile run, or a description of its panic or hang.
    outcome: Result<Outcome, String>,
    duration: Duration,
}

// === impl Shared ===

impl<K: Key> Shared<K> {
    pub(super) fn wake(&self, key: K, at: Instant) {
        self.queue.lock().wake(key, at);
        self.woken.notify_one();
    }

    pub(super) fn wake_all(&self) {
        if !self.all.swap(true, Ordering::SeqCst) {
            self.woken.notify_one();
        }
    }

    /// Returns the number of queued resources and the number of resources being reconciled.
    pub(super) fn lengths(&self) -> (usize, usize) {
        let queue = self.queue.lock();
        (queue.waiting(), queue.in_flight())
    }
}

impl<K> Default for Shared<K> {
    fn default() -> Self {
        Self { queue: Mutex::default(), all: AtomicBool::new(false), woken: Notify::new() }
    }
}

// === impl Driver ===

impl<K: Key> Driver<K> {
    pub(super) fn new(row: Row<K>, shared: Arc<Shared<K>>) -> (Self, watch::Receiver<Status>) {
        let (status, watch) = watch::channel(Status { name: row.name, ..Status::default() });
        let driver = Self {
            shared,
            in_flight: FuturesUnordered::new(),
            restless: Restless::new(row.restless_after),
            quarantined: Failures::new(BACKOFF),
            failing: Failures::new(row.backoff),
            held: BTreeMap::new(),
            next_listing: Instant::now(),
            cannot_list: false,
            status,
            row,
        };
        (driver, watch)
    }

    pub(super) async fn run(mut self, token: CancellationToken) {
        let mut resync = self.resync();
        loop {
            let listing = self.list_if_due();
            self.start_due();
            let next_due = self.next_due().into_iter().chain(listing).min();
            tokio::select! {
                biased;
                // Cancel-safe: the token stays cancelled.
                () = token.cancelled() => return,
                // Cancel-safe: a due tick stays pending. This branch comes before the one for finished reconcile runs,
                // which could otherwise starve the rare ticks.
                _ = resync.tick() => self.wake_keys(),
                // Cancel-safe: a reconcile run stays in `in_flight` until `next` returns it.
                Some(ended) = self.in_flight.next(), if !self.in_flight.is_empty() => self.finish(ended),
                // Cancel-safe: `Notify` retains an unused permit, and every iteration of the loop reads the queue.
                () = self.shared.woken.notified() => {}
                // Cancel-safe: the deadline is recomputed in every iteration.
                () = sleep_until(next_due.unwrap_or_else(Instant::now)), if next_due.is_some() => {}
            }
        }
    }

    /// Lists and wakes all resources if a `wake_all` is pending. If the listing is rate-limited, returns the time at
    /// which it can run.
    fn list_if_due(&mut self) -> Option<Instant> {
        if !self.shared.all.load(Ordering::SeqCst) {
            return None;
        }
        if Instant::now() < self.next_listing {
            return Some(self.next_listing);
        }
        self.shared.all.store(false, Ordering::SeqCst);
        self.wake_keys();
        self.next_listing = Instant::now() + self.row.listing_pause;
        None
    }

    /// Creates the resync timer. Its first tick is immediate, so every resource is reconciled at startup.
    fn resync(&self) -> Interval {
        let mut resync = interval(self.row.resync.max(Duration::from_millis(1)));
        resync.set_missed_tick_behavior(MissedTickBehavior::Delay);
        resync
    }

    fn wake_keys(&mut self) {
        let (listed, now) = (catch_unwind(AssertUnwindSafe(&self.row.keys)), Instant::now());
        let could_list = !std::mem::replace(&mut self.cannot_list, listed.is_err());
        match listed {
            Ok(keys) => {
                let mut queue = self.shared.queue.lock();
                keys.into_iter().for_each(|key| queue.wake(key, now));
            }
            Err(panic) => {
                let message = format!("listing the keys panicked: {}", panic_text(&*panic));
                if could_list {
                    error!(reconciler = self.row.name, error = message, "a reconciler cannot list its keys");
                }
                self.note_failure(String::new(), &message);
            }
        }
    }

    /// Returns when the next resource is due. Returns `None` at the concurrency limit, because no reconcile run can
    /// start until one ends.
    fn next_due(&self) -> Option<Instant> {
        (self.in_flight.len() < self.row.concurrency).then(|| self.shared.queue.lock().next_due()).flatten()
    }

    fn start_due(&mut self) {
        while self.in_flight.len() < self.row.concurrency {
            let started = Instant::now();
            let Some(key) = self.shared.queue.lock().start(started) else {
                return;
            };
            if let Some(until) = self.held.get(&key).copied().filter(|until| *until > started) {
                self.shared.queue.lock().finish(key, Some(until));
                continue;
            }
            self.held.remove(&key);
            // Start a new trace, because no request caused this reconcile run.
            let span = info_span!(parent: None, "reconcile", reconciler = self.row.name, %key);
            let acting = span.in_scope(|| catch_unwind(AssertUnwindSafe(|| (self.row.act)(key.clone()))));
            let timeout = self.row.timeout;
            let round = async move {
                let outcome = match acting {
                    Ok(acting) => round::run(acting.instrument(span).boxed(), timeout).await,
                    Err(panic) => Err(panic_text(&*panic)),
                };
                Ended { key, outcome, duration: started.elapsed() }
            };
            self.in_flight.push(round.boxed());
        }
    }

    fn finish(&mut self, ended: Ended<K>) {
        let Ended { key, outcome, duration } = ended;
        let outcome = self.contain(&key, outcome);
        let rest = if outcome.has_failed { Rest::Ordinary } else { self.restless.observe(&key, &outcome) };
        self.tell(&key, &outcome, rest);
        let now = Instant::now();
        let after = |delay: Duration| now + delay.min(LONGEST_DELAY);
        let held = outcome.not_before.map(after);
        self.held.extend(held.map(|until| (key.clone(), until)));
        let next = held.or_else(|| next_wake(&outcome, rest).map(after));
        let shown = key.to_string();
        let mut queue = self.shared.queue.lock();
        queue.finish(key, next);
        let next_due = queue.next_due();
        drop(queue);
        self.status.send_modify(|status| {
            status.rounds += 1;
            status.commands += outcome.commands as u64;
            status.next_wake = next_due.map(|at| at.saturating_duration_since(now));
            let (reason, quiescent) = (outcome.reason, outcome.quiescent);
            status.last = Some(Round { key: shown, reason, quiescent, duration, ended: now });
            if matches!(rest, Rest::Lost | Rest::Found) {
                status.restless =
                    self.restless.keys().take(RESTLESS_LISTED).map(ToString::to_string).collect();
                status.restless_count = self.restless.keys().count();
            }
        });
    }

    /// Records whether the resource is failing, or is quarantined after a panic or hang. For a failed reconcile run,
    /// sets the retry delay in the returned outcome.
    fn contain(&mut self, key: &K, result: Result<Outcome, String>) -> Outcome {
        let reconciler = self.row.name;
        let outcome = match result {
            Err(error) => {
                if !self.quarantined.contains(key) {
                    error!(reconciler, %key, error, "a round panicked or hung; its key is quarantined and will be retried");
                }
                self.failing.remove(key);
                Outcome::failed(&error).not_before(self.quarantined.add(key, &error))
            }
            Ok(outcome) if outcome.has_failed => {
                if !self.failing.contains(key) {
                    info!(reconciler, %key, error = outcome.reason, "a round failed and will be retried");
                }
                self.release(key);
                let backoff = self.failing.add(key, &outcome.reason);
                let delay = outcome.next_wake.unwrap_or(backoff).max(outcome.not_before.unwrap_or_default());
                outcome.not_before(delay)
            }
            Ok(outcome) => {
                let has_recovered = self.release(key) | self.failing.remove(key);
                if !has_recovered {
                    return outcome;
                }
                outcome
            }
        };
        if outcome.has_failed {
            self.note_failure(key.to_string(), &outcome.reason);
        }
        self.status.send_modify(|status| {
            (status.quarantined, status.quarantined_count) = self.quarantined.report();
            (status.failing, status.failing_count) = self.failing.report();
        });
        outcome
    }

    /// Ends the quarantine that a panic or hang imposed on a resource. Returns whether the resource was quarantined.
    fn release(&mut self, key: &K) -> bool {
        let was_quarantined = self.quarantined.remove(key);
        if was_quarantined {
            info!(reconciler = self.row.name, %key, "a key is no longer quarantined");
        }
        was_quarantined
    }

    fn note_failure(&self, key: String, message: &str) {
        let failure = Failure { key, message: shorten(message), at: Instant::now() };
        self.status.send_modify(|status| status.last_failure = Some(failure));
    }

    fn tell(&self, key: &K, outcome: &Outcome, rest: Rest) {
        let (reconciler, reason) = (self.row.name, &outcome.reason);
        match rest {
            Rest::Lost => warn!(
                reconciler,
                %key,
                reason,
                rounds = self.row.restless_after,
                "a key is not converging; rate-limiting its reconciliation"
            ),
            Rest::Found => info!(reconciler, %key, reason, "a rate-limited key has converged"),
            Rest::Ordinary | Rest::Restless => {
                debug!(reconciler, %key, reason, commands = outcome.commands, "round ended");
            }
        }
    }
}

/// Returns the delay until the resource's next reconcile run, or `None` if the outcome requires no further run.
fn next_wake(outcome: &Outcome, rest: Rest) -> Option<Duration> {
    if outcome.quiescent || outcome.next_wake.is_some() {
        return outcome.next_wake;
    }
    Some(if matches!(rest, Rest::Lost | Rest::Restless) { RESTLESS_PAUSE } else { Duration::ZERO })
}
