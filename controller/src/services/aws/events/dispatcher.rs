//! The leader's job that attempts due event deliveries and records the results. The job runs separately for each queue
//! of the outbox.
//!
//! If a result has not been recorded when the leader's term ends, the next leader attempts the delivery again, with the
//! same token.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use berth_raft::proposer::ProposeError;
use berth_state::events::view;
use berth_state::state::{RegionView, State, View};
use berth_types::core::time::Timestamp;
use berth_types::events::outbox::{Attempt, Delivery, DeliveryError, Origin, Queue, Slot};
use berth_types::events::{AttemptResult, Command};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::attempt::Deliverer;
use super::limiter::{Limiter, Permit, Priority};
use super::limits::{ATTEMPTS_PER_QUEUE, BATCH_DELAY, RESYNC, RETRY_DELAY, SETTLE_RESULTS, TICK};
use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, Worker};

/// The job that delivers the events in the outbox.
pub(super) struct Dispatcher {
    job: Job,
    deliverer: Arc<Deliverer>,
    limiter: Limiter,
}

/// Identifies one queue of pending event deliveries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(Origin);

/// Decides which deliveries of one queue are attempted during a run of the delivery job. It does no I/O.
#[derive(Default)]
struct QueueRun {
    /// The deliveries that are being attempted, or whose results are waiting to be recorded.
    taken: BTreeSet<Slot>,
    running: usize,
    /// The maximum number of concurrent delivery attempts for this queue. It is 1 while probing whether a failing queue
    /// has recovered, and 0 after a failure that will be retried.
    limit: usize,
    /// The results of finished delivery attempts, waiting to be proposed to the Raft log.
    finished: Vec<AttemptResult>,
    last_problem: Option<DeliveryError>,
}

// === impl Dispatcher ===

impl Worker for Dispatcher {
    type Key = RegionalKey<Key>;

    fn new(job: &Job) -> Self {
        Self { job: job.clone(), deliverer: Arc::new(Deliverer::new(job.clone())), limiter: Limiter::new() }
    }

    fn settings(&self) -> Settings {
        // Do not limit how many queues are processed at once, because the `Limiter` already limits concurrent delivery
        // attempts. With a limit here, a queue that waits for a permit would block other queues.
        let (concurrency, settings) = (usize::MAX, Settings::new("delivery", RESYNC));
        Settings {
            on_change: Some(BATCH_DELAY),
            concurrency,
            backoff: (RETRY_DELAY, RETRY_DELAY),
            ..settings
        }
    }

    /// Returns the queues with a delivery that is due now or before the next resync. If the delivery is not due yet,
    /// the job run for that queue sets a timer.
    fn keys(&self, view: &View, now: Timestamp) -> Vec<Self::Key> {
        self.limiter.prune();
        let is_near =
            |queue: &Queue| queue.pending.get_min().is_some_and(|((at, _), _)| *at <= now.plus(RESYNC));
        background::in_regions(view, |state| {
            let queues = state.events().outbox.queues().iter();
            queues.filter(|(_, queue)| is_near(queue)).map(|(origin, _)| Key(origin.clone())).collect()
        })
    }

    async fn round(&self, at: Self::Key, now: Timestamp) -> Outcome {
        let (state, origin) = (self.state(&at), &at.key.0);
        let outbox = &state.events().outbox;
        let Some(((due_at, _), first)) =
            outbox.queues().get(origin).and_then(|it| it.pending.get_min()).cloned()
        else {
            return Outcome::quiescent("the queue is empty");
        };
        if due_at > now {
            return Outcome::quiescent("the next delivery is not due yet").wake_in(due_at.since(now));
        }
        let is_failing = outbox.status(origin).is_some_and(|status| status.is_failing);
        let (priority, limit) =
            if is_failing { (Priority::Low, 1) } else { (Priority::High, ATTEMPTS_PER_QUEUE) };
        let arn = first.target.destination.arn();
        let turn = self.limiter.acquire(arn, rate(arn, &state), priority);
        drop(state);
        let permit = background::without_timeout(turn).await;
        self.drain(&at, QueueRun { limit, ..QueueRun::default() }, (arn, permit)).await
    }
}

impl Dispatcher {
    fn state(&self, regional_key: &RegionalKey<Key>) -> RegionView {
        self.job.feed.view().in_region(regional_key.region.as_ref())
    }

