//! Time for what many write down together: it never goes back, whatever the host's clock does.
//!
//! Hosts boot with wrong clocks, and somebody puts them right. Whoever compares with what was written an hour ahead would
//! wait an hour. So time goes on from the newest that anybody wrote, at half its speed until the clock has caught up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::{Clock, millis};

/// A clock that is behind by more than this is told of, this often.
const WORTH_TELLING_MS: i64 = 5_000;
const TELL_EVERY: Duration = Duration::from_secs(60);

/// Tells a time that never goes back. Cheap to clone; clones tell the same time.
#[derive(Clone, Debug)]
pub struct Steady {
    clock: Clock,
    ahead: Arc<Mutex<Option<Ahead>>>,
}

/// What was written, while the clock is behind it.
#[derive(Clone, Copy, Debug)]
struct Ahead {
    unix_ms: i64,
    since: Instant,
    /// The newest written time that was seen since.
    newest: i64,
    told: Option<Instant>,
}

// === impl Steady ===

impl Steady {
    /// Follows this clock as long as it goes forward.
    pub fn new(clock: Clock) -> Self {
        Self { clock, ahead: Arc::default() }
    }

    /// Milliseconds since the Unix epoch; no less than the newest time that anybody wrote. If that goes back, somebody has
    /// reset it, and this time goes back too. It is read under the lock, so that a late caller is not taken for a reset.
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
            let told = ahead.and_then(|ahead| ahead.told);
            *ahead = Some(Ahead { unix_ms: newest, since: now, newest, told });
        }
        let time = reached.max(newest);
        if let Some(ahead) = &mut *ahead
            && time - clock > WORTH_TELLING_MS
            && ahead.told.is_none_or(|told| now - told >= TELL_EVERY)
        {
            ahead.told = Some(now);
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
    async fn time_goes_on_when_the_clock_is_put_back_until_it_has_caught_up() {
        const START: i64 = 1_000_000;
        let (clock, hand) = Clock::manual(START);
        let steady = Steady::new(clock);
        assert_eq!(steady.unix_ms(|| 0), START);
        let pass = async |time: Duration| {
            hand.advance(time);
            tokio::time::advance(time).await;
        };
        // Somebody wrote with a clock that was a minute ahead.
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
        let steady = Steady::new(Clock::simulated(1_000));
        assert_eq!(steady.unix_ms(|| 4_000), 4_000);
        assert_eq!(steady.unix_ms(|| 900), 1_000);
    }
}
