//! Limits event delivery attempts across all queues, so that a slow or frozen destination does not delay deliveries to
//! other destinations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

use super::limits::{ATTEMPTS, ATTEMPTS_PER_DESTINATION};

const SECOND: Duration = Duration::from_secs(1);

/// The concurrency and rate limits of delivery attempts, in total and per destination.
pub(super) struct Limiter {
    all: Arc<Semaphore>,
    /// The semaphore for low-priority delivery attempts. It limits them to half of the total concurrency.
    low: Arc<Semaphore>,
    /// The concurrency and rate limits of each delivery destination, by ARN.
    destinations: Mutex<BTreeMap<String, Arc<DestinationLimit>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// The first delivery attempt that the dispatcher makes in one run over a queue, unless the queue's deliveries are
    /// failing.
    High,
    /// A delivery attempt that runs alongside another from the same queue, or any attempt from a queue whose deliveries
    /// are failing.
    Low,
}

/// A permit for one delivery attempt.
pub(super) struct Permit {
    _permits: [Option<OwnedSemaphorePermit>; 3],
    _load: Arc<DestinationLimit>,
}

/// The concurrency limit and the rate window of one destination.
struct DestinationLimit {
    attempts: Arc<Semaphore>,
    /// The start of the current one-second window, and the number of attempts in it.
    window: Mutex<(Instant, u32)>,
}

// === impl Limiter ===

impl Limiter {
    pub(super) fn new() -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        Self { all: semaphore(ATTEMPTS), low: semaphore(ATTEMPTS / 2), destinations: Mutex::default() }
    }

    /// Waits for a permit for a destination that accepts `rate` attempts per second.
    pub(super) async fn acquire(&self, arn: &str, rate: u32, priority: Priority) -> Permit {
        let load = self.load(arn);
        // Acquire the destination's permit first, so that attempts waiting for a frozen destination hold no shared
        // permits.
        let own = Arc::clone(&load.attempts).acquire_owned().await.ok();
        while let Err(next_second) = load.count(rate) {
            sleep_until(next_second).await;
        }
        let low = match priority {
            Priority::High => None,
            Priority::Low => Arc::clone(&self.low).acquire_owned().await.ok(),
        };
        Permit { _permits: [own, low, Arc::clone(&self.all).acquire_owned().await.ok()], _load: load }
    }

    /// Returns a permit of [`Priority::Low`] if one is available now.
    pub(super) fn try_acquire(&self, arn: &str, rate: u32) -> Option<Permit> {
        let (load, take) = (self.load(arn), |it: &Arc<Semaphore>| Arc::clone(it).try_acquire_owned().ok());
        let permits = [take(&load.attempts)?, take(&self.low)?, take(&self.all)?];
        load.count(rate).ok().map(|()| Permit { _permits: permits.map(Some), _load: load })
    }

    /// Removes the entries of idle destinations.
    pub(super) fn prune(&self) {
        self.destinations
            .lock()
            .retain(|_, it| Arc::strong_count(it) > 1 || it.window.lock().0.elapsed() < SECOND);
    }

    fn load(&self, arn: &str) -> Arc<DestinationLimit> {
        let new = || {
            let attempts = Arc::new(Semaphore::new(ATTEMPTS_PER_DESTINATION));
            Arc::new(DestinationLimit { attempts, window: Mutex::new((Instant::now(), 0)) })
        };
        Arc::clone(self.destinations.lock().entry(arn.to_owned()).or_insert_with(new))
    }
}

// === impl DestinationLimit ===

impl DestinationLimit {
    /// Counts an attempt. If the current window already has `rate` attempts, returns the start of the next window as
    /// the error.
    fn count(&self, rate: u32) -> Result<(), Instant> {
        let mut window = self.window.lock();
        if window.0.elapsed() >= SECOND {
            *window = (Instant::now(), 0);
        }
        if window.1 >= rate {
            return Err(window.0 + SECOND);
        }
        window.1 += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::task::unconstrained;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn frozen_destinations_leave_room_for_a_healthy_one() {
        let (gate, mut held) = (Limiter::new(), Vec::new());
        let first = |arn: &str| unconstrained(gate.acquire(arn, u32::MAX, Priority::High)).now_or_never();
        held.extend((0..1_000).filter_map(|_| first("one frozen endpoint")));
        assert_eq!(held.len(), ATTEMPTS_PER_DESTINATION);
        for number in 0..200 {
            let arn = format!("frozen {number}");
            held.extend(first(&arn));
            held.extend((0..7).filter_map(|_| gate.try_acquire(&arn, u32::MAX)));
        }
        assert!(gate.try_acquire("healthy", u32::MAX).is_none());
        assert!(first("healthy").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_destination_gets_no_more_than_its_rate() {
        let (gate, began) = (Limiter::new(), Instant::now());
        assert_eq!([(); 3].map(|()| gate.try_acquire("a", 2).is_some()), [true, true, false]);
        gate.prune();
        drop(gate.acquire("a", 2, Priority::High).await);
        assert_eq!(began.elapsed(), SECOND);
        tokio::time::advance(SECOND).await;
        gate.prune();
        assert!(gate.destinations.lock().is_empty());
    }
}
