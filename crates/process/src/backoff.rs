//! Exponential backoff, with and without jitter. The model cannot depend on this crate, and has its own copy of
//! [`exponential`].

use std::time::Duration;

use crate::entropy::Entropy;

/// Exponential backoff with full jitter: the n-th delay is uniformly random between zero and `base` doubled n times,
/// and never above `cap`. Jitter over the whole range keeps thousands of agents that lost the same controller from
/// reconnecting at the same instant.
#[derive(Clone, Debug)]
pub struct Backoff {
    base: Duration,
    cap: Duration,
    entropy: Entropy,
    attempts: u32,
}

/// Returns `first` doubled `doublings` times, but at most `longest`.
pub fn exponential(first: Duration, longest: Duration, doublings: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(doublings)).min(longest)
}

// === impl Backoff ===

impl Backoff {
    /// Creates a backoff whose first delay is at most `base` and whose delays never exceed `cap`.
    pub fn new(base: Duration, cap: Duration, entropy: Entropy) -> Self {
        Self { base, cap, entropy, attempts: 0 }
    }

    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let ceiling = exponential(self.base, self.cap, self.attempts);
        self.attempts = self.attempts.saturating_add(1);
        let ceiling_us = u64::try_from(ceiling.as_micros()).unwrap_or(u64::MAX - 1);
        Duration::from_micros(self.entropy.below(ceiling_us.saturating_add(1)))
    }

    /// Resets the backoff after a successful attempt, so that the next delay starts from `base` again.
    pub fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Duration = Duration::from_millis(100);
    const CAP: Duration = Duration::from_secs(10);

    fn longest_of_many(attempt: usize) -> Duration {
        let delay = |seed| {
            let mut backoff = Backoff::new(BASE, CAP, Entropy::seeded(seed));
            (0..=attempt).map(|_| backoff.next_delay()).last().expect("at least one delay")
        };
        (0..200).map(delay).max().expect("at least one seed")
    }

    #[test]
    fn the_delay_doubles_up_to_the_longest_without_overflow() {
        let (first, longest) = (Duration::from_secs(2), Duration::from_secs(300));
        for (doublings, seconds) in [(0, 2), (1, 4), (7, 256), (8, 300), (32, 300), (u32::MAX, 300)] {
            assert_eq!(exponential(first, longest, doublings), Duration::from_secs(seconds), "{doublings}");
        }
        assert_eq!(exponential(Duration::MAX, longest, 1), longest);
    }

    #[test]
    fn the_ceiling_doubles_until_the_cap() {
        for (attempt, ceiling_ms) in [(0, 100), (1, 200), (3, 800), (7, 10_000), (60, 10_000)] {
            let ceiling = Duration::from_millis(ceiling_ms);
            let longest = longest_of_many(attempt);
            assert!(longest <= ceiling && longest > ceiling.mul_f64(0.9), "attempt {attempt}: {longest:?}");
        }
    }

    #[test]
    fn reset_starts_from_the_base_again() {
        let mut backoff = Backoff::new(BASE, CAP, Entropy::seeded(3));
        for _ in 0..10 {
            backoff.next_delay();
        }
        backoff.reset();
        assert!(backoff.next_delay() <= BASE);
    }
}
