//! The leader's job that attempts due deliveries and records the results.
//!
//! Each queue and each destination has its own share of the attempts, so a slow or frozen target holds up no other. A result
//! that was not recorded when the term ends is attempted again by the next leader, with the same token.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use berth_model::core::id::Region;
use berth_model::core::time::Timestamp;
use berth_model::events::outbox::{Attempt, Delivery, Origin, Problem, Queue, Slot};
use berth_model::events::{Command, Settled, view};
use berth_model::state::State;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::attempt::Courier;
use super::limits::{
    ATTEMPTS, ATTEMPTS_PER_DESTINATION, ATTEMPTS_PER_QUEUE, GATHER, PAUSE, SETTLE_RESULTS, TICK, UNRECORDED,
};
use crate::client::Job;
use crate::proposer::Proposer;

const SECOND: Duration = Duration::from_secs(1);

/// A queue of a region.
type Key = (Option<Region>, Origin);

/// The result of an attempt in a region.
type Finished = (Option<Region>, Settled);

/// Decides which deliveries are attempted now. It does no I/O.
#[derive(Default)]
struct Shares {
    lanes: BTreeMap<Key, Lane>,
    /// By ARN.
    loads: BTreeMap<String, Load>,
    running: usize,
    /// Results that are not being recorded yet.
    finished: VecDeque<Finished>,
}

/// What is in progress for one queue.
#[derive(Default)]
struct Lane {
    /// Being attempted, or waiting for the result to be recorded.
    taken: BTreeSet<Slot>,
    running: usize,
    /// Set while its last attempt is to be retried: when the next may start.
    resumes_at: Option<Instant>,
}

/// What is in progress at one destination.
#[derive(Default)]
struct Load {
    running: usize,
    /// The start of the current second, and the attempts in it.
    window: Option<(Instant, u32)>,
}

/// An attempt to start.
struct Start {
    key: Key,
    slot: Slot,
    delivery: Arc<Delivery>,
}

/// Delivers until the term ends.
pub(crate) async fn run(job: Job) {
    let (courier, mut views) = (Arc::new(Courier::new(job.clone())), job.feed.views());
    let (mut shares, mut attempts, mut recording) = (Shares::default(), JoinSet::new(), JoinSet::new());
    let mut pruned_at = Instant::now();
    let has_work = |view: &State| view.every_region().any(|it| !it.events().outbox.queues().is_empty());
    loop {
        while let Some(Ok((start, attempt))) = attempts.try_join_next() {
            shares.finish(start, attempt, Instant::now());
        }
        if recording.is_empty() && !shares.finished.is_empty() {
            let count = shares.finished.len().min(SETTLE_RESULTS);
            recording.spawn(record(job.proposer.clone(), shares.finished.drain(..count).collect()));
        }
        let is_idle = attempts.is_empty() && recording.is_empty();
        if is_idle && views.wait_for(|view| has_work(view)).await.is_err() {
            return;
        }
        let now = Timestamp::from_unix_ms(job.clock.unix_ms());
        for start in shares.take_due(&job.feed.view(), now, Instant::now()) {
            let courier = Arc::clone(&courier);
            attempts.spawn(async move {
                let attempt = courier.attempt(start.key.0.as_ref(), &start.key.1, &start.delivery).await;
                (start, attempt)
            });
        }
        if pruned_at.elapsed() >= SECOND {
            pruned_at = Instant::now();
            shares.prune(&job.feed.view(), pruned_at);
        }
        tokio::select! {
            biased;
            // Cancel-safe: a task that ended stays in its set until it is taken out.
            Some(Ok(recorded)) = recording.join_next() => shares.release(recorded),
            // Cancel-safe: likewise.
            Some(Ok((start, attempt))) = attempts.join_next() => shares.finish(start, attempt, Instant::now()),
            // Cancel-safe: it holds nothing.
            () = sleep(TICK) => continue,
        }
        sleep(GATHER).await;
    }
}