    /// Attempts deliveries and records their results, until no further attempt can be started.
    async fn drain(
        &self,
        regional_key: &RegionalKey<Key>,
        mut queue_run: QueueRun,
        first: (&str, Permit),
    ) -> Outcome {
        let (mut attempts, mut recording) = (JoinSet::new(), FuturesUnordered::new());
        let (mut first, mut commands) = (Some(first), 0);
        loop {
            self.start_due(regional_key, &mut queue_run, first.take(), &mut attempts);
            if recording.is_empty() && !queue_run.finished.is_empty() {
                recording.push(self.record(regional_key, std::mem::take(&mut queue_run.finished)));
                commands += 1;
            }
            if attempts.is_empty() && recording.is_empty() {
                break;
            }
            tokio::select! {
                biased;
                // Cancel-safe: a pending proposal stays in `recording` until it completes.
                Some(recorded) = recording.next() => match recorded {
                    Ok(slots) => queue_run.taken.retain(|slot| !slots.contains(slot)),
                    Err(error) => return Outcome::failed(format!("cannot record deliveries: {error}")),
                },
                // Cancel-safe: a running attempt stays in `attempts` until it completes.
                Some(ended) = attempts.join_next() => match ended {
                    Ok(settled) => queue_run.finish(settled),
                    Err(error) => return Outcome::failed(error),
                },
                // Cancel-safe: the timer holds no state.
                () = sleep(TICK), if queue_run.running < queue_run.limit => continue,
            }
            background::progress();
        }
        match queue_run.last_problem {
            None => Outcome::done(commands, "delivered").wake_in(BATCH_DELAY),
            Some(DeliveryError { code, message }) => {
                let pause = if queue_run.limit == 0 { RETRY_DELAY } else { Duration::ZERO };
                Outcome { commands, ..Outcome::failed(format!("{code}: {message}")).wake_in(pause) }
            }
        }
    }

    /// Starts the attempts of due deliveries. `first` is an already acquired permit, with its destination.
    fn start_due(
        &self,
        regional_key: &RegionalKey<Key>,
        queue_run: &mut QueueRun,
        mut first: Option<(&str, Permit)>,
        attempts: &mut JoinSet<AttemptResult>,
    ) {
        let (state, origin) = (self.state(regional_key), &regional_key.key.0);
        let Some(queue) = state.events().outbox.queues().get(origin) else { return };
        let admit = |arn: &str| match first.take().filter(|(waited_for, _)| *waited_for == arn) {
            Some((_, permit)) => Some(permit),
            None => self.limiter.try_acquire(arn, rate(arn, &state)),
        };
        for (slot, delivery, permit) in queue_run.take_due(origin, queue, self.job.now(), admit) {
            let (courier, RegionalKey { region, key: Key(origin) }) =
                (Arc::clone(&self.deliverer), regional_key.clone());
            attempts.spawn(async move {
                let attempt = courier.attempt(region.as_ref(), &origin, &delivery).await;
                drop(permit);
                AttemptResult { origin, slot, token: delivery.token.clone(), attempt }
            });
        }
    }

    /// Proposes delivery results until they are in the Raft log, so that no delivery is repeated needlessly. Proposing
    /// a result twice is harmless.
    async fn record(
        &self,
        regional_key: &RegionalKey<Key>,
        results: Vec<AttemptResult>,
    ) -> Result<BTreeSet<Slot>, ProposeError> {
        let slots = results.iter().map(|settled| settled.slot).collect();
        let command = berth_state::command::Command::from(Command::Settle(results))
            .in_region(regional_key.region.as_ref());
        loop {
            match self.job.proposer.propose(command.clone()).await {
                Ok(_) => break,
                Err(error @ ProposeError::Rejected(_)) => return Err(error),
                Err(error) => tracing::debug!(%error, "cannot record deliveries; retrying"),
            }
            sleep(RETRY_DELAY).await;
        }
        sleep(BATCH_DELAY).await;
        Ok(slots)
    }
}

