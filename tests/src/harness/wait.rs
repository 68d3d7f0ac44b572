//! Polls a condition until a deadline. This is the only way in which tests wait.
//!
//! A condition is an async closure. An error means "not yet" and describes what is still missing, so that a timeout can
//! report how far the test got.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The first pause between attempts. It is short because many conditions hold almost at once, and each later pause is
/// 25 % longer.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(400);
/// The polling interval for waits in which timing matters.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the factor by which all deadlines are multiplied: `BERTH_PATIENCE`, or 1 by default. It is meant for slow,
/// emulated machines.
#[must_use]
pub fn timeout_factor() -> u32 {
    std::env::var("BERTH_PATIENCE").ok().and_then(|times| times.parse().ok()).unwrap_or(1)
}

/// Polls `condition` until it succeeds, and returns its value.
///
/// # Errors
/// Returns the condition's last error if it has not succeeded by the deadline.
pub async fn try_until<T>(deadline: Duration, condition: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    repeat(deadline, MAX_PAUSE, condition).await
}

async fn repeat<T>(
    deadline: Duration,
    longest_pause: Duration,
    mut condition: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = deadline * timeout_factor();
    let end = Instant::now() + deadline;
    let mut pause = FIRST_PAUSE.min(longest_pause);
    let mut missing = anyhow::anyhow!("the first attempt did not even end");
    loop {
        // Apply the deadline to each attempt too, because an attempt may hang, as calls to a partitioned controller do.
        match timeout(end.saturating_duration_since(Instant::now()), condition()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => missing = error,
            Err(_) => return Err(missing).with_context(|| format!("not within {deadline:?}")),
        }
        if Instant::now() >= end {
            return Err(missing).with_context(|| format!("not within {deadline:?}"));
        }
        // Pause after each attempt ends, so that an expensive condition does not starve the work that it waits for.
        tokio::time::sleep(pause).await;
        pause = longest_pause.min(pause + pause / 4);
    }
}

/// Like [`try_until`], but fails the test on a timeout.
///
/// # Panics
/// If the condition does not hold by the deadline. The message contains `claim` and the condition's last error.
pub async fn until<T>(claim: &str, deadline: Duration, condition: impl AsyncFnMut() -> Result<T>) -> T {
    try_until(deadline, condition).await.unwrap_or_else(|error| panic!("{claim}: {error:#}"))
}

/// Like [`until`], but pauses for at most 100 ms between attempts, for callers that measure how long the wait takes.
///
/// # Panics
/// If the condition does not hold by the deadline.
pub async fn until_precisely<T>(
    claim: &str,
    deadline: Duration,
    condition: impl AsyncFnMut() -> Result<T>,
) -> T {
    until_every(POLL_INTERVAL, claim, deadline, condition).await
}

/// Like [`until`], but pauses for at most `pause` between attempts.
///
/// # Panics
/// If the condition does not hold by the deadline.
pub async fn until_every<T>(
    pause: Duration,
    claim: &str,
    deadline: Duration,
    condition: impl AsyncFnMut() -> Result<T>,
) -> T {
    repeat(deadline, pause, condition).await.unwrap_or_else(|error| panic!("{claim}: {error:#}"))
}

/// Checks `invariant` every 100 ms for the whole of `period`.
///
/// # Panics
/// As soon as a check fails.
pub async fn throughout(claim: &str, period: Duration, mut invariant: impl AsyncFnMut() -> Result<()>) {
    let end = Instant::now() + period;
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while Instant::now() < end {
        ticks.tick().await;
        if let Err(error) = invariant().await {
            panic!("{claim}: {error:#}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ends_as_soon_as_the_condition_holds() {
        let mut attempts = 0;
        let value = try_until(Duration::from_secs(60), async || {
            attempts += 1;
            anyhow::ensure!(attempts == 2, "{attempts} attempts");
            Ok(attempts)
        });
        assert_eq!(value.await.unwrap(), 2);
    }

    #[tokio::test]
    async fn a_timeout_reports_the_last_error() {
        let never =
            try_until(Duration::from_millis(1), async || -> Result<()> { anyhow::bail!("five of six") });
        let error = format!("{:#}", never.await.unwrap_err());
        assert_eq!(error, "not within 1ms: five of six");
    }

    #[tokio::test]
    async fn an_attempt_that_hangs_does_not_outlive_the_deadline() {
        let hanging =
            try_until(Duration::from_millis(20), async || std::future::pending::<Result<()>>().await);
        assert!(hanging.await.is_err());
    }
}
