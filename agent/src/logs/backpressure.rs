//! Backpressure for blocking log mode: pauses a container while too much of its log is unread.
//!
//! The runtime writes container output to its files at full speed and discards the oldest data. The agent therefore
//! monitors the unread backlog and pauses the container before data would be lost. The task treats a paused container
//! as running. The container is resumed when the backlog has been read, before it is stopped, and when the agent shuts
//! down gracefully. If the agent is killed, the next agent process resumes it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::metrics::Metrics;
use crate::runtime::{Backlog, Error, Runtime, UnreadBytes};

/// Interval between checks of the log backlog. When the backlog reaches the pause threshold, the runtime's log files
/// must still have room for one interval of container output.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A container is paused when its unread log exceeds the runtime's log capacity divided by this number.
const PAUSE_AT_ONE_IN: u64 = 4;
/// A container is resumed when its unread log falls to the runtime's log capacity divided by this number.
const RESUME_AT_ONE_IN: u64 = 16;

/// Pauses and resumes one container according to its log backlog.
pub(super) struct Backpressure {
    runtime: Arc<dyn Runtime>,
    runtime_id: String,
    metrics: Arc<Metrics>,
    /// Locked during pause and resume calls, so that a container is never paused after its stop has begun.
    state: Mutex<State>,
}

struct State {
    position: PauseState,
    /// Whether the container is stopping or the agent is shutting down. If so, the container is not paused again.
    is_disabled: bool,
    /// Whether the warning about pausing the container has been logged.
    has_warned: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PauseState {
    /// It is not known whether the container is paused. For example, a previous agent process may have paused it.
    Unknown,
    Running,
    Paused,
}

/// Returns the state, paused or running, that the container should change to, or `None` if no change is needed.
fn decide(pause_state: PauseState, unread: Option<UnreadBytes>) -> Option<PauseState> {
    // Treat an unknown backlog as empty. Otherwise a paused container would never be resumed.
    let UnreadBytes { bytes, max_bytes } = unread.unwrap_or_default();
    let wanted = if bytes > max_bytes / PAUSE_AT_ONE_IN {
        PauseState::Paused
    } else if bytes <= max_bytes / RESUME_AT_ONE_IN {
        PauseState::Running
    } else {
        pause_state
    };
    (wanted != pause_state).then_some(wanted)
}

// === impl Backpressure ===

impl Backpressure {
    pub(super) fn new(runtime: Arc<dyn Runtime>, runtime_id: String, metrics: Arc<Metrics>) -> Arc<Self> {
        let state = State { position: PauseState::Unknown, is_disabled: false, has_warned: false };
        Arc::new(Self { runtime, runtime_id, metrics, state: Mutex::new(state) })
    }

    /// Polls the backlog and pauses or resumes the container, until the future is dropped.
    pub(super) async fn watch(&self, backlog: &Backlog) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // A container that a previous agent process paused stays paused until its backlog can be measured.
            if backlog.has_probe() {
                self.regulate(backlog.unread().await).await;
            }
        }
    }

    async fn regulate(&self, unread: Option<UnreadBytes>) {
        let mut state = self.state.lock().await;
        match decide(state.position, unread) {
            Some(PauseState::Paused) if !state.is_disabled => self.pause(&mut state).await,
            Some(PauseState::Running) => self.resume(&mut state).await,
            _ => {}
        }
    }

    /// Resumes the container and disables further pauses. Called before the container is stopped, and when the agent
    /// shuts down.
    pub(super) async fn disable(&self) {
        let mut state = self.state.lock().await;
        state.is_disabled = true;
        if state.position != PauseState::Running {
            self.resume(&mut state).await;
        }
    }

    async fn pause(&self, state: &mut State) {
        // The container's state is unknown if this future is dropped before the runtime responds.
        state.position = PauseState::Unknown;
        match self.runtime.pause(&self.runtime_id).await {
            Ok(()) => {
                self.record_transition(state, PauseState::Paused);
                if !std::mem::replace(&mut state.has_warned, true) {
                    tracing::warn!(
                        runtime_id = self.runtime_id,
                        "pausing a container in blocking mode until its logs are delivered"
                    );
                }
            }
            // Pausing can fail because the container has already exited.
            Err(error) => {
                tracing::debug!(runtime_id = self.runtime_id, %error, "cannot pause a container");
            }
        }
    }

    async fn resume(&self, state: &mut State) {
        match self.runtime.resume(&self.runtime_id).await {
            Ok(()) | Err(Error::NotFound(_)) => self.record_transition(state, PauseState::Running),
            Err(error) => {
                tracing::debug!(runtime_id = self.runtime_id, %error, "cannot resume a container");
            }
        }
    }

    fn record_transition(&self, state: &mut State, position: PauseState) {
        let was_shut = std::mem::replace(&mut state.position, position) == PauseState::Paused;
        self.metrics.log_pause_changed(was_shut, position == PauseState::Paused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_paused_at_a_quarter_and_resumed_at_a_sixteenth() {
        let unread = |bytes| Some(UnreadBytes { bytes, max_bytes: 1_600 });
        let rows = [
            (PauseState::Running, unread(400), None),
            (PauseState::Running, unread(401), Some(PauseState::Paused)),
            (PauseState::Paused, unread(101), None),
            (PauseState::Paused, unread(100), Some(PauseState::Running)),
            (PauseState::Unknown, unread(0), Some(PauseState::Running)),
            (PauseState::Unknown, unread(1_000), Some(PauseState::Paused)),
            (PauseState::Paused, None, Some(PauseState::Running)),
        ];
        for (position, unread, expected) in rows {
            assert_eq!(decide(position, unread), expected, "{position:?} {unread:?}");
        }
    }
}
