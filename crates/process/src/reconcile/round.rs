//! Performs one reconcile run in a separate task, and turns a panic or a hang into an error.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::Outcome;
use crate::shutdown::panic_text;

tokio::task_local! {
    static ACTIVITY: Arc<Mutex<Activity>>;
}

/// The record of a reconcile run's progress, from which its timeout is measured.
#[derive(Clone, Copy)]
struct Activity {
    progress_at: Instant,
    /// The number of [`without_timeout`] calls that have not returned yet.
    waits: usize,
}

/// A guard for one call that is exempt from the reconcile timeout. Dropping it decrements the count of such calls.
struct WaitGuard;

/// Restarts the timeout of the calling reconcile run. Does nothing outside a reconcile run.
pub fn progress() {
    update_activity(|_| {});
}

/// Awaits `future` with the reconcile run's timeout suspended. Use it for waits that are bounded by other means, such
/// as acquiring a semaphore.
pub async fn without_timeout<T>(future: impl Future<Output = T>) -> T {
    update_activity(|activity| activity.waits += 1);
    let _wait = WaitGuard;
    future.await
}

/// Drives one reconcile run to its end. The error describes a panic or a hang. Dropping the future cancels the run.
pub(super) async fn run(round: BoxFuture<'static, Outcome>, timeout: Duration) -> Result<Outcome, String> {
    let activity = Arc::new(Mutex::new(Activity { progress_at: Instant::now(), waits: 0 }));
    // Use a separate task, so that a reconcile run that blocks its thread does not hold up other resources.
    let mut task = JoinSet::new();
    task.spawn(ACTIVITY.scope(Arc::clone(&activity), AssertUnwindSafe(round).catch_unwind()));
    loop {
        let Activity { progress_at, waits } = *activity.lock();
        let now = Instant::now();
        let deadline = if waits > 0 { now } else { progress_at } + timeout;
        if deadline <= now {
            return Err(format!("the round made no progress for {timeout:?}"));
        }
        tokio::select! {
            biased;
            // Cancel-safe: the task stays in the `JoinSet`.
            ended = task.join_next() => return match ended {
                Some(Ok(result)) => result.map_err(|panic| panic_text(&*panic)),
                // The task is cancelled only when the runtime shuts down.
                Some(Err(_)) | None => Ok(Outcome::quiescent("cancelled")),
            },
            // Cancel-safe: the deadline is computed again.
            () = sleep_until(deadline) => {}
        }
    }
}

// === impl WaitGuard ===

impl Drop for WaitGuard {
    fn drop(&mut self) {
        update_activity(|activity| activity.waits = activity.waits.saturating_sub(1));
    }
}

fn update_activity(change: impl FnOnce(&mut Activity)) {
    let _outside_a_round = ACTIVITY.try_with(|activity| {
        let mut activity = activity.lock();
        activity.progress_at = Instant::now();
        change(&mut activity);
    });
}