/// Returns the number of attempts per second that a destination accepts.
fn rate(arn: &str, state: &State) -> u32 {
    view::destination(arn, state).map_or(u32::MAX, |destination| destination.rate)
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Origin::Rule { rule, target } => write!(formatter, "rule {rule} target {target}"),
            Origin::Schedule { group, name } => write!(formatter, "schedule {group}/{name}"),
            Origin::Subscription(arn) => formatter.write_str(arn),
            Origin::Alarm { name, .. } => write!(formatter, "alarm {name}"),
        }
    }
}

// === impl QueueRun ===

impl QueueRun {
    /// Returns the deliveries to attempt now, each with its permit from `admit`. Expired deliveries are marked as
    /// failed without an attempt.
    fn take_due<P>(
        &mut self,
        origin: &Origin,
        queue: &Queue,
        now: Timestamp,
        mut admit: impl FnMut(&str) -> Option<P>,
    ) -> Vec<(Slot, Arc<Delivery>, P)> {
        let mut starts = Vec::new();
        for (slot, delivery) in queue.pending.iter().take_while(|((due_at, _), _)| *due_at <= now) {
            if self.finished.len() + self.running >= SETTLE_RESULTS {
                break;
            }
            if self.taken.contains(slot) {
                continue;
            }
            if now > delivery.expires_at() {
                let age = delivery.target.retry.max_age_seconds;
                let text = format!("The event was not delivered within {age} seconds.");
                let attempt = Attempt::Failed(DeliveryError::new("EventExpired", &text));
                let (origin, token) = (origin.clone(), delivery.token.clone());
                self.finished.push(AttemptResult { origin, slot: *slot, token, attempt });
            } else {
                let permit = (self.running < self.limit).then(|| admit(delivery.target.destination.arn()));
                let Some(permit) = permit.flatten() else { break };
                self.running += 1;
                starts.push((*slot, Arc::clone(delivery), permit));
            }
            self.taken.insert(*slot);
        }
        starts
    }

    fn finish(&mut self, attempt_result: AttemptResult) {
        self.running -= 1;
        (self.limit, self.last_problem) = match &attempt_result.attempt {
            Attempt::Delivered(_) => (ATTEMPTS_PER_QUEUE, None),
            Attempt::Failed(problem) => (ATTEMPTS_PER_QUEUE, Some(problem.clone())),
            Attempt::Retry(problem, _) => (0, Some(problem.clone())),
        };
        self.finished.push(attempt_result);
    }
}

#[cfg(test)]
mod tests {
    use berth_types::events::outbox::Outbox;
    use berth_types::events::target::{Destination, Target};

    use super::*;

    const NOW: Timestamp = Timestamp::from_unix_ms(1_700_000_000_000);

    #[test]
    fn a_failing_queue_is_probed_by_one_attempt_and_old_events_expire() {
        let (mut outbox, origin) = (Outbox::default(), Origin::Subscription("a".into()));
        let target = Arc::new(Target::plain(Destination::Topic("topic".into())));
        for number in 0..30 {
            let delivery = Delivery::new(number.to_string(), Arc::clone(&target), "{}".into(), NOW);
            outbox.enqueue(&origin, delivery, NOW).unwrap();
        }
        let take = |queue_run: &mut QueueRun, now| {
            queue_run.take_due(&origin, &outbox.queues()[&origin], now, |_| Some(()))
        };
        let settled =
            |slot, attempt| AttemptResult { origin: origin.clone(), slot, token: String::new(), attempt };
        let mut queue_run = QueueRun { limit: 1, ..QueueRun::default() };
        let [(probe, ..)] = take(&mut queue_run, NOW)[..] else { panic!("one attempt probes") };
        queue_run.finish(settled(probe, Attempt::Delivered(Vec::new())));
        let starts = take(&mut queue_run, NOW);
        assert_eq!(starts.len(), ATTEMPTS_PER_QUEUE);
        for (slot, ..) in starts {
            queue_run.finish(settled(slot, Attempt::Retry(DeliveryError::new("x", "x"), NOW)));
        }
        assert!(take(&mut queue_run, NOW).is_empty());
        assert!(take(&mut queue_run, NOW.plus(Duration::from_secs(86_401))).is_empty());
        let expired = queue_run.finished.iter().filter(|it| matches!(it.attempt, Attempt::Failed(_)));
        assert_eq!(expired.count(), 30 - ATTEMPTS_PER_QUEUE - 1);
    }
}
