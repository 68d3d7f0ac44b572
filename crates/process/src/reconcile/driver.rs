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
use super::status::{Convergence, ConvergenceTracker, MAX_UNCONVERGED_LISTED};
use super::{
    BACKOFF, Failure, Key, MAX_DELAY, Outcome, ReconcilerSpec, Round, Status, UNCONVERGED_DELAY, round,
};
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
    spec: ReconcilerSpec<K>,
    shared: Arc<Shared<K>>,
    in_flight: FuturesUnordered<BoxFuture<'static, RoundResult<K>>>,
    convergence: ConvergenceTracker<K>,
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

struct RoundResult<K> {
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
    pub(super) fn new(spec: ReconcilerSpec<K>, shared: Arc<Shared<K>>) -> (Self, watch::Receiver<Status>) {
        let (status, watch) = watch::channel(Status { name: spec.name, ..Status::default() });
        let driver = Self {
            shared,
            in_flight: FuturesUnordered::new(),
            convergence: ConvergenceTracker::new(spec.unconverged_after),
            quarantined: Failures::new(BACKOFF),
            failing: Failures::new(spec.backoff),
            held: BTreeMap::new(),
            next_listing: Instant::now(),
            cannot_list: false,
            status,
            spec,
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
                // Cancel-safe: a tick that is due stays pending. The resync timer is polled first, because a steady
                // stream of finished reconcile runs could otherwise starve it.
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
        self.next_listing = Instant::now() + self.spec.listing_interval;
        None
    }

    /// Creates the resync timer. Its first tick is immediate, so every resource is reconciled at startup.
    fn resync(&self) -> Interval {
        let mut resync = interval(self.spec.resync.max(Duration::from_millis(1)));
        resync.set_missed_tick_behavior(MissedTickBehavior::Delay);
        resync
    }

    fn wake_keys(&mut self) {
        let (listed, now) = (catch_unwind(AssertUnwindSafe(&self.spec.keys)), Instant::now());
        let could_list = !std::mem::replace(&mut self.cannot_list, listed.is_err());
        match listed {
            Ok(keys) => {
                let mut queue = self.shared.queue.lock();
                keys.into_iter().for_each(|key| queue.wake(key, now));
            }
            Err(panic) => {
                let message = format!("listing the keys panicked: {}", panic_text(&*panic));
                if could_list {
                    error!(reconciler = self.spec.name, error = message, "a reconciler cannot list its keys");
                }
                self.record_failure(String::new(), &message);
            }
        }
    }

    /// Returns when the next resource is due. Returns `None` at the concurrency limit, because no reconcile run can
    /// start until one ends.
    fn next_due(&self) -> Option<Instant> {
        (self.in_flight.len() < self.spec.concurrency).then(|| self.shared.queue.lock().next_due()).flatten()
    }

    fn start_due(&mut self) {
        while self.in_flight.len() < self.spec.concurrency {
            let started = Instant::now();
            let Some(key) = self.shared.queue.lock().start(started) else {
                return;
            };
            if let Some(until) = self.held.get(&key).copied().filter(|until| *until > started) {
                self.shared.queue.lock().finish(key, Some(until));
                continue;
            }
            self.held.remove(&key);
            let span = info_span!(parent: None, "reconcile", reconciler = self.spec.name, %key);
            // Most runs find nothing to do. Work for a request joins the trace that was stored with it.
            crate::telemetry::suppress(&span);
            let acting =
                span.in_scope(|| catch_unwind(AssertUnwindSafe(|| (self.spec.reconcile)(key.clone()))));
            let timeout = self.spec.timeout;
            let round = async move {
                let outcome = match acting {
                    Ok(acting) => round::run(acting.instrument(span).boxed(), timeout).await,
                    Err(panic) => Err(panic_text(&*panic)),
                };
                RoundResult { key, outcome, duration: started.elapsed() }
            };
            self.in_flight.push(round.boxed());
        }
    }

    fn finish(&mut self, round_result: RoundResult<K>) {
        let RoundResult { key, outcome, duration } = round_result;
        let outcome = self.track_failures(&key, outcome);
        let rest =
            if outcome.has_failed { Convergence::Ordinary } else { self.convergence.observe(&key, &outcome) };
        self.log_round(&key, &outcome, rest);
        let now = Instant::now();
        let after = |delay: Duration| now + delay.min(MAX_DELAY);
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
            if matches!(rest, Convergence::LimitReached | Convergence::Converged) {
                status.unconverged =
                    self.convergence.keys().take(MAX_UNCONVERGED_LISTED).map(ToString::to_string).collect();
                status.unconverged_count = self.convergence.keys().count();
            }
        });
    }

    /// Records whether the resource is failing, or is quarantined after a panic or hang. For a failed reconcile run,
    /// sets the retry delay in the returned outcome.
    fn track_failures(&mut self, key: &K, result: Result<Outcome, String>) -> Outcome {
        let reconciler = self.spec.name;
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
                self.end_quarantine(key);
                let backoff = self.failing.add(key, &outcome.reason);
                let delay = outcome.next_wake.unwrap_or(backoff).max(outcome.not_before.unwrap_or_default());
                outcome.not_before(delay)
            }
            Ok(outcome) => {
                let has_recovered = self.end_quarantine(key) | self.failing.remove(key);
                if !has_recovered {
                    return outcome;
                }
                outcome
            }
        };
        if outcome.has_failed {
            self.record_failure(key.to_string(), &outcome.reason);
        }
        self.status.send_modify(|status| {
            (status.quarantined, status.quarantined_count) = self.quarantined.report();
            (status.failing, status.failing_count) = self.failing.report();
        });
        outcome
    }

    /// Ends the quarantine that a panic or hang imposed on a resource. Returns whether the resource was quarantined.
    fn end_quarantine(&mut self, key: &K) -> bool {
        let was_quarantined = self.quarantined.remove(key);
        if was_quarantined {
            info!(reconciler = self.spec.name, %key, "a key is no longer quarantined");
        }
        was_quarantined
    }

    fn record_failure(&self, key: String, message: &str) {
        let failure = Failure { key, message: shorten(message), at: Instant::now() };
        self.status.send_modify(|status| status.last_failure = Some(failure));
    }

    fn log_round(&self, key: &K, outcome: &Outcome, convergence: Convergence) {
        let (reconciler, reason) = (self.spec.name, &outcome.reason);
        match convergence {
            Convergence::LimitReached => warn!(
                reconciler,
                %key,
                reason,
                rounds = self.spec.unconverged_after,
                "a key is not converging; rate-limiting its reconciliation"
            ),
            Convergence::Converged => info!(reconciler, %key, reason, "a rate-limited key has converged"),
            Convergence::Ordinary | Convergence::Unconverged => {
                debug!(reconciler, %key, reason, commands = outcome.commands, "round ended");
            }
        }
    }
}

/// Returns the delay until the resource's next reconcile run, or `None` if the outcome requires no further run.
fn next_wake(outcome: &Outcome, convergence: Convergence) -> Option<Duration> {
    if outcome.quiescent || outcome.next_wake.is_some() {
        return outcome.next_wake;
    }
    Some(if matches!(convergence, Convergence::LimitReached | Convergence::Unconverged) {
        UNCONVERGED_DELAY
    } else {
        Duration::ZERO
    })
}
