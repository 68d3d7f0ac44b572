//! A token bucket rate limiter: the bucket refills at a steady rate, and each event takes one token.

use tokio::time::Instant;

/// The refill rate and capacity of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    /// The sustained rate, in events per second.
    pub per_second: f64,
    /// The bucket's capacity: the number of events allowed at once after an idle period.
    pub burst: f64,
}

/// A token bucket, which starts full.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    tokens: f64,
    filled_at: Instant,
}

// === impl TokenBucket ===

impl TokenBucket {
    /// Creates a full token bucket.
    #[must_use]
    pub fn full(rate: Rate) -> Self {
        Self { tokens: rate.burst, filled_at: Instant::now() }
    }

    /// Takes one token. Returns false if the bucket is empty.
    pub fn take(&mut self, rate: Rate) -> bool {
        self.fill(rate);
        if self.tokens < 1.0 {
            return false;
        }
        self.tokens -= 1.0;
        true
    }

    /// Returns whether the bucket has refilled completely, so that it is equivalent to a new one.
    pub fn is_full(&mut self, rate: Rate) -> bool {
        self.fill(rate);
        self.tokens >= rate.burst
    }

    fn fill(&mut self, rate: Rate) {
        let now = Instant::now();
        let filled = now.saturating_duration_since(self.filled_at).as_secs_f64() * rate.per_second;
        self.tokens = (self.tokens + filled).min(rate.burst);
        self.filled_at = now;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bucket_empties_and_fills_again() {
        let rate = Rate { per_second: 10.0, burst: 20.0 };
        let mut bucket = TokenBucket::full(rate);
        assert_eq!((0..100).take_while(|_| bucket.take(rate)).count(), 20);
        assert!(!bucket.is_full(rate));
        tokio::time::advance(Duration::from_millis(500)).await;
        assert_eq!((0..100).take_while(|_| bucket.take(rate)).count(), 5);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(bucket.is_full(rate));
    }
}