/// Proposes results until they are in the log. Proposing them twice does no harm.
async fn record(proposer: Proposer, results: Vec<Finished>) -> Vec<Finished> {
    let mut by_region: BTreeMap<Option<&Region>, Vec<Settled>> = BTreeMap::new();
    for (region, settled) in &results {
        by_region.entry(region.as_ref()).or_default().push(settled.clone());
    }
    for (region, settled) in by_region {
        let command = berth_model::command::Command::from(Command::Settle(settled)).in_region(region);
        while let Err(error) = proposer.propose(command.clone()).await {
            if matches!(error, crate::proposer::ProposeError::Rejected(_)) {
                break;
            }
            tracing::info!(%error, "cannot record deliveries; retrying");
            sleep(PAUSE).await;
        }
    }
    results
}

// === impl Shares ===

impl Shares {
    /// The deliveries to attempt now. Those that are too old go straight to the results.
    fn take_due(&mut self, view: &State, now: Timestamp, instant: Instant) -> Vec<Start> {
        let mut starts = Vec::new();
        for region in view.every_region() {
            for (origin, queue) in region.events().outbox.queues() {
                if queue.pending.get_min().is_some_and(|((due_at, _), _)| *due_at <= now) {
                    let key = (region.region().cloned(), origin.clone());
                    self.take_of(&key, queue, region, (now, instant), &mut starts);
                }
            }
        }
        starts
    }

    fn take_of(
        &mut self,
        key: &Key,
        queue: &Queue,
        region: &State,
        (now, instant): (Timestamp, Instant),
        starts: &mut Vec<Start>,
    ) {
        let lane = self.lanes.entry(key.clone()).or_default();
        for (slot, delivery) in queue.pending.iter().take_while(|((due_at, _), _)| *due_at <= now) {
            if self.finished.len() >= UNRECORDED {
                return;
            }
            if lane.taken.contains(slot) {
                continue;
            }
            if now > delivery.expires_at() {
                let age = delivery.target.retry.max_age_seconds;
                let problem = Problem::new(
                    "EventExpired",
                    &format!("The event was not delivered within {age} seconds."),
                );
                lane.taken.insert(*slot);
                self.finished.push_back(finished(key.clone(), *slot, delivery, Attempt::Failed(problem)));
                continue;
            }
            let arn = delivery.target.destination.arn();
            let rate = || view::destination(arn, region).map_or(u32::MAX, |it| it.rate);
            if !lane.has_room(self.running, instant)
                || !self.loads.entry(arn.to_owned()).or_default().admit(rate(), instant)
            {
                return;
            }
            lane.taken.insert(*slot);
            lane.running += 1;
            self.running += 1;
            starts.push(Start { key: key.clone(), slot: *slot, delivery: Arc::clone(delivery) });
        }
    }

    fn finish(&mut self, Start { key, slot, delivery }: Start, attempt: Attempt, instant: Instant) {
        self.running -= 1;
        if let Some(load) = self.loads.get_mut(delivery.target.destination.arn()) {
            load.running -= 1;
        }
        if let Some(lane) = self.lanes.get_mut(&key) {
            lane.running -= 1;
            lane.resumes_at = matches!(attempt, Attempt::Retry(..)).then(|| instant + PAUSE);
        }
        self.finished.push_back(finished(key, slot, &delivery, attempt));
    }

    fn release(&mut self, recorded: Vec<Finished>) {
        for (region, Settled { origin, slot, .. }) in recorded {
            if let Some(lane) = self.lanes.get_mut(&(region, origin)) {
                lane.taken.remove(&slot);
            }
        }
    }

    fn prune(&mut self, view: &State, instant: Instant) {
        self.loads
            .retain(|_, it| it.running > 0 || it.window.is_some_and(|(began, _)| instant - began < SECOND));
        self.lanes.retain(|(region, origin), lane| {
            let is_pending =
                |it: &State| it.region() == region.as_ref() && it.events().outbox.pending(origin) > 0;
            !lane.taken.is_empty() || view.every_region().any(is_pending)
        });
    }
}

fn finished((region, origin): Key, slot: Slot, delivery: &Delivery, attempt: Attempt) -> Finished {
    (region, Settled { origin, slot, token: delivery.token.clone(), attempt })
}

