//! Histograms of metric samples. They are stored for response times, and percentiles are computed from them.

use std::collections::BTreeMap;

use berth_proto::latency;

use super::metric::Stats;

/// Microseconds per second.
const MICROS: f64 = 1e6;

/// A histogram: the number of samples in each [`latency`] bucket.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram(pub BTreeMap<usize, f64>);

/// Returns the lower and upper bound of a bucket, in seconds.
#[expect(clippy::cast_precision_loss, reason = "latencies in microseconds are far below 2^53")]
fn bounds(bucket: usize) -> (f64, f64) {
    (latency::begin(bucket) as f64 / MICROS, latency::begin(bucket + 1) as f64 / MICROS)
}

// === impl Histogram ===

impl Histogram {
    /// Adds the samples of `other` to this histogram.
    pub fn add(&mut self, other: &Self) {
        for (bucket, count) in &other.0 {
            *self.0.entry(*bucket).or_default() += count;
        }
    }

    /// Returns the statistics of the samples, given their `sum` in seconds. The minimum and maximum are bucket bounds.
    pub fn stats(&self, sum: f64) -> Stats {
        let (first, last) = (self.0.keys().next(), self.0.keys().next_back());
        let (min, max) =
            (first.map_or(0.0, |first| bounds(*first).0), last.map_or(0.0, |last| bounds(*last).1));
        Stats { count: self.0.values().sum(), sum, min, max }
    }

    /// Estimates the value below which `percent` per cent of the samples lie. Returns `None` if there are no samples.
    pub fn percentile(&self, percent: f64) -> Option<f64> {
        let all: f64 = self.0.values().sum();
        let (wanted, mut before) = (all * percent / 100.0, 0.0);
        for (bucket, count) in self.0.iter().filter(|(_, count)| **count > 0.0) {
            if before + count >= wanted {
                let (low, high) = bounds(*bucket);
                return Some(low + (high - low) * ((wanted - before) / count).clamp(0.0, 1.0));
            }
            before += count;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_accurate_to_ten_percent() {
        let mut spread = Histogram::default();
        for millis in 1..=1_000 {
            spread.add(&Histogram(BTreeMap::from([(latency::bucket(millis * 1_000), 1.0)])));
        }
        for (percent, expected) in [(50.0, 0.5), (90.0, 0.9), (99.0, 0.99), (99.9, 0.999), (100.0, 1.0)] {
            let found = spread.percentile(percent).unwrap();
            assert!((found / expected - 1.0_f64).abs() < 0.1, "p{percent}: {found}");
        }
        let stats = spread.stats(500.5);
        assert_eq!((stats.count, stats.sum), (1_000.0, 500.5));
        assert!(stats.min <= 0.001 && stats.max >= 1.0, "{stats:?}");
        assert_eq!(Histogram::default().percentile(99.0), None);
    }
}
