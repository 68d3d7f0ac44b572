//! The wall clock. No other module reads the system time.
//!
//! A [`Clock`] provides the time of day for timestamps in the state, token lifetimes and log records. It is never used
//! to measure durations or to wait: use `tokio::time` for that, which a test can pause and a simulation can drive.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

pub mod bounded;
pub mod steady;

/// A source of the time of day, in milliseconds since the Unix epoch. Cheap to clone; clones return the same time.
#[derive(Clone)]
pub struct Clock(Source);

/// A handle that moves a test [`Clock`]. [`Clock::manual`] and [`Clock::steppable`] return it together with the clock.
#[derive(Clone, Debug)]
pub struct ManualClock(Arc<AtomicI64>);

#[derive(Clone)]
enum Source {
    System,
    Manual(Arc<AtomicI64>),
    Simulated { start_unix_ms: Arc<AtomicI64>, origin: Instant },
    Bounded(bounded::BoundedClock, bounded::Reading),
}

// === impl Clock ===

impl Clock {
    /// Returns the host's system clock.
    pub fn system() -> Self {
        Self(Source::System)
    }

    /// Creates a clock that stands still until the returned [`ManualClock`] moves it.
    pub fn manual(start_unix_ms: i64) -> (Self, ManualClock) {
        let now = Arc::new(AtomicI64::new(start_unix_ms));
        (Self(Source::Manual(Arc::clone(&now))), ManualClock(now))
    }

    /// Creates a clock that starts at `start_unix_ms` and advances with tokio's time, which may be paused or simulated.
    pub fn simulated(start_unix_ms: i64) -> Self {
        Self::steppable(start_unix_ms).0
    }

    /// Creates a simulated clock that the returned [`ManualClock`] can also step, as an operator or a time daemon
    /// would.
    pub fn steppable(start_unix_ms: i64) -> (Self, ManualClock) {
        let start_unix_ms = Arc::new(AtomicI64::new(start_unix_ms));
        let hand = ManualClock(Arc::clone(&start_unix_ms));
        (Self(Source::Simulated { start_unix_ms, origin: Instant::now() }), hand)
    }

    /// Returns the underlying host clock, without protection against jumps. Credentials are checked against it, because
    /// clients sign with their own host clocks.
    pub fn host(&self) -> Self {
        if let Source::Bounded(bounded, _) = &self.0 { bounded.host().clone() } else { self.clone() }
    }

    /// Returns the milliseconds since the Unix epoch. Negative before 1970, which a host without a clock battery may
    /// report.
    pub fn unix_ms(&self) -> i64 {
        match &self.0 {
            Source::System => system_unix_ms(),
            Source::Manual(now) => now.load(Ordering::SeqCst),
            Source::Simulated { start_unix_ms, origin } => {
                start_unix_ms.load(Ordering::SeqCst).saturating_add(millis(origin.elapsed()))
            }
            Source::Bounded(bounded, reading) => bounded.unix_ms(*reading),
        }
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = match &self.0 {
            Source::System => "system",
            Source::Manual(_) => "manual",
            Source::Simulated { .. } => "simulated",
            Source::Bounded(..) => "bounded",
        };
        write!(f, "Clock({source})")
    }
}

// === impl ManualClock ===

impl ManualClock {
    /// Moves the clock forward.
    pub fn advance(&self, by: Duration) {
        self.step(millis(by));
    }

    /// Moves the clock forward, or back if `by_ms` is negative.
    pub fn step(&self, by_ms: i64) {
        self.0.fetch_add(by_ms, Ordering::SeqCst);
    }
}

#[expect(clippy::disallowed_methods, reason = "this is the one place that reads the wall clock")]
fn system_unix_ms() -> i64 {
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => millis(since),
        Err(before) => -millis(before.duration()),
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_clock_moves_only_when_advanced() {
        let (clock, hand) = Clock::manual(1_000);
        let copy = clock.clone();
        assert_eq!(clock.unix_ms(), 1_000);
        hand.advance(Duration::from_millis(250));
        assert_eq!((clock.unix_ms(), copy.unix_ms()), (1_250, 1_250));
    }

    #[tokio::test(start_paused = true)]
    async fn a_simulated_clock_moves_with_tokio_time() {
        let clock = Clock::simulated(5_000);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(clock.unix_ms(), 8_000);
    }

    #[test]
    fn the_system_clock_is_past_the_year_2020() {
        assert!(Clock::system().unix_ms() > 1_577_836_800_000);
    }
}