// === impl Lane ===

impl Lane {
    /// Whether it may start another attempt while `total` are running.
    fn has_room(&self, total: usize, instant: Instant) -> bool {
        match self.resumes_at {
            Some(at) => self.running == 0 && at <= instant && total < ATTEMPTS / 2,
            None if self.running == 0 => total < ATTEMPTS,
            None => self.running < ATTEMPTS_PER_QUEUE && total < ATTEMPTS / 2,
        }
    }
}

// === impl Load ===

impl Load {
    /// Counts an attempt, unless the destination is busy or has had `rate` in this second.
    fn admit(&mut self, rate: u32, instant: Instant) -> bool {
        let (began, count) =
            self.window.filter(|(began, _)| instant - *began < SECOND).unwrap_or((instant, 0));
        let is_admitted = self.running < ATTEMPTS_PER_DESTINATION && count < rate;
        if is_admitted {
            self.running += 1;
            self.window = Some((began, count + 1));
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use berth_model::events::outbox::Outbox;
    use berth_model::events::target::{Destination, Target};

    use super::*;

    const NOW: Timestamp = Timestamp::from_unix_ms(1_700_000_000_000);

    fn fill(outbox: &mut Outbox, origin: &str, arn: &str, count: usize) {
        let target = Arc::new(Target::plain(Destination::Topic(arn.into())));
        for number in 0..count {
            let delivery = Delivery::new(number.to_string(), Arc::clone(&target), "{}".into(), NOW);
            outbox.enqueue(&Origin::Subscription(origin.into()), delivery, NOW).unwrap();
        }
    }

    fn take(shares: &mut Shares, outbox: &Outbox, at: (Timestamp, Instant)) -> Vec<Start> {
        let (region, mut starts) = (State::default(), Vec::new());
        for (origin, queue) in outbox.queues() {
            shares.take_of(&(None, origin.clone()), queue, &region, at, &mut starts);
        }
        starts
    }

    #[test]
    fn frozen_targets_leave_room_for_a_healthy_one() {
        let (mut outbox, mut shares) = (Outbox::default(), Shares::default());
        for number in 0..1_000 {
            fill(&mut outbox, &format!("a{number}"), "one frozen endpoint", 10);
        }
        for number in 0..200 {
            fill(&mut outbox, &format!("b{number}"), &format!("frozen {number}"), 10);
        }
        take(&mut shares, &outbox, (NOW, Instant::now()));
        fill(&mut outbox, "z", "healthy", 1);
        let starts = take(&mut shares, &outbox, (NOW, Instant::now()));
        assert_eq!(Vec::from_iter(starts.iter().map(|it| it.delivery.target.destination.arn())), ["healthy"]);
    }

    #[test]
    fn a_failing_queue_is_probed_by_one_attempt_and_old_events_expire() {
        let (mut outbox, mut shares, instant) = (Outbox::default(), Shares::default(), Instant::now());
        fill(&mut outbox, "a", "failing", 20);
        let starts = take(&mut shares, &outbox, (NOW, instant));
        assert_eq!(starts.len(), ATTEMPTS_PER_QUEUE);
        for start in starts {
            shares.finish(start, Attempt::Retry(Problem::new("x", "x"), NOW), instant);
        }
        assert!(take(&mut shares, &outbox, (NOW, instant)).is_empty());
        assert_eq!(take(&mut shares, &outbox, (NOW, instant + PAUSE)).len(), 1);
        assert!(take(&mut shares, &outbox, (NOW.plus(SECOND * 86_401), instant)).is_empty());
        let expired = shares.finished.iter().filter(|(_, it)| matches!(it.attempt, Attempt::Failed(_)));
        assert_eq!(expired.count(), 20 - ATTEMPTS_PER_QUEUE - 1);
    }

    #[test]
    fn a_destination_gets_no_more_than_its_rate() {
        let (mut load, instant) = (Load::default(), Instant::now());
        let admitted = [0, 1, 999, 1_000].map(|ms| load.admit(2, instant + Duration::from_millis(ms)));
        assert_eq!(admitted, [true, true, false, true]);
    }
}
