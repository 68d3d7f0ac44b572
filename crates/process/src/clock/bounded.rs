//! A wall clock that is checked against the monotonic clock.
//!
//! It follows the host's clock while the two agree. If the host's clock jumps, this clock keeps advancing with the
//! monotonic clock, until the host's clock is corrected or the calling code accepts the jump.
//!
//! Even an accepted jump may be wrong, and deleting data cannot be undone. So the age of data is measured with a
//! separate clock, the *expiry time*, which ignores a long forward jump for several more hours.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Clock, Source, millis};

/// The largest step of the host's clock that is followed immediately. Time daemons make steps of this size in normal
/// operation.
pub const STEP_MS: i64 = 5_000;

/// The clock that decides when old data is deleted (the expiry time) ignores forward jumps longer than this. Shorter
/// jumps barely affect retention periods of days.
const LONG_JUMP_MS: i64 = 3_600_000;

/// How long the clock for deleting data by age (the expiry time) ignores a long forward jump. An operator has this long
/// to notice the wrong clock; meanwhile expired data accumulates.
pub const EXPIRY_HOLD: Duration = Duration::from_secs(6 * 3_600);

/// A process's wall clock that ignores sudden jumps of the host's clock. Cheap to clone; clones share their state.
#[derive(Clone, Debug)]
pub struct BoundedClock(Arc<Shared>);

/// A reading of the clock that is used to delete data by age. A process persists it, because the monotonic clock does
/// not survive a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Expiry {
    pub unix_ms: i64,
    /// The remaining time for which the clock for deleting data by age ignores a forward jump of the host's clock. 0 if
    /// no jump is being ignored.
    pub hold_ms: u64,
}

/// Selects which time a [`Clock`] returns: the ordinary jump-protected time, or the expiry time used to delete data by
/// age.
#[derive(Clone, Copy)]
pub(super) enum Reading {
    Now,
    Expiry,
}

#[derive(Debug)]
struct Shared {
    host: Clock,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The last accepted reading of the host's clock.
    accepted: Anchor,
    /// Set after a long forward jump of the clock: the wall-clock time before the jump, and a deadline. Until the
    /// deadline, the clock for deleting data by age continues from the time before the jump.
    hold: Option<(Anchor, Instant)>,
}

/// A wall-clock reading paired with a monotonic instant, from which later times can be extrapolated.
#[derive(Clone, Copy, Debug)]
struct Anchor {
    unix_ms: i64,
    at: Instant,
}

// === impl Bounded ===

impl BoundedClock {
    /// Creates a jump-protected clock that starts at the current time of `host`.
    pub fn new(host: Clock) -> Self {
        let state = Mutex::new(State { accepted: Anchor::now(host.unix_ms()), hold: None });
        Self(Arc::new(Shared { host, state }))
    }

    /// Returns the host's clock, without protection against jumps.
    pub fn host(&self) -> &Clock {
        &self.0.host
    }

    /// Returns a clock that ignores jumps of the host's clock until [`Self::accept_host_time`] accepts them.
    pub fn clock(&self) -> Clock {
        Clock(Source::Bounded(self.clone(), Reading::Now))
    }

    /// Returns the clock for deleting data by age. It is never ahead of [`Self::clock`].
    pub fn expiry_clock(&self) -> Clock {
        Clock(Source::Bounded(self.clone(), Reading::Expiry))
    }

    /// Returns the size of the clock jump that is being ignored: positive if the host's clock is ahead, negative if
    /// behind. `None` if there is no jump.
    pub fn jump_ms(&self) -> Option<i64> {
        let (time, host) = self.read(&mut self.0.state.lock());
        (host != time).then(|| host.saturating_sub(time))
    }

    /// Accepts the current time of the host's clock, including any jump.
    pub fn accept_host_time(&self) {
        let mut state = self.0.state.lock();
        let (before, host) = self.read(&mut state);
        state.accepted = Anchor::now(host);
        if host.saturating_sub(before) > LONG_JUMP_MS {
            state.hold = Some((Anchor::now(state.expiry(before).unix_ms), Instant::now() + EXPIRY_HOLD));
        }
    }

    /// Returns the time by which ages are measured for deletion. It ignores a long forward jump of the clock for
    /// several hours.
    pub fn expiry(&self) -> Expiry {
        let mut state = self.0.state.lock();
        let (time, _host) = self.read(&mut state);
        state.expiry(time)
    }

