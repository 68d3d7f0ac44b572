//! Rate-limits requests to the task endpoint. Each container has a separate token bucket, so a noisy container does not
//! affect the others.

use std::collections::HashMap;

use berth_process::token_bucket::{Rate, TokenBucket};
use parking_lot::Mutex;

/// 40 requests per second, with a burst of 60. Source: ECS agent, `ECS_TASK_METADATA_RPS_LIMIT`.
const RATE: Rate = Rate { per_second: 40.0, burst: 60.0 };
/// When there are this many token buckets, the full buckets are evicted. That loses nothing, because a new bucket
/// starts full.
const MAX_BUCKETS: usize = 4_096;

/// A rate limiter with one token bucket per client.
#[derive(Debug, Default)]
pub(super) struct Throttle(Mutex<HashMap<String, TokenBucket>>);

// === impl Throttle ===

impl Throttle {
    /// Takes a token from the bucket of client `id`. Returns `false` if the client is over its rate limit.
    pub(super) fn try_acquire(&self, id: &str) -> bool {
        let mut buckets = self.0.lock();
        if buckets.len() >= MAX_BUCKETS && !buckets.contains_key(id) {
            buckets.retain(|_, bucket| !bucket.is_full(RATE));
        }
        buckets.entry(id.to_owned()).or_insert_with(|| TokenBucket::full(RATE)).take(RATE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn throttling_one_container_does_not_affect_others() {
        let throttle = Throttle::default();
        assert_eq!((0..100).filter(|_| throttle.try_acquire("a")).count(), 60);
        assert!(throttle.try_acquire("b"));
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert_eq!((0..100).filter(|_| throttle.try_acquire("a")).count(), 40);
    }
}
