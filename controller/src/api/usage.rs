//! Rate-limits each access key, and tracks when it was last used.
//!
//! Each key has a token bucket that refills at a steady rate. A call takes one token, and is throttled if the bucket is
//! empty. The buckets are local to this controller, so a key that spreads its calls over three controllers gets three
//! times the rate. Only keys in the state get a bucket, so there are never many.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_process::clock::Clock;
use berth_process::token_bucket::{Rate, TokenBucket};
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;

use super::auth::Principal;
use super::chain::Next;
use super::edge::IsThrottled;
use super::error;
use crate::limits::{KEY_BURST_SECONDS, KEY_USE_RESOLUTION};

/// The name of the token bucket that all unauthenticated callers share.
const ANONYMOUS: &str = "strangers";

/// The token bucket and last-use time of each access key. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Usage {
    rate: Rate,
    clock: Clock,
    keys: Arc<Mutex<HashMap<Arc<str>, Key>>>,
}

#[derive(Debug)]
struct Key {
    bucket: TokenBucket,
    used_at: Timestamp,
    /// The latest time of use (`used_at`) that this controller has reported for storage in the replicated state.
    reported_at: Option<Timestamp>,
}

// === impl Usage ===

impl Usage {
    /// Creates a limiter that allows each key `calls_a_second` requests per second.
    pub(crate) fn new(calls_a_second: u32, clock: Clock) -> Self {
        let per_second = f64::from(calls_a_second);
        let rate = Rate { per_second, burst: per_second * KEY_BURST_SECONDS };
        Self { rate, clock, keys: Arc::default() }
    }

    /// Takes a token from the key's bucket and records the use. Returns false if the bucket is empty.
    fn try_acquire(&self, key: &Arc<str>) -> bool {
        let mut keys = self.keys.lock();
        let key = keys.entry(Arc::clone(key)).or_insert_with(|| Key {
            bucket: TokenBucket::full(self.rate),
            used_at: Timestamp::default(),
            reported_at: None,
        });
        key.used_at = Timestamp::from_unix_ms(self.clock.unix_ms());
        key.bucket.take(self.rate)
    }

    /// Returns the last-use times that need to be written to the state, and records them as reported. An access key is
    /// returned at most once per `KEY_USE_RESOLUTION`.
    pub(crate) fn take_unreported(&self) -> Vec<(String, Timestamp)> {
        let mut news = Vec::new();
        for (id, key) in self.keys.lock().iter_mut() {
            let known = key.reported_at.map(|at| at.plus(KEY_USE_RESOLUTION));
            if known.is_none_or(|until| until <= key.used_at) {
                key.reported_at = Some(key.used_at);
                news.push((id.to_string(), key.used_at));
            }
        }
        news.sort();
        news
    }
}

/// Middleware that rate-limits each access key. Agents and controllers are exempt, because their number is limited.
pub(crate) async fn limit(
    State((usage, is_throttled)): State<(Usage, IsThrottled)>,
    request: Request,
    next: Next,
) -> Response {
    let caller = request.extensions().get::<Principal>();
    // All callers without an access key share one bucket.
    let caller = Some(caller.map_or_else(|| ANONYMOUS.into(), |caller| Arc::clone(&caller.access_key_id)));
    match caller.filter(|_| is_throttled(request.uri().path())) {
        Some(key) if !usage.try_acquire(&key) => error::key_throttled().into_http(),
        _ => next.run(request).await,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bucket_empties_and_fills_again() {
        let usage = Usage::new(10, Clock::manual(1_000).0);
        let (one, other) = (Arc::from("BKU1"), Arc::from("BKU2"));
        let most = (0..100).take_while(|_| usage.try_acquire(&one)).count();
        assert_eq!(most, 20, "two seconds' worth at once");
        assert!(usage.try_acquire(&other), "keys do not share a bucket");
        tokio::time::advance(Duration::from_millis(500)).await;
        assert_eq!((0..100).take_while(|_| usage.try_acquire(&one)).count(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn key_use_is_reported_once_per_interval() {
        let (clock, hand) = Clock::manual(1_000);
        let usage = Usage::new(10, clock);
        let key: Arc<str> = Arc::from("BKU1");
        assert!(usage.try_acquire(&key));
        assert_eq!(usage.take_unreported(), [("BKU1".to_owned(), Timestamp::from_unix_ms(1_000))]);
        hand.advance(KEY_USE_RESOLUTION - Duration::from_secs(1));
        assert!(usage.try_acquire(&key));
        assert_eq!(usage.take_unreported(), []);
        hand.advance(Duration::from_secs(1));
        assert!(usage.try_acquire(&key));
        assert_eq!(usage.take_unreported().len(), 1);
    }
}
