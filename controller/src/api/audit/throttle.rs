//! Limits the rate at which rejected calls are recorded. Any client can cause them, and a flood must not push other
//! events off the disk.

use std::collections::{BTreeMap, HashMap};

use berth_process::token_bucket::{Rate, TokenBucket};

use super::limits::{SOURCES, SUMMARY_SOURCES};

/// A rate limiter with one limit per source and one for all sources together.
pub(super) struct Throttle {
    rates: (Rate, Rate),
    sources: HashMap<String, TokenBucket>,
    total: TokenBucket,
    suppressed: Suppressed,
}

/// The calls that were not recorded because they exceeded the rate limit.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Suppressed {
    pub(super) count: u64,
    /// The number of calls left out of the audit trail, by source. Only the first few sources are listed.
    pub(super) sources: BTreeMap<String, u64>,
}

// === impl Throttle ===

impl Throttle {
    /// Creates a throttle. `rates` holds the limit per source and the total limit.
    pub(super) fn new(rates: (Rate, Rate)) -> Self {
        Self {
            rates,
            sources: HashMap::new(),
            total: TokenBucket::full(rates.1),
            suppressed: Suppressed::default(),
        }
    }

    /// Returns whether a call from this source may be recorded. If not, the call is counted as suppressed.
    pub(super) fn try_acquire(&mut self, source: &str) -> bool {
        let (each, all) = self.rates;
        if self.sources.len() < SOURCES && !self.sources.contains_key(source) {
            self.sources.insert(source.to_owned(), TokenBucket::full(each));
        }
        if self.sources.get_mut(source).is_none_or(|bucket| bucket.take(each)) && self.total.take(all) {
            return true;
        }
        let Suppressed { count, sources } = &mut self.suppressed;
        *count += 1;
        if sources.len() < SUMMARY_SOURCES || sources.contains_key(source) {
            *sources.entry(source.to_owned()).or_default() += 1;
        }
        false
    }

    /// Returns and resets the counts of suppressed calls, and forgets idle sources.
    pub(super) fn take_suppressed(&mut self) -> Suppressed {
        let each = self.rates.0;
        self.sources.retain(|_, bucket| !bucket.is_full(each));
        std::mem::take(&mut self.suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::limits::UNAUTHENTICATED_RATES;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_from_one_address_does_not_hide_another() {
        let mut throttle = Throttle::new(UNAUTHENTICATED_RATES);
        assert_eq!((0..10_000).filter(|_| throttle.try_acquire("a")).count(), 20);
        assert!(throttle.try_acquire("b"));
        let expected = Suppressed { count: 9_980, sources: [("a".to_owned(), 9_980)].into() };
        assert_eq!(throttle.take_suppressed(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_from_many_addresses_is_bounded() {
        let mut throttle = Throttle::new(UNAUTHENTICATED_RATES);
        assert_eq!((0..3 * SOURCES).filter(|source| throttle.try_acquire(&source.to_string())).count(), 200);
        assert_eq!((throttle.sources.len(), throttle.suppressed.sources.len()), (SOURCES, SUMMARY_SOURCES));
        tokio::time::advance(std::time::Duration::from_secs(3_600)).await;
        throttle.take_suppressed();
        assert!(throttle.sources.is_empty() && throttle.try_acquire("a"));
    }
}
