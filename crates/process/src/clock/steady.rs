//! A wall clock for timestamps that several hosts write to shared state. It never goes backwards, whatever the host's
//! clock does.
//!
//! Hosts can boot with a wrong clock that is corrected later. Code that compares the time with a timestamp written an
//! hour ahead would wait for an hour. So this clock continues from the newest written timestamp, at half speed, until
//! the host's clock has caught up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::{Clock, millis};

/// A warning is logged if the host's clock is behind by more than this, at most once per `WARN_INTERVAL`.
const WARN_LAG_MS: i64 = 5_000;
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// A wall clock that never goes backwards. Cheap to clone; clones return the same time.
#[derive(Clone, Debug)]
pub struct SteadyClock {
    clock: Clock,
    ahead: Arc<Mutex<Option<Ahead>>>,
}

/// A timestamp from the shared state that is ahead of the host's clock. Time continues from it until the host's clock
/// catches up.
#[derive(Clone, Copy, Debug)]
struct Ahead {
    unix_ms: i64,
    since: Instant,
    /// The newest timestamp seen in the shared state so far, used to detect that the time was reset.
    newest: i64,
    warned_at: Option<Instant>,
}

// === impl SteadyClock ===

impl SteadyClock {
    /// Creates a steady clock that follows `clock` as long as it moves forward.
    pub fn new(clock: Clock) -> Self {
        Self { clock, ahead: Arc::default() }
    }

    /// Returns the milliseconds since the Unix epoch, but no less than `newest()`, the newest timestamp that any host
    /// wrote. If `newest()` decreases, the time was deliberately reset, and this clock goes back too. `newest` is
    /// called under the lock, so that a slow caller's stale value is not mistaken for a reset.
    pub fn unix_ms(&self, newest: impl FnOnce() -> i64) -> i64 {
        let mut ahead = self.ahead.lock();
        let (newest, clock, now) = (newest(), self.clock.unix_ms(), Instant::now());
        *ahead = ahead.filter(|ahead| newest >= ahead.newest).map(|ahead| Ahead { newest, ..ahead });
        let reached = ahead.map_or(i64::MIN, |ahead| ahead.unix_ms + millis(now - ahead.since) / 2);
        if clock >= reached.max(newest) {
            *ahead = None;
            return clock;
        }
        if newest > reached {
            let warned_at = ahead.and_then(|ahead| ahead.warned_at);
            *ahead = Some(Ahead { unix_ms: newest, since: now, newest, warned_at });
        }
        let time = reached.max(newest);
        if let Some(ahead) = &mut *ahead
            && time - clock > WARN_LAG_MS
            && ahead.warned_at.is_none_or(|warned_at| now - warned_at >= WARN_INTERVAL)
        {
            ahead.warned_at = Some(now);
            let behind_seconds = (time - clock) / 1_000;
            warn!(
                behind_seconds,
                "this host's clock is behind its last recorded time; continuing from the recorded time"
            );
        }
        time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_runs_at_half_speed_until_a_lagging_clock_catches_up() {
        const START: i64 = 1_000_000;
        let (clock, hand) = Clock::manual(START);
        let steady = SteadyClock::new(clock);
        assert_eq!(steady.unix_ms(|| 0), START);
        let pass = async |time: Duration| {
            hand.advance(time);
            tokio::time::advance(time).await;
        };
        // Another host wrote a timestamp with a clock that was a minute ahead.
        let newest = START + 60_000;
        assert_eq!(steady.unix_ms(|| newest), newest);
        for second in 1..=10 {
            pass(Duration::from_secs(1)).await;
            assert_eq!(steady.unix_ms(|| newest), newest + 500 * second);
        }
        pass(Duration::from_secs(120)).await;
        assert_eq!(steady.unix_ms(|| newest), START + 130_000);
    }

    #[tokio::test(start_paused = true)]
    async fn time_goes_back_with_a_reset() {
        let steady = SteadyClock::new(Clock::simulated(1_000));
        assert_eq!(steady.unix_ms(|| 4_000), 4_000);
        assert_eq!(steady.unix_ms(|| 900), 1_000);
    }
}