    /// Restores the clock for deleting data by age to the value that an earlier run stored. A long downtime is
    /// indistinguishable from a forward jump, so this clock then ignores the gap for a waiting period. A waiting period
    /// in progress is not extended: otherwise a host that is switched off every night would never delete anything.
    pub fn resume(&self, stored: Expiry) {
        let mut state = self.0.state.lock();
        let is_long = self.read(&mut state).0.saturating_sub(stored.unix_ms) > LONG_JUMP_MS;
        let rest = Duration::from_millis(stored.hold_ms).min(EXPIRY_HOLD);
        let until = Instant::now() + if rest.is_zero() { EXPIRY_HOLD } else { rest };
        state.hold = is_long.then(|| (Anchor::now(stored.unix_ms), until));
    }

    pub(super) fn unix_ms(&self, reading: Reading) -> i64 {
        match reading {
            Reading::Now => self.read(&mut self.0.state.lock()).0,
            Reading::Expiry => self.expiry().unix_ms,
        }
    }

    /// Returns two times in Unix milliseconds: the time with sudden clock jumps filtered out, and the host's own time.
    fn read(&self, state: &mut State) -> (i64, i64) {
        let host = Anchor::now(self.0.host.unix_ms());
        let expected = state.accepted.extrapolate(host.at);
        if host.unix_ms.abs_diff(expected) > STEP_MS.unsigned_abs() {
            return (expected, host.unix_ms);
        }
        state.accepted = host;
        (host.unix_ms, host.unix_ms)
    }
}

impl State {
    fn expiry(&self, time: i64) -> Expiry {
        let now = Instant::now();
        let held = self.hold.filter(|(_, until)| now < *until).map(|(from, until)| Expiry {
            unix_ms: from.extrapolate(now),
            hold_ms: millis(until - now).unsigned_abs(),
        });
        // Data expiry temporarily ignores a forward jump of the host's clock. Stop ignoring it once the host's clock
        // has been corrected.
        let held = held.filter(|held| time.saturating_sub(held.unix_ms) > LONG_JUMP_MS);
        held.unwrap_or(Expiry { unix_ms: time, hold_ms: 0 })
    }
}

impl Anchor {
    fn now(unix_ms: i64) -> Self {
        Self { unix_ms, at: Instant::now() }
    }

    fn extrapolate(self, until: Instant) -> i64 {
        self.unix_ms.saturating_add(millis(until.saturating_duration_since(self.at)))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const START: i64 = 1_000_000_000_000;
    const MONTH: i64 = 30 * 86_400_000;

    #[tokio::test(start_paused = true)]
    async fn a_jump_is_ignored_and_a_small_step_is_followed() {
        for jump in [MONTH, -MONTH, STEP_MS + 1] {
            let (host, hand) = Clock::steppable(START);
            let bounded = BoundedClock::new(host);
            hand.step(jump);
            advance(Duration::from_secs(7)).await;
            assert_eq!((bounded.clock().unix_ms(), bounded.jump_ms()), (START + 7_000, Some(jump)));
            assert_eq!(bounded.clock().host().unix_ms(), START + 7_000 + jump);
            hand.step(300 - jump);
            assert_eq!((bounded.clock().unix_ms(), bounded.jump_ms()), (START + 7_300, None));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn expiry_time_ignores_a_long_jump_until_the_hold_ends() {
        let (host, hand) = Clock::steppable(START);
        let bounded = BoundedClock::new(host);
        hand.step(MONTH);
        bounded.accept_host_time();
        advance(EXPIRY_HOLD / 2).await;
        let half = millis(EXPIRY_HOLD / 2);
        assert_eq!(bounded.clock().unix_ms(), START + MONTH + half);
        assert_eq!(bounded.expiry_clock().unix_ms(), START + half);
        advance(EXPIRY_HOLD / 2).await;
        assert_eq!(bounded.expiry_clock().unix_ms(), bounded.clock().unix_ms());
    }

    #[tokio::test(start_paused = true)]
    async fn restarts_with_a_wrong_clock_neither_end_nor_prolong_the_hold() {
        let restart = |unix_ms, stored| {
            let bounded = BoundedClock::new(Clock::simulated(unix_ms));
            bounded.resume(stored);
            bounded
        };
        let stored = Expiry { unix_ms: START, hold_ms: 0 };
        assert_eq!(restart(START + 60_000, stored).expiry(), Expiry { unix_ms: START + 60_000, hold_ms: 0 });
        let first = restart(START + MONTH, stored);
        advance(EXPIRY_HOLD / 2).await;
        let second = restart(START + 2 * MONTH, first.expiry());
        assert_eq!(second.expiry_clock().unix_ms(), START + millis(EXPIRY_HOLD / 2));
        advance(EXPIRY_HOLD / 2).await;
        assert_eq!(second.expiry_clock().unix_ms(), second.clock().unix_ms());
    }
}
