//! Predicts when a disk will be full, from hourly samples of its free space.
//!
//! Only a loss in three equal periods in a row counts, so a single large download predicts nothing.

use std::collections::VecDeque;
use std::time::Duration;

const HOUR_SECONDS: u64 = 3_600;
const PERIODS: usize = 3;

/// The lengths of a period in hours, each with the number of hours ahead for which it is trusted.
const SCALES: [(usize, u64); 3] = [(1, 12), (8, 240), (24, 240)];

#[derive(Clone, Debug, Default)]
pub struct Trend {
    /// The free bytes, newest first.
    hourly: VecDeque<u64>,
    sampled_at: Option<Duration>,
}

impl Trend {
    /// Returns the seconds until the disk is full, which are `u64::MAX` if it does not grow. Returns `None` until there
    /// are enough samples. `now` is of a monotonic clock.
    pub fn observe(&mut self, free_bytes: u64, now: Duration) -> Option<u64> {
        let hours = self.sampled_at.map(|at| now.saturating_sub(at).as_secs() / HOUR_SECONDS);
        if hours > Some(1) {
            self.hourly.clear();
        }
        if hours != Some(0) {
            self.sampled_at = Some(now);
            self.hourly.push_front(free_bytes);
            self.hourly.truncate(PERIODS * 24 + 1);
        }
        let known = SCALES.into_iter().filter(|(hours, _)| self.hourly.len() > PERIODS * hours);
        let forecasts = known.map(|(hours, horizon)| {
            let loss =
                |period: usize| self.hourly[(period + 1) * hours].saturating_sub(self.hourly[period * hours]);
            let least = (0..PERIODS).map(loss).min().unwrap_or(0);
            let seconds = free_bytes.saturating_mul(hours as u64 * HOUR_SECONDS).checked_div(least);
            seconds.filter(|seconds| *seconds <= horizon * HOUR_SECONDS).unwrap_or(u64::MAX)
        });
        forecasts.min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours_left(hours: u64, free: fn(u64) -> u64) -> Option<u64> {
        let (mut trend, mut last) = (Trend::default(), None);
        for minute in 0..=hours * 60 {
            last = trend.observe(free(minute / 60), Duration::from_secs(minute * 60));
        }
        last.filter(|seconds| *seconds != u64::MAX).map(|seconds| seconds / HOUR_SECONDS)
    }

    #[test]
    fn only_steady_growth_predicts_a_full_disk() {
        assert_eq!(hours_left(3, |hour| 1_000 - hour * 100), Some(7), "a quick loss");
        assert_eq!(hours_left(30, |hour| 1_000 - hour * 10), Some(70), "a slow loss");
        assert_eq!(hours_left(80, |hour| 1_000 - hour / 24 * 200), Some(48), "a nightly dump");
        assert_eq!(hours_left(80, |hour| if hour < 79 { 1_000 } else { 100 }), None, "one download");
        assert_eq!(hours_left(80, |hour| 1_000 - hour % 24 * 20), None, "a daily cleanup");
    }
}
