//! Repeats a call until a controller answers it. The Python and Go clients follow the same rules (docs/design/api.md).
//!
//! A slow call says nothing about its controller, because some calls wait on purpose. So the client leaves a controller
//! only if that does not answer a probe, and another one does.

use std::any::Any;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_proto::admin::v1::WhoAmIRequest;
use tokio::time::{Instant, sleep, timeout};
use tonic::Request;

use super::outcome::{CallError, all_controllers_failed, is_answer, names_clock_skew, no_response, outcome};
use super::{Client, Controller, Operation as _, PendingCall, RetrySafety, TRANSFER_TIMEOUT, untyped};
use crate::failure::Failure;

/// How long a call is retried while controllers respond that they are unavailable, as during an election.
const ELECTION_RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a command that waits for a result keeps retrying while no controller responds. Long enough to survive a
/// restart of all controllers.
const WAIT_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a throttled call is retried.
const THROTTLED_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a call runs before its controller is probed, and how long a probe may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// What a call outlasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    Election,
    Restart,
    Timeout(Duration),
    Endless,
}

// === impl Patience ===

impl Patience {
    /// Returns how long a call is retried. `usual` is the default for the kind of its failure.
    fn limit(self, usual: Duration) -> Duration {
        match self {
            Self::Election => usual,
            Self::Restart => usual.max(WAIT_RETRY_TIMEOUT),
            Self::Timeout(timeout) => timeout,
            Self::Endless => Duration::MAX,
        }
    }

    fn timeout(self) -> Option<Duration> {
        if let Self::Timeout(timeout) = self { Some(timeout) } else { None }
    }
}

// === impl Client ===

impl Client {
    /// Runs the retry and failover loop. The call is type-erased, so that the loop is compiled once for all operations.
    pub(super) async fn attempt(
        &self,
        safety: RetrySafety,
        send: &(dyn Fn(&Controller) -> PendingCall + Sync),
    ) -> Result<Box<dyn Any + Send>, Failure> {
        let (started, count, whole) = (Instant::now(), self.controllers.len(), self.patience.timeout());
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1), Entropy::system());
        // One share for the first wait, one for each controller's probe, and two for the call that succeeds.
        let shares = u32::try_from(count + 3).unwrap_or(u32::MAX);
        let mut probe = whole.map_or(PROBE_TIMEOUT, |whole| PROBE_TIMEOUT.min(whole / shares));
        // A probe would wait behind the data of a transfer.
        let may_probe = self.may_probe && self.call_timeout != TRANSFER_TIMEOUT;
        let (mut unknown_outcome, mut was_throttled) = (None, false);
        'rounds: loop {
            let (mut refusals, mut any_reached) = (Vec::new(), false);
            let mut first = self.preferred.load(Ordering::Relaxed).checked_rem(count).unwrap_or_default();
            // After throttling, a probe would use up the call that the rate limit allows.
            if may_probe && safety == RetrySafety::Unsafe && !std::mem::take(&mut was_throttled) {
                first = self.substitute(first, probe).await.unwrap_or(first);
            }
            for index in (first..count).chain(0..first) {
                let controller = &self.controllers[index];
                let limit = whole.map_or(self.call_timeout, |whole| whole.saturating_sub(started.elapsed()));
                let response = tokio::select! {
                    biased;
                    // The other branch can cancel this call, so it is enabled only if the request may be repeated.
                    response = timeout(limit, send(controller)) => response,
                    // Cancel-safe: probes change nothing.
                    other = self.until_hung(index, probe), if may_probe && safety == RetrySafety::Safe => {
                        self.preferred.store(other, Ordering::Relaxed);
                        // The next probe gets longer, because on a slow link a large response can delay the probe each
                        // time.
                        probe = probe.saturating_mul(2);
                        continue 'rounds;
                    }
                };
                if let (Err(_), Some(whole)) = (&response, whole) {
                    return Err(no_response(whole));
                }
                match outcome(safety, limit, response) {
                    Ok(response) => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return Ok(response);
                    }
                    Err(CallError::Fatal(failure)) => return Err(failure),
                    Err(CallError::Throttled(failure, delay)) => {
                        let delay = delay.saturating_add(backoff.next_delay());
                        if started.elapsed().saturating_add(delay)
                            >= self.patience.limit(THROTTLED_RETRY_TIMEOUT)
                        {
                            return Err(unknown_outcome.unwrap_or(failure));
                        }
                        self.preferred.store(index, Ordering::Relaxed);
                        was_throttled = true;
                        sleep(delay).await;
                        continue 'rounds;
                    }
                    Err(CallError::UnknownOutcome(failure)) => {
                        any_reached = true;
                        unknown_outcome = Some(failure);
                    }
                    Err(CallError::TryNext { reason, unreachable }) => {
                        any_reached |= !unreachable;
                        refusals.push((controller.address.as_str(), reason));
                    }
                }
            }
            let limit =
                self.patience.limit(if any_reached { ELECTION_RETRY_TIMEOUT } else { Duration::ZERO });
            let delay = backoff.next_delay();
            // A wrong clock is no outage, and does not end by itself.
            let is_hopeless = self.patience == Patience::Endless
                && !any_reached
                && refusals.iter().all(|(_, reason)| names_clock_skew(reason));
            if is_hopeless || started.elapsed() + whole.map_or(Duration::ZERO, |_| delay) >= limit {
                // That the request may have taken effect matters more to the user than why later attempts failed.
                return Err(unknown_outcome.unwrap_or_else(|| all_controllers_failed(&refusals, any_reached)));
            }
            sleep(delay).await;
        }
    }

    /// Waits until the controller at `index` has a substitute, and returns that.
    async fn until_hung(&self, index: usize, probe: Duration) -> usize {
        loop {
            sleep(probe).await;
            if let Some(other) = self.substitute(index, probe).await {
                return other;
            }
        }
    }

    /// Returns a controller that works, if the one at `index` does not.
    async fn substitute(&self, index: usize, probe: Duration) -> Option<usize> {
        for next in (index..self.controllers.len()).chain(0..index) {
            let mut client = untyped(&self.controllers[next]);
            let asked = Box::pin(client.send_encoded(Request::new(Vec::new()), WhoAmIRequest::PATH));
            if timeout(probe, asked).await.is_ok_and(|response| response.err().as_ref().is_none_or(is_answer))
            {
                return (next != index).then_some(next);
            }
        }
        None
    }
}
