//! Tracks calls to Docker, to detect a daemon that lists containers but cannot start or stop them.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::RUNTIME_STALL;

/// The calls to Docker that are in flight.
#[derive(Default)]
pub(super) struct Calls {
    /// The time at which each call becomes overdue.
    deadlines: Mutex<Vec<Instant>>,
    last_start: Mutex<Option<Instant>>,
}

/// A guard that marks a call as in flight until it is dropped.
pub(super) struct Call<'a>(&'a Calls, Instant);

// === impl Calls ===

impl Calls {
    /// Registers a call to Docker. `expected` is how long the call may take when Docker is idle.
    pub(super) fn begin(&self, expected: Duration) -> Call<'_> {
        let deadline = Instant::now() + expected + RUNTIME_STALL;
        self.deadlines.lock().push(deadline);
        Call(self, deadline)
    }

    /// Records that a container has started, which shows that Docker is making progress.
    pub(super) fn note_start(&self) {
        *self.last_start.lock() = Some(Instant::now());
    }

    pub(super) fn is_stalled(&self) -> bool {
        let now = Instant::now();
        let is_overdue = self.deadlines.lock().iter().any(|deadline| *deadline <= now);
        is_overdue && self.last_start.lock().is_none_or(|at| now - at >= RUNTIME_STALL)
    }
}

// === impl Call ===

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut deadlines = self.0.deadlines.lock();
        if let Some(index) = deadlines.iter().position(|deadline| *deadline == self.1) {
            deadlines.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_overdue_call_is_a_stall_unless_other_containers_start() {
        let calls = Calls::default();
        let (start, _long_stop) = (calls.begin(Duration::ZERO), calls.begin(RUNTIME_STALL * 9));
        assert!(!calls.is_stalled());
        tokio::time::advance(RUNTIME_STALL).await;
        assert!(calls.is_stalled());
        calls.note_start();
        assert!(!calls.is_stalled());
        tokio::time::advance(RUNTIME_STALL).await;
        assert!(calls.is_stalled());
        drop(start);
        assert!(!calls.is_stalled());
    }
}
